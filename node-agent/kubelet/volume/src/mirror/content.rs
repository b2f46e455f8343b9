//! Makes one file's content equal to another's. It writes only the blocks that differ, so a second pass over a busy file
//! runs at the speed of the page cache, and holes stay holes.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::thread;

use rustix::fs::{SeekFrom, fstatvfs, ioctl_ficlone, seek};
use rustix::io::Errno;

const BLOCK: usize = 128 << 10;
/// From this size on, a file is cloned, or else compared by several threads. A clone first flushes its source.
const LARGE_FILE: u64 = 64 << 20;
const MAX_THREADS: usize = 4;
/// A mirror leaves 6 % of the disk free, or this much: a little more than eviction asks for by default.
const MAX_RESERVE: u64 = 2304 << 20;
const RESERVE_PERCENT: u64 = 6;

/// Fills `target`, whose length is set, from `source`. What a shrinking source lacks is left to the next pass.
pub(super) fn copy(source: &File, target: &File, check: super::Check<'_>) -> io::Result<()> {
    let size = target.metadata()?.len();
    if size < LARGE_FILE {
        return copy_range(source, target, 0..size, check);
    }
    if ioctl_ficlone(target, source).is_ok() {
        return Ok(());
    }
    let threads = thread::available_parallelism().map_or(1, NonZeroUsize::get).min(MAX_THREADS) as u64;
    let share = size.div_ceil(threads).next_multiple_of(BLOCK as u64);
    thread::scope(|scope| {
        let spawn = |index: u64| {
            let range = index * share..size.min((index + 1) * share);
            thread::Builder::new().spawn_scoped(scope, move || copy_range(source, target, range, check))
        };
        let workers = (0..threads).map(spawn).collect::<io::Result<Vec<_>>>()?;
        workers
            .into_iter()
            .try_for_each(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn copy_range(source: &File, target: &File, range: Range<u64>, check: super::Check<'_>) -> io::Result<()> {
    let length_at =
        |offset: u64| usize::try_from(range.end.saturating_sub(offset)).unwrap_or(BLOCK).min(BLOCK);
    let mut offset = range.start;
    let (mut new, mut old) = (vec![0; length_at(offset)], vec![0; length_at(offset)]);
    loop {
        check()?;
        let data = next_data(source, offset)?;
        offset = if data == offset { data } else { data.min(next_data(target, offset)?) };
        if offset >= range.end {
            return Ok(());
        }
        let length = source.read_at(&mut new[..length_at(offset)], offset)?;
        if length == 0 {
            return Ok(());
        }
        target.read_exact_at(&mut old[..length], offset)?;
        if new[..length] != old[..length] {
            check_room(target.as_fd())?;
            target.write_all_at(&new[..length], offset)?;
        }
        offset += length as u64;
    }
}

fn next_data(file: &File, offset: u64) -> io::Result<u64> {
    match seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => Ok(u64::MAX),
        result => Ok(result?),
    }
}

pub(crate) fn check_room(file: BorrowedFd<'_>) -> io::Result<()> {
    let disk = fstatvfs(file)?;
    let reserve = (disk.f_blocks * disk.f_frsize / 100 * RESERVE_PERCENT).min(MAX_RESERVE);
    if disk.f_bavail * disk.f_frsize < reserve {
        Err(io::Error::new(
            ErrorKind::StorageFull,
            format!("the disk would have less than {} MiB free", reserve.div_ceil(1 << 20)),
        ))
    } else if disk.f_favail < disk.f_files / 100 * RESERVE_PERCENT {
        Err(io::Error::new(
            ErrorKind::StorageFull,
            format!("less than {RESERVE_PERCENT} % of the disk's inodes would be free"),
        ))
    } else {
        Ok(())
    }
}
