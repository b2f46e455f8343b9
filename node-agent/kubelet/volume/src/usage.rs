//! The space that a volume takes, as `du -x` counts it.

use std::collections::HashSet;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{Stat, fstat};

use crate::error::{Context, DiskError};
use crate::walk::{Entry, Visitor, is_directory, open_directory, walk};

/// The unit of `st_blocks`, on every file system.
pub(crate) const BLOCK: u64 = 512;

/// The space that a tree takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Allocated bytes: the holes of a sparse file do not count.
    pub bytes: u64,
    /// Files of every type, the root included.
    pub inodes: u64,
}

/// Measures the directory `path`. A file with several names counts once; what is mounted below does not count.
pub fn measure(path: &Path) -> Result<Usage, DiskError> {
    let root = open_directory(path).context("open", path)?;
    let mut counter = Counter::default();
    counter.add(&fstat(&root).context("measure", path)?);
    walk(root.as_fd(), &mut counter).context("measure", path)?;
    Ok(counter.usage)
}

#[derive(Default)]
struct Counter {
    usage: Usage,
    /// Devices and inodes. Btrfs subvolumes below the root repeat each other's inode numbers.
    linked: HashSet<(u64, u64)>,
}

impl Counter {
    fn add(&mut self, stat: &Stat) {
        if is_directory(stat) || stat.st_nlink < 2 || self.linked.insert((stat.st_dev, stat.st_ino)) {
            self.usage.bytes += u64::try_from(stat.st_blocks).unwrap_or(0) * BLOCK;
            self.usage.inodes += 1;
        }
    }
}

impl Visitor for Counter {
    fn visit(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        self.add(entry.stat);
        Ok(())
    }
}
