//! Keeps a second process out of a state directory, by `flock(2)` on a file in it. The lock ends with its process.

#[cfg(target_os = "linux")]
mod replaced;

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

#[cfg(target_os = "linux")]
pub use replaced::replaced;

use crate::{files, platform};

/// The file that is locked. It is private, because whoever can open it can take the lock.
const FILE: &str = "litek8s.lock";
/// A process that was just killed may still be exiting, so the lock is tried for five seconds.
const ATTEMPTS: usize = 100;
const RETRY: Duration = Duration::from_millis(50);

/// The locks of this process by path: a server and the agent in it may share a directory.
static HELD: Mutex<BTreeMap<PathBuf, Weak<Held>>> = Mutex::new(BTreeMap::new());

/// Another process has locked the directory.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} is in use by another process{}: stop that process, or use another directory",
    .0.display(),
    if cfg!(target_os = "linux") { format!(" (`lslocks | grep {FILE}` names it)") } else { String::new() }
)]
pub struct DirectoryInUse(PathBuf);

/// The lock of a directory, held until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct DirectoryLock {
    _held: Option<Arc<Held>>,
}

#[derive(Debug)]
struct Held {
    path: PathBuf,
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "it holds the lock"))]
    file: File,
}

impl Drop for Held {
    fn drop(&mut self) {
        // A file that stays behind locks nothing.
        let _ = std::fs::remove_file(&self.path);
    }
}

impl DirectoryLock {
    /// Locks `directory`, which is created with mode 0700 if it is missing. A file system that is full, read-only or
    /// without locks gives only a warning: it must not keep a daemon from starting.
    ///
    /// # Errors
    /// When another process holds the lock.
    pub async fn acquire(directory: &Path) -> Result<Self, DirectoryInUse> {
        for _ in 0..ATTEMPTS {
            match try_lock(directory) {
                Ok(None) => tokio::time::sleep(RETRY).await,
                Ok(held) => return Ok(Self { _held: held }),
                Err(error) => {
                    tracing::warn!(directory = %directory.display(), %error, "failed to lock the directory, continuing without the lock");
                    return Ok(Self { _held: None });
                }
            }
        }
        Err(DirectoryInUse(directory.to_owned()))
    }

    /// Like [`acquire`](Self::acquire), but a missing directory is not created.
    ///
    /// # Errors
    /// When another process holds the lock.
    pub async fn acquire_existing(directory: &Path) -> Result<Self, DirectoryInUse> {
        if directory.is_dir() { Self::acquire(directory).await } else { Ok(Self { _held: None }) }
    }
}

/// `None` if another process holds the lock.
fn try_lock(directory: &Path) -> io::Result<Option<Arc<Held>>> {
    files::private_directory(directory)?;
    let path = directory.canonicalize()?.join(FILE);
    let mut own = HELD.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(held) = own.get(&path).and_then(Weak::upgrade) {
        return Ok(Some(held));
    }
    let file = platform::open_private(&path, File::options().write(true))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(error)) => return Err(error),
    }
    // The previous holder may have removed the file after it was opened here.
    if !platform::is_same_file(&path, &file)? {
        return Ok(None);
    }
    let held = Arc::new(Held { path: path.clone(), file });
    own.insert(path, Arc::downgrade(&held));
    Ok(Some(held))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_directory_has_one_process_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        // To the kernel, another open file is as good as another process.
        let other = File::create(&path).unwrap();
        other.lock().unwrap();
        let refused = DirectoryLock::acquire(directory.path()).await.unwrap_err();
        assert!(refused.to_string().contains("is in use by another process"), "{refused}");
        drop(other);

        let first = DirectoryLock::acquire(directory.path()).await.unwrap();
        let second = DirectoryLock::acquire(&directory.path().join(".")).await.unwrap();
        drop(first);
        assert!(File::open(&path).unwrap().try_lock().is_err());
        drop(second);
        assert!(!path.exists());
    }
}
