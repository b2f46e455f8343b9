//! Notices when a mount hides a directory that this process has locked.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{PoisonError, Weak};

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::{HELD, Held};
use crate::mounts;

/// Waits until a mount or an unmount has replaced a directory that this process has locked, and returns that directory.
/// The process must then end without a further write, which would mix the files of two disks.
///
/// # Errors
/// When the table of mounts cannot be watched.
pub async fn replaced() -> io::Result<PathBuf> {
    let table = File::open(mounts::MOUNTS)?;
    #[allow(unsafe_code, reason = "tokio cannot know that a `File` keeps its descriptor open")]
    // SAFETY: the descriptor is owned, and stays open and the same until the `AsyncFd` is dropped.
    let table = unsafe { AsyncFd::register_with_interest(table, Interest::PRIORITY) }?;
    loop {
        table.ready(Interest::PRIORITY).await?.clear_ready();
        let own = HELD.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(held) = own.values().filter_map(Weak::upgrade).find(|held| held.is_hidden()) {
            return Ok(held.path.with_file_name(""));
        }
    }
}

impl Held {
    /// Whether the file still exists, and its path no longer leads to it.
    fn is_hidden(&self) -> bool {
        let named = match self.path.metadata() {
            Ok(named) => Some((named.dev(), named.ino())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(_) => return false,
        };
        self.file.metadata().is_ok_and(|own| own.nlink() > 0 && named != Some((own.dev(), own.ino())))
    }
}
