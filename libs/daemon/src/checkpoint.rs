//! State that a daemon saves for its next start: one JSON value in one private file, written only when it changes.
//!
//! A missing file and a damaged one are different results, because the caller must fail closed on the latter.

mod expiry;

use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::watch;
use tokio::task::{block_in_place, spawn_blocking};
use tokio_util::sync::CancellationToken;

use crate::{files, journal};

/// The pause between two writes that are not urgent grows with the file, to spare flash memory.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);
const BYTES_PER_SECOND: u32 = 4096;

/// A checkpoint exists, but cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("failed to read {}: {cause}", path.display())]
pub struct LoadError {
    path: PathBuf,
    cause: io::Error,
}

/// One file of saved state. Clones write one after the other.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    path: PathBuf,
    /// The hash of the content that this process has made durable.
    synced: Arc<Mutex<Option<u64>>>,
    max_downtime: Option<Duration>,
    /// Whether this process has loaded or written the file.
    in_use: Arc<AtomicBool>,
}

impl Checkpoint {
    /// The file `name` in `directory`. Both are created by the first [`save`](Self::save).
    pub fn new(directory: &Path, name: &str) -> Self {
        Self {
            path: directory.join(name),
            synced: Arc::default(),
            max_downtime: None,
            in_use: Arc::default(),
        }
    }

    /// Makes [`load`](Self::load) fail after the machine was off for longer than this. That is for state that permits
    /// something, which the cluster may have forbidden since. [`run`](Self::run) renews a file that is in use.
    #[must_use]
    pub fn expiring_after(self, max_downtime: Option<Duration>) -> Self {
        Self { max_downtime, ..self }
    }

    /// Where the file is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The last value that was written whole; `None` without a file.
    ///
    /// # Errors
    /// When the file is unreadable, empty, zeroed, expired or holds no `T`.
    pub fn load<T: DeserializeOwned>(&self) -> Result<Option<T>, LoadError> {
        let read = || {
            let Some(json) = journal::read_last(&self.path)? else { return Ok(None) };
            // As text, it goes through the decoders that `litek8s-codec` has compiled.
            let value = serde_json::from_str(str::from_utf8(&json).map_err(io::Error::other)?)?;
            if let Some(max_downtime) = self.max_downtime {
                expiry::check(&self.path, max_downtime)?;
            }
            self.in_use.store(true, Ordering::Relaxed);
            self.renew();
            Ok(Some(value))
        };
        read().map_err(|cause| LoadError { path: self.path.clone(), cause })
    }

    /// Replaces the value, and blocks until it would survive a power cut.
    pub fn save(&self, value: &(impl Serialize + ?Sized)) -> io::Result<()> {
        wait_for_disk(|| self.write(&serde_json::to_vec(value)?))
    }

    /// Replaces the value, which must be a JSON object, without waiting for the disk: until [`sync`](Self::sync), a
    /// power cut may bring back an earlier one. The directory must exist.
    pub fn append(&self, value: &impl Serialize) -> io::Result<()> {
        wait_for_disk(|| {
            let mut synced = self.lock();
            *synced = None;
            journal::append(&self.path, &serde_json::to_vec(value)?)
        })
    }

    /// Blocks until what was appended would survive a power cut.
    pub fn sync(&self) -> io::Result<()> {
        std::fs::File::open(&self.path)?.sync_data()?;
        std::fs::File::open(self.directory())?.sync_all()
    }

    /// Removes the file, and the drafts that killed processes have left of it.
    pub fn remove(&self) -> io::Result<()> {
        wait_for_disk(|| {
            let mut synced = self.lock();
            *synced = None;
            self.remove_drafts()?;
            match std::fs::remove_file(&self.path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed.and_then(|()| std::fs::File::open(self.directory())?.sync_all()),
            }
        })
    }

    /// Saves each change of `values`, and the last one at `shutdown` or when the sender is gone. A failed write is
    /// repeated. There is a pause after each write, which ends at once when `urgent_part` of the value changes.
    pub async fn run<T: Serialize, U: PartialEq>(
        &self,
        values: watch::Receiver<T>,
        urgent_part: impl Fn(&T) -> U,
        shutdown: &CancellationToken,
    ) {
        self.run_observed(values, urgent_part, |_| {}, shutdown).await;
    }

    /// As [`run`](Self::run). After each write, `observe` gets the urgent part that is on the disk, or the error.
    pub async fn run_observed<T: Serialize, U: PartialEq>(
        &self,
        mut values: watch::Receiver<T>,
        urgent_part: impl Fn(&T) -> U,
        observe: impl Fn(Result<&U, &io::Error>),
        shutdown: &CancellationToken,
    ) {
        let mut failing = false;
        let mut renewals = tokio::time::interval(expiry::RENEW_INTERVAL);
        loop {
            tokio::select! {
                biased;
                _ = renewals.tick(), if self.max_downtime.is_some() => {
                    let checkpoint = self.clone();
                    drop(spawn_blocking(move || checkpoint.renew()).await);
                    continue;
                }
                changed = values.changed() => if changed.is_err() { return },
                () = shutdown.cancelled() => return,
            }
            let (json, saved_part) = {
                let value = values.borrow_and_update();
                (serde_json::to_vec(&*value), urgent_part(&value))
            };
            let pause = Duration::from_secs(json.as_ref().map_or(0, Vec::len) as u64) / BYTES_PER_SECOND;
            let checkpoint = self.clone();
            let saved = spawn_blocking(move || checkpoint.write(&json?)).await;
            let saved = saved.unwrap_or_else(|error| Err(error.into()));
            observe(saved.as_ref().map(|()| &saved_part));
            if let Err(error) = &saved {
                if !failing {
                    tracing::warn!(
                        path = %self.path.display(),
                        %error,
                        retry = true,
                        "failed to save a checkpoint, retrying"
                    );
                }
                if shutdown.is_cancelled() || values.has_changed().is_err() {
                    return;
                }
                values.mark_changed();
            }
            failing = saved.is_err();
            let mut ahead = values.clone();
            let urgent = async { drop(ahead.wait_for(|value| urgent_part(value) != saved_part).await) };
            shutdown
                .run_until_cancelled(tokio::time::timeout(pause.clamp(MIN_PAUSE, MAX_PAUSE), urgent))
                .await;
        }
    }

    fn write(&self, json: &[u8]) -> io::Result<()> {
        let mut hasher = DefaultHasher::new();
        hasher.write(json);
        let mut synced = self.lock();
        if *synced == Some(hasher.finish()) && self.path.exists() {
            return Ok(());
        }
        files::private_directory(self.directory())?;
        if synced.take().is_none() {
            self.remove_drafts()?;
        }
        files::write_private(&self.path, json)?;
        *synced = Some(hasher.finish());
        self.in_use.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn renew(&self) {
        if self.max_downtime.is_some()
            && self.in_use.load(Ordering::Relaxed)
            && let Err(error) = expiry::renew(&self.path)
        {
            tracing::warn!(
                path = %self.path.display(),
                %error,
                retry = true,
                "failed to renew a checkpoint, retrying"
            );
        }
    }

    fn remove_drafts(&self) -> io::Result<()> {
        let Ok(entries) = std::fs::read_dir(self.directory()) else { return Ok(()) };
        let prefix = format!("{}.", self.path.file_name().unwrap_or_default().display());
        let is_draft = |name: &str| name.starts_with(&prefix) && name.ends_with(files::DRAFT);
        let mut drafts = entries.flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_draft));
        drafts.try_for_each(|entry| std::fs::remove_file(entry.path()))
    }

    fn directory(&self) -> &Path {
        self.path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    fn lock(&self) -> MutexGuard<'_, Option<u64>> {
        self.synced.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs `write` while another thread takes over the runtime's tasks, so that a disk that hangs stops only the caller.
fn wait_for_disk<T>(write: impl FnOnce() -> T) -> T {
    let has_workers =
        Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_workers { block_in_place(write) } else { write() }
}

#[cfg(test)]
mod tests;
