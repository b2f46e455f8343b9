//! The files that the machine's processes can write to, from `/proc`. Reading that takes milliseconds or more, so all
//! volumes share the latest result.
//!
//! Files are named by their inode alone: on Btrfs, `/proc` and `stat(2)` give different devices, and one file too many
//! does no harm. A file that only the kernel holds open, for io_uring or a loop device, is not found.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, StatxFlags, statat, statx};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

use super::files::{read_names, split};
use crate::walk::open_directory;

/// Observations that could wait take at most one part in so many of a core, or else happen at this interval.
const COST_FACTOR: u32 = 200;
const MAX_INTERVAL: Duration = Duration::from_secs(10);

static LATEST: Mutex<Option<Arc<Processes>>> = Mutex::new(None);

/// A time by both clocks, so that it can be compared with a file's times after the wall clock has been set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    wall: Timestamp,
    pub(super) instant: Instant,
}

impl Moment {
    pub(super) fn now() -> Self {
        Self { wall: Timestamp::now(), instant: Instant::now() }
    }

    /// The earliest time that the wall clock has shown since.
    pub(super) fn earliest(self) -> Timestamp {
        self.wall.min(Timestamp::now().checked_sub(self.instant.elapsed()).unwrap_or(Timestamp::MIN))
    }
}

/// One reading of `/proc`.
#[derive(Debug)]
pub(super) struct Processes {
    pub(super) began: Moment,
    /// Processor time.
    cost: Duration,
    /// In a writable shared mapping.
    pub(super) mapped: HashSet<u64>,
    /// In a shared mapping that is read-only for now.
    pub(super) protected: HashSet<u64>,
    /// Open for writing with `O_DIRECT`.
    pub(super) direct: HashSet<u64>,
    /// Open for writing in any way.
    open: HashSet<u64>,
}

impl Processes {
    pub(super) fn none() -> Self {
        let (mapped, protected, direct, open) = Default::default();
        Self { began: Moment::now(), cost: Duration::ZERO, mapped, protected, direct, open }
    }

    pub(super) fn observe() -> io::Result<Arc<Self>> {
        let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let (before, mut this) = (used(), Self::none());
        for process in fs::read_dir("/proc")? {
            let process = process?;
            if process.file_name().as_bytes().iter().all(u8::is_ascii_digit) {
                // In this order, because a process maps a file before it closes the descriptor.
                match this.add_descriptors(&process.path()).and_then(|()| this.add_mappings(&process.path()))
                {
                    Err(error) if !is_out_of_reach(&error) => return Err(error),
                    Ok(()) | Err(_) => {}
                }
            }
        }
        this.cost = used().saturating_sub(before);
        let (this, mut latest) = (Arc::new(this), LATEST.lock().unwrap_or_else(PoisonError::into_inner));
        if latest.as_ref().is_none_or(|latest| latest.began.instant < this.began.instant) {
            *latest = Some(this.clone());
        }
        Ok(this)
    }

    /// Reads `/proc` only if that has never been done.
    pub(super) fn latest() -> io::Result<Arc<Self>> {
        let latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner).clone();
        latest.map_or_else(Self::observe, Ok)
    }

    /// Reads `/proc` unless that was done a short while ago.
    pub(super) fn recent() -> io::Result<Arc<Self>> {
        let latest = Self::latest()?;
        let is_recent = latest.began.instant.elapsed() < (latest.cost * COST_FACTOR).min(MAX_INTERVAL);
        if is_recent { Ok(latest) } else { Self::observe() }
    }

    pub(super) fn can_write(&self, inode: u64) -> bool {
        [&self.open, &self.mapped, &self.protected].iter().any(|files| files.contains(&inode))
    }

    fn add_descriptors(&mut self, process: &Path) -> io::Result<()> {
        let directory = open_directory(&process.join("fd"))?;
        for name in split(&read_names(directory.as_fd())?) {
            // By proc_pid_fd(5), the link's mode is the descriptor's. The flag keeps a dead NFS server from blocking this.
            if let Ok(link) = statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW)
                && Mode::from_raw_mode(link.st_mode).contains(Mode::WUSR)
                && let Ok(file) =
                    statx(&directory, name, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE | StatxFlags::INO)
                && FileType::from_raw_mode(file.stx_mode.into()) == FileType::RegularFile
            {
                self.open.insert(file.stx_ino);
                let info = fs::read_to_string(process.join("fdinfo").join(&*name.to_string_lossy()));
                self.direct.extend(info.is_ok_and(|info| is_direct(&info)).then_some(file.stx_ino));
            }
        }
        Ok(())
    }

    fn add_mappings(&mut self, process: &Path) -> io::Result<()> {
        for line in BufReader::new(File::open(process.join("maps"))?).split(b'\n') {
            if let Some((inode, is_writable)) = shared_mapping(&String::from_utf8_lossy(&line?)) {
                let files = if is_writable { &mut self.mapped } else { &mut self.protected };
                files.insert(inode);
            }
        }
        Ok(())
    }
}

/// The process has ended, or is more privileged than the agent and so belongs to no pod.
fn is_out_of_reach(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::SRCH | Errno::ACCESS | Errno::PERM))
}

/// The inode of a shared mapping in a line of proc_pid_maps(5), and whether that is writable.
fn shared_mapping(line: &str) -> Option<(u64, bool)> {
    let mut fields = line.split_ascii_whitespace();
    let permissions = fields.nth(1).filter(|permissions| permissions.ends_with('s'))?;
    Some((fields.nth(2)?.parse().ok()?, permissions.contains('w')))
}

/// By proc_pid_fdinfo(5).
fn is_direct(info: &str) -> bool {
    let flags =
        info.lines().find_map(|line| u32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
    OFlags::from_bits_retain(flags.unwrap_or(0)).contains(OFlags::DIRECT)
}
