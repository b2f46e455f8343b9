//! Applies the manifests in a folder of a server, at the start and whenever a file changes.

mod event;
mod pass;

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use litek8s_daemon::backoff::Exponential;
use tokio::time::Instant;

use crate::folder;
use pass::{Pass, Refusal};

/// How deep subfolders count.
const MAX_DEPTH: usize = 4;
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
const RETRY: Exponential = Exponential::new(Duration::from_secs(1), Duration::from_secs(60));

/// The folder, and how to reach the server.
#[derive(Debug, Clone)]
pub struct Manifests {
    /// The folder. It need not exist.
    pub directory: PathBuf,
    /// The administrator's kubeconfig. It is read for each pass, because its certificate is renewed.
    pub kubeconfig: PathBuf,
    /// The server's own URL.
    pub url: String,
}

/// What is known of a file.
struct File {
    stamp: Stamp,
    /// When to apply it; `None` once that has succeeded.
    due: Option<Instant>,
    failures: u32,
    /// The last failure, so that it is logged once.
    error: String,
}

impl Manifests {
    /// Runs until the future is dropped.
    pub async fn run(self) -> std::convert::Infallible {
        let (mut files, mut unreadable) = (BTreeMap::<PathBuf, File>::new(), false);
        loop {
            let failed = Vec::from_iter(
                files.iter().filter(|(_, file)| file.failures > 0).map(|(path, _)| path.clone()),
            );
            match folder::scan(&self.directory, MAX_DEPTH) {
                Ok(found) => {
                    unreadable = false;
                    files = update(files, found);
                }
                Err(error) if !std::mem::replace(&mut unreadable, true) => {
                    tracing::warn!(
                        directory = %self.directory.display(),
                        %error,
                        retry = true,
                        "failed to list manifests, retrying"
                    );
                }
                Err(_) => {}
            }
            tokio::time::sleep(SCAN_INTERVAL).await;
            // A file that has changed meanwhile may still be being written.
            let is_due = |path: &PathBuf, file: &File| {
                file.due.is_some_and(|due| due <= Instant::now()) && Stamp::of(path).ok() == Some(file.stamp)
            };
            let mut pass = Pass::new(&self);
            for removed in failed.iter().filter(|path| !files.contains_key(*path)) {
                pass.report(removed, None).await;
            }
            for (path, file) in files.iter_mut().filter(|(path, file)| is_due(path, file)) {
                match pass.apply(path).await {
                    Ok(objects) => {
                        tracing::info!(file = %path.display(), objects, "applied manifest");
                        file.due = None;
                        // Its failure may be from before a restart.
                        pass.report(path, None).await;
                    }
                    Err(Refusal { error, summary }) => {
                        let error = format!("{error:#}");
                        if error != file.error {
                            tracing::warn!(
                                file = %path.display(),
                                error,
                                retry = true,
                                "failed to apply manifest, retrying"
                            );
                        }
                        file.due = Some(Instant::now() + RETRY.delay(file.failures));
                        (file.failures, file.error) = (file.failures.saturating_add(1), error);
                        pass.report(path, Some((&summary, file.failures))).await;
                    }
                }
            }
        }
    }
}

/// Keeps what is known of unchanged files; the others are due.
fn update(mut known: BTreeMap<PathBuf, File>, found: Vec<PathBuf>) -> BTreeMap<PathBuf, File> {
    let file = |path: PathBuf| {
        let stamp = Stamp::of(&path).ok()?;
        let new = || File { stamp, due: Some(Instant::now()), failures: 0, error: String::new() };
        let file = known.remove(&path).filter(|file| file.stamp == stamp).unwrap_or_else(new);
        Some((path, file))
    };
    found.into_iter().filter_map(file).collect()
}

/// Differs when a file was written or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    size: u64,
    changed: (i64, i64),
}

impl Stamp {
    fn of(path: &Path) -> io::Result<Self> {
        let file = path.metadata()?;
        Ok(Self { inode: file.ino(), size: file.size(), changed: (file.ctime(), file.ctime_nsec()) })
    }
}
