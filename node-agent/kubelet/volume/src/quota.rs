//! Bounds the space of a tree that shares its tmpfs with others. Only the agent writes there, so it asks before it does.

use std::io;
use std::path::PathBuf;

use crate::error::{Context, DiskError};
use crate::usage;

/// The memory that tmpfs reckons for an inode (`BOGO_INODE_SIZE`).
const INODE: u64 = 1024;

/// The space for one series of writes below a directory.
#[derive(Debug)]
pub struct Quota {
    root: PathBuf,
    limit: u64,
    /// At least what the tree takes: a write counts in full, though it may replace an older version.
    used: u64,
    /// Whether nothing was written since `used` was measured.
    is_measured: bool,
}

impl Quota {
    /// Allows `limit` bytes below `root`, which must exist by the first write. Nothing is read yet.
    #[must_use]
    pub fn new(root: PathBuf, limit: u64) -> Self {
        Self { root, limit, used: u64::MAX, is_measured: false }
    }

    /// Takes the space for files of these lengths and for so many inodes.
    pub(crate) fn reserve(
        &mut self,
        lengths: impl Iterator<Item = usize>,
        inodes: usize,
    ) -> Result<(), DiskError> {
        // A file's content takes whole pages.
        let page = rustix::param::page_size();
        let content: u64 = lengths.map(|length| length.next_multiple_of(page) as u64).sum();
        let needed = content + inodes as u64 * INODE;
        if self.used.saturating_add(needed) > self.limit && !self.is_measured {
            let usage = usage::measure(&self.root)?;
            (self.used, self.is_measured) = (usage.bytes + usage.inodes * INODE, true);
        }
        if self.used + needed > self.limit {
            let message = format!("its files would take more than {} MiB", self.limit >> 20);
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, message))
                .context("write to", &self.root);
        }
        (self.used, self.is_measured) = (self.used + needed, false);
        Ok(())
    }
}
