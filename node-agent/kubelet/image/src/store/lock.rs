//! `flock` on files and folders. A lock follows its inode through renames, and ends with its process.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::SystemTime;

use litek8s_daemon::files::PRIVATE_FILE;

use crate::error::{Result, StoreError};

/// A lock, held until it is dropped.
#[derive(Debug)]
pub(super) struct Lock(File);

impl Lock {
    /// Waits for the exclusive lock on a file, which is created if need be.
    pub(super) fn create_exclusive(path: &Path) -> Result<Self> {
        let file = File::options().append(true).create(true).mode(PRIVATE_FILE).open(path);
        let locked = file.and_then(|file| file.lock().map(|()| Self(file)));
        locked.map_err(|error| StoreError::io("lock", path, error))
    }

    /// Waits for a shared lock. `None` if `path` does not exist, or was deleted meanwhile.
    pub(super) fn shared(path: &Path) -> Result<Option<Self>> {
        let lock = || -> io::Result<_> {
            let Some(file) = open(path)? else { return Ok(None) };
            file.lock_shared()?;
            Ok((file.metadata()?.nlink() > 0).then_some(Self(file)))
        };
        lock().map_err(|error| StoreError::io("lock", path, error))
    }

    /// `None` if someone holds a lock on `path`, or it does not exist.
    pub(super) fn try_exclusive(path: &Path) -> Result<Option<Self>> {
        let failed = |error| StoreError::io("lock", path, error);
        let Some(file) = open(path).map_err(failed)? else { return Ok(None) };
        match file.try_lock() {
            Ok(()) => Ok(Some(Self(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }

    /// Sets the mtime, by which the collector judges age. On a read-only disk nothing is collected anyway.
    pub(super) fn touch(&self) {
        let _ = self.0.set_modified(SystemTime::now());
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child between fork and exec has a copy of the descriptor.
        let _ = self.0.unlock();
    }
}

fn open(path: &Path) -> io::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Keeps an image's record, and so its layers, from being removed. Its start and its end count as uses.
#[derive(Debug)]
pub(crate) struct ImageLease(Lock);

impl ImageLease {
    pub(super) fn acquire(record: &Path) -> Result<Option<Self>> {
        Ok(Lock::shared(record)?.inspect(Lock::touch).map(Self))
    }
}

impl Drop for ImageLease {
    fn drop(&mut self) {
        self.0.touch();
    }
}
