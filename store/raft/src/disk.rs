//! The file operations that the log and snapshots need, as a trait over one directory. Tests and simulations implement
//! it in memory, to control which writes survive a crash.
//!
//! Both implementations need Linux. Elsewhere this crate only reads snapshots, for `litek8s server snapshot`.

#[cfg(target_os = "linux")]
mod memory;
#[cfg(target_os = "linux")]
mod real;

use std::io;
use std::time::{Duration, SystemTime};

use bytes::Bytes;

#[cfg(target_os = "linux")]
pub use memory::{Crash, MemoryDisk};
#[cfg(target_os = "linux")]
pub use real::RealDisk;

/// The size of a file system in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// What is free, without the blocks that the file system keeps for root.
    pub available: u64,
    /// What it holds when it is full.
    pub total: u64,
}

/// Whether the error says that the file system, or the user's quota on it, is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the error is a shortage that can end without a restart: of disk space, file descriptors or kernel memory.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    #[cfg(target_os = "linux")]
    if real::is_shortage(error) {
        return true;
    }
    is_full(error)
}

/// How long to wait before an operation is repeated after a transient error.
pub(crate) const RETRY: Duration = Duration::from_millis(500);

/// A directory of files.
///
/// Nothing is durable until it is synced: bytes by [`DiskFile::sync`], names by
/// [`Disk::sync_directory`].
pub trait Disk: Send + Sync + 'static {
    /// The names in the directory, in no particular order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens a file that exists, for reading and writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Creates an empty file, or empties one that exists.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Renames a file. It replaces any file that has the name `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes created, renamed and removed names durable.
    fn sync_directory(&self) -> io::Result<()>;
    /// Releases the lock on the directory, so that another process can open it.
    fn release(&self) {}
    /// The modification time of a file, if the disk keeps one across restarts.
    fn written(&self, _name: &str) -> Option<SystemTime> {
        None
    }
    /// How long the next sync of the log takes in the runtime's time, which simulations control. Zero for a real disk,
    /// whose syncs take real time.
    fn delay(&self) -> Duration {
        Duration::ZERO
    }
    /// The size of the file system, if it tells. Without it no reserve is kept and no write is refused early.
    fn space(&self) -> Option<Space> {
        None
    }
    /// Whether the process can open a file now. It must not wait for the disk.
    fn has_descriptors(&self) -> bool {
        true
    }

    /// The bytes that the log stores for an encoded [`litek8s_store::Entry`], for a disk that encrypts.
    fn seal(&self, entry: Bytes) -> io::Result<Bytes> {
        Ok(entry)
    }
    /// The inverse of [`Disk::seal`]. An entry that is not sealed, as in a log from before the encryption, stays as it is.
    fn unseal(&self, stored: Bytes) -> io::Result<Bytes> {
        Ok(stored)
    }

    /// Reads a whole file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = self.open(name)?;
        let size = usize::try_from(file.size()?).map_err(io::Error::other)?;
        let mut bytes = vec![0; size];
        file.read_at(0, &mut bytes)?;
        Ok(bytes)
    }

    /// Replaces the file `name` with `bytes`, atomically and durably: after a crash it has either the old or the new
    /// content.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = format!("{name}{TEMPORARY}");
        let mut file = self.create(&temporary)?;
        file.write_at(0, bytes)?;
        file.sync()?;
        drop(file);
        self.rename(&temporary, name)?;
        self.sync_directory()
    }
}

/// The suffix of unfinished files. At start, all files with this suffix may be removed.
pub const TEMPORARY: &str = ".tmp";

/// An open file.
pub trait DiskFile: Send {
    /// Fills `buffer` from `offset`.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`, extending the file if necessary.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Makes the bytes written so far durable. After an error it is unknown which of them are.
    fn sync(&mut self) -> io::Result<()>;
    /// The length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Makes an empty file take up `size` bytes of the file system.
    fn allocate(&mut self, size: usize) -> io::Result<()> {
        self.write_at(0, &vec![0; size])
    }
}
