//! Removes trees. A file behind a mount point is never removed: what is mounted in a pod's directory may be a
//! persistent volume or a part of the host.

use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, fstat, unlinkat};
use rustix::io::Errno;

use crate::error::{Context, DiskError};
use crate::mount::unmount;
use crate::walk::{Entry, Visitor, is_directory, open_directory, open_entry, open_parent, proc_path, walk};

/// What becomes of a mount in a tree that is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mounts {
    /// It is ours: unmount it, and remove the mount point.
    Unmount,
    /// It is somebody else's: stop with [`DiskError::MountPoint`].
    Refuse,
}

/// Removes `path` and everything below it. A path that does not exist is no error, and a link is not followed.
pub fn tree(path: &Path, mounts: Mounts) -> Result<(), DiskError> {
    let mut remover = Remover { mounts, refused: None };
    let result = remover.remove(path);
    match remover.refused {
        Some(name) => Err(DiskError::MountPoint { root: path.to_owned(), name }),
        None => result.context("remove", path),
    }
}

/// Removes the sockets and the empty directories below `path`. Files and mounts stay.
pub fn sockets(path: &Path) -> Result<(), DiskError> {
    match open_directory(path) {
        Err(Errno::NOENT) => Ok(()),
        root => walk(root.context("open", path)?.as_fd(), &mut SocketRemover)
            .context("remove the sockets in", path),
    }
}

struct SocketRemover;

impl Visitor for SocketRemover {
    fn visit(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        let is_socket = FileType::from_raw_mode(entry.stat.st_mode) == FileType::Socket;
        if is_socket { unlink(entry.parent, entry.name, AtFlags::empty()) } else { Ok(()) }
    }

    fn leave(&mut self, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
        match unlink(parent, name, AtFlags::REMOVEDIR) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            result => result,
        }
    }
}

struct Remover {
    mounts: Mounts,
    refused: Option<String>,
}

impl Remover {
    fn remove(&mut self, path: &Path) -> io::Result<()> {
        let (parent, name) = match open_parent(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            result => result?,
        };
        let Some(root) = open_entry(parent.as_fd(), &name, self)? else { return Ok(()) };
        if !is_directory(&fstat(&root)?) {
            return unlink(parent.as_fd(), &name, AtFlags::empty());
        }
        walk(root.as_fd(), self)?;
        self.leave(parent.as_fd(), &name)
    }
}

impl Visitor for Remover {
    fn visit(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        if is_directory(entry.stat) { Ok(()) } else { unlink(entry.parent, entry.name, AtFlags::empty()) }
    }

    fn leave(&mut self, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
        unlink(parent, name, AtFlags::REMOVEDIR)
    }

    fn mount_point(&mut self, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<bool> {
        if self.mounts == Mounts::Refuse {
            self.refused = Some(name.to_string_lossy().into_owned());
            return Err(Errno::XDEV.into());
        }
        unmount(&proc_path(parent).join(OsStr::from_bytes(name.to_bytes())))?;
        Ok(true)
    }
}

fn unlink(parent: BorrowedFd<'_>, name: &CStr, flags: AtFlags) -> io::Result<()> {
    match unlinkat(parent, name, flags) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}
