//! A walk that reads no content: how large a tree is, and whether it has changed since another such walk.

use std::ffi::CStr;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use rustix::fs::{Stat, fstat};

use super::format::Size;
use crate::usage::BLOCK;
use crate::walk::{Entry, Visitor, is_directory, open_directory, walk};

#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) size: Size,
    /// Of the change times, which every write advances and no program can set.
    fingerprint: u64,
}

pub(crate) fn run(root: &Path, keep_alive: &mut dyn FnMut() -> io::Result<()>) -> io::Result<Survey> {
    let root = open_directory(root)?;
    let mut surveyor = Surveyor { survey: Survey::default(), keep_alive };
    surveyor.survey.add(&fstat(&root)?);
    walk(root.as_fd(), &mut surveyor)?;
    Ok(surveyor.survey)
}

impl Survey {
    /// Walks the tree again.
    pub(super) fn check_unchanged(
        &self,
        root: &Path,
        keep_alive: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        if run(root, keep_alive)?.fingerprint == self.fingerprint {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "{} has changed in the meantime: stop the program that writes to it",
            root.display()
        )))
    }

    fn add(&mut self, stat: &Stat) {
        let mut hasher = DefaultHasher::new();
        (stat.st_size, stat.st_ctime, stat.st_ctime_nsec).hash(&mut hasher);
        self.fingerprint = self.fingerprint.wrapping_add(hasher.finish());
        let allocated = u64::try_from(stat.st_blocks).unwrap_or(0) * BLOCK;
        if is_directory(stat) {
            self.size.allocated += allocated;
            self.size.inodes += 1;
        } else {
            // Each name counts for its share, which needs no table of hard links. So the size is a lower bound.
            let names = u64::from(u16::try_from(stat.st_nlink).unwrap_or(u16::MAX)).max(1);
            self.size.allocated += allocated / names;
            self.size.content += allocated.min(stat.st_size.cast_unsigned()) / names;
            self.size.inodes += 1 / names;
        }
    }
}

struct Surveyor<'a> {
    survey: Survey,
    keep_alive: &'a mut dyn FnMut() -> io::Result<()>,
}

impl Visitor for Surveyor<'_> {
    fn visit(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        self.survey.add(entry.stat);
        (self.keep_alive)()
    }

    fn mount_point(&mut self, _: BorrowedFd<'_>, name: &CStr) -> io::Result<bool> {
        Err(io::Error::other(format!("{name:?} in the volume is a mount point: unmount it first")))
    }
}
