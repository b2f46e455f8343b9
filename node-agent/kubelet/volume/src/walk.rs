//! A walk over a tree that somebody else may be changing. It follows no link and enters no mount, and neither its
//! stack nor its number of descriptors grows with the tree's depth, which is a container's to choose.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags, Stat, fstat, open, openat, openat2};
use rustix::io::Errno;

/// The levels that keep their descriptor. Deeper ones are found again through `..`, as `fts(3)` does.
pub(crate) const OPEN_LEVELS: usize = 32;
/// Mounts on top of each other at one place, at most.
const MAX_STACKED_MOUNTS: usize = 64;
const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// A file of any type that the walk found.
pub(crate) struct Entry<'a> {
    pub(crate) parent: BorrowedFd<'a>,
    pub(crate) name: &'a CStr,
    /// Opened with `O_PATH`: it stays this file, whatever happens to the name.
    pub(crate) fd: BorrowedFd<'a>,
    pub(crate) stat: &'a Stat,
}

/// What a walk does with what it finds.
pub(crate) trait Visitor {
    /// Called for everything below the root; for a directory, before its content.
    fn visit(&mut self, entry: &Entry<'_>) -> io::Result<()>;

    /// Called for a directory below the root just before its content.
    fn enter(&mut self, _name: &CStr) -> io::Result<()> {
        Ok(())
    }

    /// Called for a directory below the root after its content.
    fn leave(&mut self, _parent: BorrowedFd<'_>, _name: &CStr) -> io::Result<()> {
        Ok(())
    }

    /// Called instead of `visit` for a mount point. `true` means it was unmounted and is to be looked at again.
    fn mount_point(&mut self, _parent: BorrowedFd<'_>, _name: &CStr) -> io::Result<bool> {
        Ok(false)
    }
}

/// A directory above the current one.
struct Level {
    fd: Option<OwnedFd>,
    stat: Stat,
    /// The subdirectory that the walk is in.
    entered: CString,
    remaining: Vec<CString>,
}

/// Shows `visitor` everything below `root`. Files that vanish meanwhile are passed over.
pub(crate) fn walk(root: BorrowedFd<'_>, visitor: &mut impl Visitor) -> io::Result<()> {
    let mut current = openat(root, c".", DIRECTORY, Mode::empty())?;
    let mut remaining = scan(current.as_fd(), visitor)?;
    let mut above: Vec<Level> = Vec::new();
    loop {
        if let Some(name) = remaining.pop() {
            let child = match open_child(current.as_fd(), &name, DIRECTORY) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => continue,
                result => result?,
            };
            visitor.enter(&name)?;
            let below = scan(child.as_fd(), visitor)?;
            let stat = fstat(&current)?;
            let fd = (above.len() < OPEN_LEVELS).then_some(current);
            above.push(Level { fd, stat, entered: name, remaining });
            (current, remaining) = (child, below);
        } else if let Some(level) = above.pop() {
            current = match level.fd {
                Some(fd) => fd,
                None => reopen_parent(current.as_fd(), &level.stat)?,
            };
            remaining = level.remaining;
            visitor.leave(current.as_fd(), &level.entered)?;
        } else {
            return Ok(());
        }
    }
}

/// Visits the entries of one directory, and returns the names of those that are directories.
fn scan(parent: BorrowedFd<'_>, visitor: &mut impl Visitor) -> io::Result<Vec<CString>> {
    let mut directories = Vec::new();
    let entries = match Dir::read_from(parent) {
        Err(Errno::NOENT) => return Ok(directories),
        result => result?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let Some(fd) = open_entry(parent, name, visitor)? else { continue };
        let stat = fstat(&fd)?;
        visitor.visit(&Entry { parent, name, fd: fd.as_fd(), stat: &stat })?;
        if is_directory(&stat) {
            directories.push(name.to_owned());
        }
    }
    Ok(directories)
}

/// Opens an entry with `O_PATH`. `None` if it is gone, or is a mount point that `visitor` leaves alone.
pub(crate) fn open_entry(
    parent: BorrowedFd<'_>,
    name: &CStr,
    visitor: &mut impl Visitor,
) -> io::Result<Option<OwnedFd>> {
    for _ in 0..MAX_STACKED_MOUNTS {
        match open_child(parent, name, OFlags::PATH) {
            Ok(fd) => return Ok(Some(fd)),
            Err(Errno::XDEV) if visitor.mount_point(parent, name)? => {}
            Err(Errno::XDEV | Errno::NOENT) => return Ok(None),
            Err(errno) => return Err(errno.into()),
        }
    }
    Err(Errno::BUSY.into())
}

/// Fails with `EXDEV` at any mount point. Comparing device numbers would miss a bind mount of the same file system.
pub(crate) fn open_child(parent: BorrowedFd<'_>, name: &CStr, flags: OFlags) -> Result<OwnedFd, Errno> {
    openat2(parent, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_XDEV)
}

pub(crate) fn reopen_parent(child: BorrowedFd<'_>, expected: &Stat) -> io::Result<OwnedFd> {
    let parent = openat(child, c"..", DIRECTORY, Mode::empty())?;
    let found = fstat(&parent)?;
    if (found.st_dev, found.st_ino) != (expected.st_dev, expected.st_ino) {
        return Err(io::Error::other("a directory in it was moved meanwhile"));
    }
    Ok(parent)
}

/// Opens a directory by a path that only the agent or the node's administrator controls.
pub(crate) fn open_directory(path: &Path) -> Result<OwnedFd, Errno> {
    open(path, DIRECTORY, Mode::empty())
}

/// Opens the directory that holds `path`, and returns it with the last component.
pub(crate) fn open_parent(path: &Path) -> io::Result<(OwnedFd, CString)> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::INVAL)?;
    Ok((open_directory(parent)?, CString::new(name.as_encoded_bytes())?))
}

/// A path to the very file that `fd` refers to, for the calls that take no `O_PATH` descriptor.
pub(crate) fn proc_path(fd: BorrowedFd<'_>) -> PathBuf {
    format!("/proc/self/fd/{}", fd.as_raw_fd()).into()
}

pub(crate) fn is_directory(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::Directory
}
