//! The files whose content can change while their times stay the same.
//!
//! | write | when the kernel sets the times | so |
//! | --- | --- | --- |
//! | any | by a clock that advances in ticks | a file that has changed within the last tick is unsettled |
//! | through a shared mapping | at the first write to a clean page; on tmpfs, maybe never | so is a mapped file, and any on tmpfs |
//! | after `mprotect(2)` has made that writable | not while the page is dirty | so is a recently changed file in a read-only shared mapping |
//! | with `O_DIRECT` | when it is submitted | so is a recently changed file that is open in that way |
//! | `write(2)` | before it copies the data | a reader first calls [`wait_for_writes`] |
//!
//! A mapping that is made later faults at its first write, which sets the times, however soon it is unmapped. So does an
//! old mapping after its pages have been flushed to the disk.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use rustix::fs::{FsWord, SeekFrom, Stat};

use super::files::is_file;
use super::processes::Processes;

/// Several ticks of the kernel's coarse clock at its lowest rate, 100 Hz.
pub const CLOCK_TICK: Duration = TICK.unsigned_abs();
const TICK: SignedDuration = SignedDuration::from_millis(50);
/// For file systems that store whole seconds, or every second one.
const COARSE_TICK: SignedDuration = SignedDuration::from_secs(3);
/// The longest that a write is taken to be in progress.
const MAX_WRITE_TIME: SignedDuration = SignedDuration::from_secs(120);
const TMPFS_MAGIC: u32 = 0x0102_1994;
/// ext4, XFS, Btrfs and F2FS, which write-protect the pages that they flush, and set the times at the next fault.
const PROTECTING: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];

/// What the machine's processes were doing at some time before a scan. The longer ago that was, the more files it contains.
#[derive(Clone, Debug)]
pub struct Unsettled {
    pub(super) processes: Arc<Processes>,
    observed: Timestamp,
    file_system: u32,
}

impl Unsettled {
    /// To be called before any file below `root` is examined. It reads `/proc`.
    pub fn observe(root: &Path) -> io::Result<Self> {
        Ok(Self::new(Processes::observe()?, file_system(root)?))
    }

    pub(super) fn new(processes: Arc<Processes>, file_system: u32) -> Self {
        Self { observed: processes.began.earliest(), processes, file_system }
    }

    /// Contains every file.
    pub(crate) fn everything() -> Self {
        Self { processes: Arc::new(Processes::none()), observed: Timestamp::MIN, file_system: TMPFS_MAGIC }
    }

    /// Whether equal times at the next scan would prove nothing about this file.
    #[must_use]
    pub fn contains(&self, stat: &Stat) -> bool {
        let processes = &self.processes;
        self.predates(stat)
            || is_file(stat) && (self.is_tmpfs() || processes.mapped.contains(&stat.st_ino))
            || self.may_be_in_write(stat)
                && (processes.protected.contains(&stat.st_ino) || processes.direct.contains(&stat.st_ino))
    }

    /// Whether only a mapping keeps the file unsettled, and `fdatasync(2)` would end that.
    pub(super) fn is_settled_by_flush(&self, stat: &Stat) -> bool {
        is_file(stat)
            && PROTECTING.contains(&self.file_system)
            && self.contains(stat)
            && !self.predates(stat)
            && !(self.may_be_in_write(stat) && self.processes.direct.contains(&stat.st_ino))
    }

    /// Whether the processes were observed too early to say anything about the file's last change.
    pub(super) fn predates(&self, stat: &Stat) -> bool {
        has_changed_since(stat, self.observed)
    }

    pub(super) fn is_tmpfs(&self) -> bool {
        self.file_system == TMPFS_MAGIC
    }

    pub(super) fn may_be_in_write(&self, stat: &Stat) -> bool {
        is_file(stat) && has_changed_within(stat, self.observed, MAX_WRITE_TIME)
    }
}

/// The magic number of statfs(2).
pub(super) fn file_system(root: &Path) -> io::Result<u32> {
    let magic: FsWord = rustix::fs::statfs(root)?.f_type;
    // The word is signed, and has 32 bits on some architectures.
    Ok(u32::try_from(i128::from(magic) & 0xffff_ffff).unwrap_or(0))
}

/// Whether the file's change time allows that it has changed at `time` or later.
pub(super) fn has_changed_since(stat: &Stat, time: Timestamp) -> bool {
    has_changed_within(stat, time, tick(stat))
}

/// A time far ahead is from before the clock was set back, and the next write will replace it.
fn has_changed_within(stat: &Stat, time: Timestamp, period: SignedDuration) -> bool {
    Timestamp::new(stat.st_ctime, stat.st_ctime_nsec.try_into().unwrap_or(0)).is_ok_and(|changed| {
        time.duration_since(changed) <= period && changed.duration_since(Timestamp::now()) <= MAX_WRITE_TIME
    })
}

/// The time within which two changes of this file may get the same change time.
fn tick(stat: &Stat) -> SignedDuration {
    if stat.st_ctime_nsec == 0 { COARSE_TICK } else { TICK }
}

/// Returns when a change below `root` gets a later time than all that were made before the call.
pub fn wait_for_tick(root: &Path) -> io::Result<()> {
    std::thread::sleep(tick(&rustix::fs::stat(root)?).unsigned_abs());
    Ok(())
}

/// Returns when the `write(2)` calls that had begun have ended. They hold the inode's lock, which ext4, Btrfs and F2FS take for
/// `SEEK_DATA`, and XFS for a read. It moves the file's offset.
pub fn wait_for_writes(file: &File) {
    rustix::fs::seek(file, SeekFrom::Data(0)).ok();
    file.read_at(&mut [0], 0).ok();
}
