//! The space that a volume takes, as `du -x` counts it.

use std::collections::HashSet;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{AtFlags, Stat, StatxFlags, fstat, statx};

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

/// The part of a tree's allocated bytes that may be new since some moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recent {
    /// In the files that have changed or were created since then.
    pub changed: u64,
    /// In those that were created. It is 0 on a file system that does not record that time.
    pub created: u64,
}

/// Measures the directory `path`. A file with several names counts once; what is mounted below does not count.
pub fn measure(path: &Path) -> Result<Usage, DiskError> {
    Ok(count(path, Counter::default())?.usage)
}

/// Like [`measure`], and also finds out how much may be new `since` a moment.
pub fn measure_since(path: &Path, since: SystemTime) -> Result<(Usage, Recent), DiskError> {
    let since = Some(since.duration_since(UNIX_EPOCH).unwrap_or_default());
    let counter = count(path, Counter { since, ..Counter::default() })?;
    Ok((counter.usage, counter.recent))
}

fn count(path: &Path, mut counter: Counter) -> Result<Counter, DiskError> {
    let root = open_directory(path).context("open", path)?;
    counter.add(&fstat(&root).context("measure", path)?);
    walk(root.as_fd(), &mut counter).context("measure", path)?;
    Ok(counter)
}

#[derive(Default)]
struct Counter {
    usage: Usage,
    /// From the epoch.
    since: Option<Duration>,
    recent: Recent,
    /// Devices and inodes. Btrfs subvolumes below the root repeat each other's inode numbers.
    linked: HashSet<(u64, u64)>,
}

impl Counter {
    /// Returns the bytes that it has added.
    fn add(&mut self, stat: &Stat) -> u64 {
        if !is_directory(stat) && stat.st_nlink > 1 && !self.linked.insert((stat.st_dev, stat.st_ino)) {
            return 0;
        }
        let bytes = u64::try_from(stat.st_blocks).unwrap_or(0) * BLOCK;
        self.usage.bytes += bytes;
        self.usage.inodes += 1;
        bytes
    }

    fn is_recent(&self, seconds: i64, nanoseconds: impl TryInto<u32>) -> bool {
        let time = Duration::new(seconds.try_into().unwrap_or(0), nanoseconds.try_into().unwrap_or(0));
        self.since.is_some_and(|since| time >= since)
    }
}

impl Visitor for Counter {
    fn visit(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        let bytes = self.add(entry.stat);
        if self.is_recent(entry.stat.st_ctime, entry.stat.st_ctime_nsec) {
            self.recent.changed += bytes;
            let found = statx(entry.fd, c"", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok();
            let birth = found.filter(|it| it.stx_mask & StatxFlags::BTIME.bits() != 0).map(|it| it.stx_btime);
            if birth.is_some_and(|time| self.is_recent(time.tv_sec, time.tv_nsec)) {
                self.recent.created += bytes;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn new_files_are_told_from_changed_and_from_old_ones() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, mebibytes: usize| {
            let path = directory.path().join(name);
            fs::write(&path, Vec::from_iter(std::iter::repeat_n(7, mebibytes << 20))).unwrap();
            path.metadata().unwrap().modified().unwrap()
        };
        write("old", 4);
        let before = write("changed", 2);
        // The kernel's clock for files advances in ticks.
        let tick = |_| {
            std::thread::sleep(Duration::from_millis(5));
            write("clock", 0)
        };
        let since = (0..1000).map(tick).find(|time| *time > before).unwrap();
        write("changed", 2);
        write("new", 1);
        let (usage, recent) = measure_since(directory.path(), since).unwrap();
        assert_eq!([usage.bytes, recent.changed, recent.created].map(|bytes| bytes >> 20), [7, 3, 1]);
    }
}
