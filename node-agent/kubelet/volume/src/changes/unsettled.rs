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
//! A mapping that is made later faults at its first write, which sets the times, however soon it is unmapped.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use rustix::fs::{FileType, FsWord, OFlags, SeekFrom, Stat};

/// Several ticks of the kernel's coarse clock at its lowest rate, 100 Hz.
pub const CLOCK_TICK: Duration = TICK.unsigned_abs();
const TICK: SignedDuration = SignedDuration::from_millis(50);
/// For file systems that store whole seconds, or every second one.
const COARSE_TICK: SignedDuration = SignedDuration::from_secs(3);
/// The longest that a write is taken to be in progress.
const MAX_WRITE_TIME: SignedDuration = SignedDuration::from_secs(120);
const TMPFS_MAGIC: FsWord = 0x0102_1994;

/// What the machine's processes were doing just before a scan. Files are named by their inode alone: on Btrfs, `/proc` and
/// `stat(2)` give different devices, and one unsettled file too many does no harm.
#[derive(Debug)]
pub struct Unsettled {
    observed: Timestamp,
    mapped: HashSet<u64>,
    /// Open with `O_DIRECT`, or in a shared mapping that is read-only for now.
    if_recent: HashSet<u64>,
    is_tmpfs: bool,
}

impl Unsettled {
    /// To be called before any file below `root` is examined.
    pub fn observe(root: &Path) -> io::Result<Self> {
        let is_tmpfs = rustix::fs::statfs(root)?.f_type == TMPFS_MAGIC;
        let mut this =
            Self { observed: Timestamp::now(), mapped: HashSet::new(), if_recent: HashSet::new(), is_tmpfs };
        for process in fs::read_dir("/proc")? {
            let process = process?;
            if process.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit) {
                match this.add_process(&process.path()) {
                    Err(error) if !is_out_of_reach(&error) => return Err(error),
                    Ok(()) | Err(_) => {}
                }
            }
        }
        Ok(this)
    }

    /// Whether equal times at the next scan would prove nothing about this file.
    #[must_use]
    pub fn contains(&self, stat: &Stat) -> bool {
        let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
        self.has_changed_within(stat, tick(stat))
            || is_file && (self.is_tmpfs || self.mapped.contains(&stat.st_ino))
            || self.may_be_in_write(stat) && self.if_recent.contains(&stat.st_ino)
    }

    pub(super) fn may_be_in_write(&self, stat: &Stat) -> bool {
        FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
            && self.has_changed_within(stat, MAX_WRITE_TIME)
    }

    /// A time far ahead is from before the clock was set back, and the next write will replace it.
    fn has_changed_within(&self, stat: &Stat, period: SignedDuration) -> bool {
        Timestamp::new(stat.st_ctime, stat.st_ctime_nsec.try_into().unwrap_or(0)).is_ok_and(|changed| {
            self.observed.duration_since(changed) <= period
                && changed.duration_since(Timestamp::now()) <= MAX_WRITE_TIME
        })
    }

    fn add_process(&mut self, process: &Path) -> io::Result<()> {
        for line in BufReader::new(File::open(process.join("maps"))?).split(b'\n') {
            if let Some((inode, is_writable)) = shared_mapping(&String::from_utf8_lossy(&line?)) {
                let files = if is_writable { &mut self.mapped } else { &mut self.if_recent };
                files.insert(inode);
            }
        }
        for descriptor in fs::read_dir(process.join("fdinfo"))? {
            let descriptor = descriptor?;
            if fs::read_to_string(descriptor.path()).is_ok_and(|info| is_direct_writer(&info))
                && let Ok(file) = fs::metadata(process.join("fd").join(descriptor.file_name()))
            {
                self.if_recent.insert(file.ino());
            }
        }
        Ok(())
    }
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

/// The process has ended, or is more privileged than the agent and so belongs to no pod.
fn is_out_of_reach(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::SRCH | Errno::ACCESS | Errno::PERM))
}

/// The inode of a shared mapping in a line of proc_pid_maps(5), and whether that is writable.
fn shared_mapping(line: &str) -> Option<(u64, bool)> {
    let mut fields = line.split_ascii_whitespace();
    let permissions = fields.nth(1).filter(|permissions| permissions.ends_with('s'))?;
    Some((fields.nth(2)?.parse().ok()?, permissions.contains('w')))
}

/// By proc_pid_fdinfo(5).
fn is_direct_writer(info: &str) -> bool {
    let flags =
        info.lines().find_map(|line| u32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
    let flags = OFlags::from_bits_retain(flags.unwrap_or(0));
    flags.contains(OFlags::DIRECT) && flags.intersects(OFlags::WRONLY | OFlags::RDWR)
}
