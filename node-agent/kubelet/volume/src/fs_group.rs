//! A pod's `fsGroup`: gives the files of a volume to a group. Permissions are only ever added.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Gid, Mode, Stat, chmod, chownat, fstat};

use crate::error::{Context, DiskError};
use crate::walk::{Entry, Visitor, is_directory, open_directory, proc_path, walk};

/// Set-group-ID, so that new files get the group too, and search permission.
const DIRECTORY_BITS: u32 = 0o2110;

/// The group of a volume's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FsGroup {
    /// The group's ID.
    pub gid: u32,
    /// Whether the group gets to read only.
    pub read_only: bool,
}

/// `fsGroupChangePolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangePolicy {
    /// Look at every file.
    Always,
    /// Leave the volume alone if its root has the group and the permissions.
    OnRootMismatch,
}

impl FsGroup {
    /// `mode` with the bits that a file gains.
    pub fn file_mode(self, mode: u32) -> u32 {
        mode | if self.read_only { 0o440 } else { 0o660 }
    }

    /// `mode` with the bits that a directory gains.
    pub fn directory_mode(self, mode: u32) -> u32 {
        self.file_mode(mode) | DIRECTORY_BITS
    }

    /// Gives the directory `path` and everything in it to the group. Links are not followed, mounts not entered.
    pub fn apply(self, path: &Path, policy: ChangePolicy) -> Result<(), DiskError> {
        self.apply_until(path, policy, &|| false)
    }

    /// The same, but it fails at the first file for which `is_cancelled` is true.
    pub fn apply_until(
        self,
        path: &Path,
        policy: ChangePolicy,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(), DiskError> {
        let root = open_directory(path).context("open", path)?;
        let apply = || {
            let stat = fstat(&root)?;
            if policy == ChangePolicy::OnRootMismatch && self.owns(&stat) {
                return Ok(());
            }
            // The root comes last, so that `OnRootMismatch` does not take an interrupted walk for a finished one.
            walk(root.as_fd(), &mut Cancellable { group: self, is_cancelled })?;
            self.change(root.as_fd(), &stat)
        };
        apply().context("apply fsGroup to", path)
    }

    fn mode_of(self, stat: &Stat) -> u32 {
        if is_directory(stat) { self.directory_mode(stat.st_mode) } else { self.file_mode(stat.st_mode) }
    }

    fn owns(self, stat: &Stat) -> bool {
        stat.st_gid == self.gid && stat.st_mode == self.mode_of(stat)
    }

    fn change(self, fd: BorrowedFd<'_>, stat: &Stat) -> io::Result<()> {
        if self.owns(stat) {
            return Ok(());
        }
        let group = Some(Gid::from_raw_unchecked(self.gid));
        chownat(fd, c"", None, group, AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW)?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::Symlink {
            chmod(proc_path(fd), Mode::from_raw_mode(self.mode_of(stat)))?;
        }
        Ok(())
    }
}

impl Visitor for FsGroup {
    fn visit(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        self.change(entry.fd, entry.stat)
    }
}

struct Cancellable<'a> {
    group: FsGroup,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl Visitor for Cancellable<'_> {
    fn visit(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        if (self.is_cancelled)() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        self.group.visit(entry)
    }
}
