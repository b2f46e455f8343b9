//! A file without content that holds on to space on the node's disk. No check is faster than a single `fallocate`, so
//! if the disk fills up all the same, the file is removed to leave room for the server's store and a rescue pod.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use litek8s_daemon::files;
use rustix::fs::{FallocateFlags, fallocate};
use tokio::task::spawn_blocking;

use super::forecast::Outlook;
use crate::disk::absent;
use crate::machine;

const FILE: &str = "disk-reserve";
/// The store accepts new objects with 32 MiB free beside a second copy of them.
const MAX_BYTES: u64 = 64 << 20;
/// A smaller reserve would help nobody.
const MIN_BYTES: u64 = 16 << 20;
/// How long a disk must not have grown by [`GROWTH_BYTES`] for its writers to count as ended.
const SETTLE_TIME: Duration = Duration::from_secs(2);
const GROWTH_BYTES: u64 = 1 << 20;

pub(super) struct Reserve {
    path: PathBuf,
    is_held: bool,
    is_supported: bool,
}

pub(crate) fn remove_reserve(state_dir: &Path) -> io::Result<()> {
    absent(std::fs::remove_file(state_dir.join(FILE)))
}

impl Reserve {
    pub(super) async fn open(state_dir: &Path) -> Self {
        let path = state_dir.join(FILE);
        let is_held = tokio::fs::metadata(&path).await.is_ok_and(|found| found.blocks() > 0);
        Self { path, is_held, is_supported: true }
    }

    /// Creates the file while the disk has room. Removes it from a full disk if `no_writer` would take the space.
    pub(super) async fn adjust(&mut self, outlook: Outlook, no_writer: bool) {
        let (path, size) = (self.path.clone(), MAX_BYTES.min(outlook.threshold / 2));
        let is_wanted = size >= MIN_BYTES;
        if self.is_held && (!is_wanted || (no_writer && outlook.available < size)) {
            if is_wanted {
                tracing::warn!(path = %path.display(), "the disk is full, releasing the reserve");
            }
            if let Err(error) = absent(tokio::fs::remove_file(&path).await) {
                tracing::warn!(%error, "failed to remove the reserve; you can delete the file");
            }
            self.is_held = false;
        } else if !self.is_held
            && self.is_supported
            && is_wanted
            && !outlook.is_filling
            && outlook.available > outlook.threshold + 2 * size
        {
            match spawn_blocking(move || allocate(&path, size)).await {
                Ok(Ok(())) => self.is_held = true,
                Ok(Err(error)) => {
                    tracing::debug!(%error, "failed to reserve disk space, continuing");
                    self.is_supported = error.kind() != io::ErrorKind::Unsupported;
                }
                Err(_shutting_down) => {}
            }
        }
    }
}

/// Follows the used space of a short disk. A `fallocate` that is still running would take the released reserve too. The
/// available space does not show it, because root goes on into the blocks that ext4 reserves.
#[derive(Default)]
pub(super) struct Usage {
    /// The used bytes after the last growth, and its time.
    last_growth: Option<(u64, Instant)>,
}

impl Usage {
    pub(super) async fn is_settled(&mut self, directory: &Path, outlook: Outlook) -> bool {
        if !outlook.is_short() {
            self.last_growth = None;
            return false;
        }
        let directory = directory.to_owned();
        let read = spawn_blocking(move || machine::file_system(&directory)).await;
        matches!(read, Ok(Ok(disk)) if self.observe(disk.used_bytes, Instant::now()))
    }

    fn observe(&mut self, used: u64, now: Instant) -> bool {
        let unchanged = self.last_growth.filter(|(before, _)| used.abs_diff(*before) < GROWTH_BYTES);
        let (_, since) = self.last_growth.insert(unchanged.unwrap_or((used, now)));
        now - *since >= SETTLE_TIME
    }
}

fn allocate(path: &Path, size: u64) -> io::Result<()> {
    let file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(files::PRIVATE_FILE).open(path)?;
    Ok(fallocate(&file, FallocateFlags::empty(), 0, size)
        .inspect_err(|_| drop(std::fs::remove_file(path)))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eviction::Signal;
    use crate::eviction::forecast::Forecast;

    #[test]
    fn a_disk_is_settled_once_it_has_stopped_growing() {
        let (mut usage, start) = (Usage::default(), Instant::now());
        let mut observe =
            |second, kibibytes: u64| usage.observe(kibibytes << 10, start + Duration::from_secs(second));
        let allocating = [(0, 0), (1, 900_000), (2, 900_000), (3, 2_000_000), (4, 2_000_020)];
        assert!(!allocating.into_iter().any(|(second, used)| observe(second, used)));
        assert!(observe(5, 2_000_040), "a database's few rows do not count");
        assert!(!observe(6, 2_100_000));
    }

    #[tokio::test]
    async fn the_reserve_is_released_from_a_full_disk_once_no_writer_would_take_it() {
        let directory = tempfile::tempdir().unwrap();
        for (free, no_writer, held) in
            [(50, true, 0), (500, true, 20), (30, true, 20), (0, false, 20), (0, true, 0), (20, true, 0)]
        {
            let outlook = Forecast::new(Signal::Disk).observe(Instant::now(), free << 20, 40 << 20);
            Reserve::open(directory.path()).await.adjust(outlook, no_writer).await;
            let size = directory.path().join(FILE).metadata().map_or(0, |found| found.len());
            assert_eq!(size, held << 20, "{free} MiB are free");
        }
    }
}
