//! The reserve: files without content that hold on to disk space. When something else fills the disk, they are removed
//! one at a time, so that deletions and a compaction still find room.

use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::spare;
use crate::disk::Disk;

/// The number of files of a complete reserve.
pub(crate) const PIECES: usize = 4;

/// The sizes in bytes of the files that exist. The lock is never held during I/O.
pub(crate) struct Reserve(Mutex<Vec<u64>>);

fn name(number: usize) -> String {
    format!("reserve-{number}")
}

/// Removes the reserve and the spare segment of a store that was moved aside, so that its successor can have that space.
/// These files hold no data, and a replica that opens the store makes them again. A failure is only logged.
pub fn release_reserved_space(store: &Path) {
    for path in (0..PIECES).map(name).chain([spare::FILE.to_owned()]).map(|file| store.join(file)) {
        if let Err(error) = std::fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "failed to remove an unused file; you can delete it");
        }
    }
}

/// Gives one file of the reserve of a store that is not open back to the file system. Returns false if there is none.
pub fn release_reserve_file(store: &Path) -> bool {
    (0..PIECES).rev().any(|number| std::fs::remove_file(store.join(name(number))).is_ok())
}

impl Reserve {
    /// Finds the reserve of an earlier run.
    pub(super) fn open(disk: &dyn Disk) -> Self {
        let sizes =
            (0..PIECES).map_while(|number| disk.open(&name(number)).and_then(|file| file.size()).ok());
        Self(Mutex::new(sizes.collect()))
    }

    fn sizes(&self) -> MutexGuard<'_, Vec<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of files, and their bytes.
    pub(crate) fn held(&self) -> (usize, u64) {
        let sizes = self.sizes();
        (sizes.len(), sizes.iter().sum())
    }

    /// Adds a file of `size` bytes. Only one task may call this.
    pub(crate) fn add(&self, disk: &dyn Disk, size: u64) -> io::Result<()> {
        let (number, length) = (self.sizes().len(), usize::try_from(size).map_err(io::Error::other)?);
        let allocated = disk.create(&name(number)).and_then(|mut file| file.allocate(length));
        if allocated.is_ok() {
            let mut sizes = self.sizes();
            // Otherwise a file was released meanwhile, so the disk is full.
            if sizes.len() == number {
                sizes.push(size);
                return Ok(());
            }
        }
        // It may not exist, and one that stays is overwritten by the next attempt.
        let _ = disk.remove(&name(number));
        allocated
    }

    /// Gives the space of one file back to the file system. Returns false if there is none left.
    pub(crate) fn release(&self, disk: &dyn Disk) -> bool {
        let mut sizes = self.sizes();
        let Some(size) = sizes.pop() else { return false };
        let name = name(sizes.len());
        drop(sizes);
        match disk.remove(&name) {
            Ok(()) => tracing::warn!(name, bytes = size, "the disk is full, releasing a reserve file"),
            Err(error) => {
                tracing::warn!(name, %error, "failed to release a reserve file; the disk stays full")
            }
        }
        true
    }
}
