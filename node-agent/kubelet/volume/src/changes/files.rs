//! Opens and lists the files below a root, without following a link or entering a mount.

use std::ffi::{CStr, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{self, AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

use crate::walk::proc_path;

pub(crate) fn is_file(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
}

/// Opens a directory by a path without links and mounts.
pub(crate) fn open_below(root: BorrowedFd<'_>, path: &Path) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    fs::openat2(root, Path::new(".").join(path), OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty(), resolve)
}

/// The directory that has `path`, and the file's status. The empty path is the root, which stands in for its parent.
pub(super) fn stat_below(root: BorrowedFd<'_>, path: &Path) -> Result<(OwnedFd, Stat), Errno> {
    let parent = open_below(root, path.parent().unwrap_or(path))?;
    let stat = fs::statat(&parent, path.file_name().unwrap_or(OsStr::new(".")), AtFlags::SYMLINK_NOFOLLOW)?;
    Ok((parent, stat))
}

/// As [`stat_below`], with `None` for a file that is gone or is below a mount point.
pub(super) fn find(root: BorrowedFd<'_>, path: &Path) -> Result<Option<Stat>, Errno> {
    match stat_below(root, path) {
        Err(errno) if is_gone(errno) || errno == Errno::XDEV => Ok(None),
        result => Ok(Some(result?.1)),
    }
}

/// Whether a part of the path has been removed, or is no longer a directory.
pub(crate) fn is_gone(errno: Errno) -> bool {
    matches!(errno, Errno::NOENT | Errno::NOTDIR | Errno::LOOP)
}

/// Opens the regular file of an `O_PATH` descriptor for reading.
pub(crate) fn reopen(fd: BorrowedFd<'_>) -> io::Result<File> {
    Ok(fs::open(proc_path(fd), OFlags::NOATIME | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// The names in a directory, each with its NUL, in one allocation.
pub(crate) fn read_names(directory: BorrowedFd<'_>) -> io::Result<Vec<u8>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        if entry.file_name() != c"." && entry.file_name() != c".." {
            names.extend_from_slice(entry.file_name().to_bytes_with_nul());
        }
    }
    Ok(names)
}

pub(crate) fn split(mut names: &[u8]) -> impl Iterator<Item = &CStr> {
    std::iter::from_fn(move || {
        let name = CStr::from_bytes_until_nul(names).ok()?;
        names = &names[name.count_bytes() + 1..];
        Some(name)
    })
}
