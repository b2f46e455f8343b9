//! A look at one name of a tree that may be changing. It follows no link and enters no mount.

use std::ffi::CStr;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{AtFlags, FileType, OFlags, Stat, StatxFlags, readlinkat, statat, statx};
use rustix::io::Errno;

use crate::archive::format::Metadata;
use crate::replica::index::shape;
use crate::walk::{is_directory, open_child};

pub(super) struct Found {
    pub(super) stat: Stat,
    pub(super) shape: u64,
    /// Equal for two names exactly if they lead to one file. A later file may get it again.
    pub(super) identity: Vec<u8>,
}

impl Found {
    /// An empty name is that of `parent` itself.
    pub(super) fn look(parent: BorrowedFd<'_>, name: &CStr) -> io::Result<Option<Self>> {
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH;
        let Some(stat) = unless_gone(statat(parent, name, flags))? else { return Ok(None) };
        let kind = FileType::from_raw_mode(stat.st_mode);
        let target = match kind.is_symlink().then(|| readlinkat(parent, name, Vec::new())).transpose() {
            Err(Errno::INVAL | Errno::NOENT) => return Ok(None),
            target => target?.unwrap_or_default(),
        };
        // ext4 reuses an inode at once, and emptying an old directory costs the target more than making a new one.
        let born = kind.is_dir().then(|| statx(parent, name, flags, StatxFlags::BTIME).ok()).flatten();
        let shape = shape(kind, stat.st_rdev, target.as_bytes());
        let rest = hash((stat.st_dev, shape, born.map(|it| (it.stx_btime.tv_sec, it.stx_btime.tv_nsec))));
        Ok(Some(Self { stat, shape, identity: [stat.st_ino, rest].map(u64::to_be_bytes).concat() }))
    }

    /// Opens it, with `O_PATH` unless it is a directory, and looks again. `None` if the name leads to another file by now.
    pub(super) fn open(&self, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<Option<(OwnedFd, Stat)>> {
        let flags = if is_directory(&self.stat) { OFlags::DIRECTORY } else { OFlags::PATH };
        let Some(fd) = unless_gone(open_child(parent, name, flags))? else { return Ok(None) };
        let again = Self::look(fd.as_fd(), c"")?.filter(|again| again.identity == self.identity);
        Ok(again.map(|again| (fd, again.stat)))
    }
}

pub(super) fn unless_gone<T>(result: Result<T, Errno>) -> io::Result<Option<T>> {
    match result {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        Err(Errno::XDEV) => Err(io::Error::other("it is a mount point: unmount it first")),
        result => Ok(Some(result?)),
    }
}

pub(super) fn stamp(stat: &Stat) -> u64 {
    hash((stat.st_mode, stat.st_size, stat.st_ctime, stat.st_ctime_nsec, stat.st_mtime, stat.st_mtime_nsec))
}

/// Tries again, because an attribute can grow or vanish between two calls.
pub(super) fn metadata(fd: BorrowedFd<'_>, stat: &Stat) -> io::Result<Metadata> {
    (0..8).find_map(|_| Metadata::read(fd, stat).ok()).map_or_else(|| Metadata::read(fd, stat), Ok)
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
