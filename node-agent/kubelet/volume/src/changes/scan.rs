//! Visits the files of a tree, or those that a [`Watch`](super::Watch) has named, and compares them with an earlier scan.
//!
//! A file is unchanged if its path, inode, size and times are the same, unless the earlier scan found it [`Unsettled`]. So
//! whatever was read from an unchanged file between the two scans is still its content.

use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{self, AtFlags, FileType, OFlags, Stat, Timespec, Timestamps};
use rustix::io::Errno;

use super::Writers;
use super::baseline::{Baseline, Collector, Digest, Stamp, stamp};
use super::files::{is_file, is_gone, open_below, read_names, reopen, split, stat_below};
use super::paths::Change;
use super::unsettled::{Unsettled, wait_for_writes};
use crate::walk::{is_directory, open_child, open_directory};

/// Gets each file of a scan. Its error ends the scan.
pub type Visit<'a> = &'a mut dyn FnMut(&Entry<'_>) -> io::Result<()>;

/// A directory to scan.
#[derive(Clone)]
pub struct Tree {
    root: PathBuf,
    is_excluded: Arc<dyn Fn(&Path) -> bool + Send + Sync>,
    temporary: Option<PathBuf>,
}

/// A file of any type.
pub struct Entry<'a> {
    /// Below the root, for which it is empty.
    pub path: &'a Path,
    /// As the scan found it.
    pub stat: &'a Stat,
    parent: BorrowedFd<'a>,
    name: &'a CStr,
    names: Option<&'a [u8]>,
    stamp: Stamp,
}

impl<'a> Entry<'a> {
    fn new(path: &'a Path, stat: &'a Stat, parent: BorrowedFd<'a>, name: &'a CStr) -> Self {
        Self { path, stat, parent, name, names: None, stamp: stamp(path, stat) }
    }

    /// Whether it may differ from what it was at the scan that returned `baseline`.
    #[must_use]
    pub fn has_changed(&self, baseline: &Baseline) -> bool {
        !baseline.contains(&self.stamp)
    }

    /// Whether it is a regular file.
    #[must_use]
    pub fn is_file(&self) -> bool {
        is_file(self.stat)
    }

    /// Advances its change time by setting its access time, for programs that judge by times alone.
    pub fn touch(&self) -> io::Result<()> {
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: fs::UTIME_NOW },
            last_modification: Timespec { tv_sec: 0, tv_nsec: fs::UTIME_OMIT },
        };
        match fs::utimensat(self.parent, self.name, &times, AtFlags::SYMLINK_NOFOLLOW) {
            // Immutable, append-only or read-only: nothing has overwritten it.
            Err(Errno::PERM | Errno::ROFS) => Ok(()),
            result => Ok(result?),
        }
    }

    /// Whether every change after this call will also change its stamp.
    fn settle(&self, unsettled: &Unsettled) -> io::Result<bool> {
        let (file, is_recent) = (|| reopen(self.open()?.as_fd()), unsettled.may_be_in_write(self.stat));
        if unsettled.contains(self.stat) {
            // The kernel has written such an old change back by itself, so the flush costs nothing.
            return Ok(!is_recent && unsettled.is_settled_by_flush(self.stat) && file()?.sync_data().is_ok());
        }
        if is_recent {
            wait_for_writes(&file()?);
        }
        Ok(true)
    }

    /// With `O_PATH`. Fails with `ENOENT` if the name leads to another file by now.
    pub(crate) fn open(&self) -> io::Result<OwnedFd> {
        let fd = open_child(self.parent, self.name, OFlags::PATH)?;
        let identity = |stat: &Stat| (stat.st_ino, FileType::from_raw_mode(stat.st_mode));
        if identity(&fs::fstat(&fd)?) == identity(self.stat) { Ok(fd) } else { Err(Errno::NOENT.into()) }
    }

    /// The entries of a directory that the scan enters. It goes on to visit them unless they are excluded.
    pub(crate) fn names(&self) -> Option<impl Iterator<Item = &CStr>> {
        self.names.map(split)
    }
}

/// Shows `visit` every file, a directory before its content.
pub fn scan(root: &Path, writers: Writers, visit: Visit<'_>) -> io::Result<Baseline> {
    Tree::new(root).scan(writers, visit)
}

impl Tree {
    /// All files below `root`.
    #[must_use]
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), is_excluded: Arc::new(|_| false), temporary: None }
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Leaves out the files and directories for whose [path](Entry::path) this returns true.
    #[must_use]
    pub fn excluding(self, is_excluded: impl Fn(&Path) -> bool + Send + Sync + 'static) -> Self {
        Self { is_excluded: Arc::new(is_excluded), ..self }
    }

    /// Keeps large baselines in unnamed files in that directory, instead of in memory.
    #[must_use]
    pub fn with_temporary_directory(self, directory: Option<&Path>) -> Self {
        Self { temporary: directory.map(Path::to_owned), ..self }
    }

    /// Shows `visit` every file, a directory before its content. If the writers are stopped, the baseline is empty.
    pub fn scan(&self, writers: Writers, visit: Visit<'_>) -> io::Result<Baseline> {
        let unsettled = (writers == Writers::Running).then(|| Unsettled::observe(&self.root)).transpose()?;
        let mut stamps = Collector::new(self.temporary.as_deref());
        let record = &mut |entry: &Entry<'_>| {
            let is_settled = unsettled.as_ref().map_or(Ok(false), |unsettled| entry.settle(unsettled))?;
            visit(entry)?;
            if is_settled { stamps.push(entry.stamp) } else { Ok(()) }
        };
        Scan { tree: self, writers, visit: record }
            .subtree(open_directory(&self.root)?.as_fd(), Path::new(""))?;
        stamps.finish()
    }

    /// The baseline that has this `digest`, if the tree still has exactly its files, all unchanged. It reads no `/proc`,
    /// because those files were settled.
    pub fn confirm(&self, digest: Digest, visit: Visit<'_>) -> io::Result<Option<Baseline>> {
        let mut stamps = Collector::new(self.temporary.as_deref());
        let visit = &mut |entry: &Entry<'_>| visit(entry).and_then(|()| stamps.push(entry.stamp));
        let mut scan = Scan { tree: self, writers: Writers::Running, visit };
        scan.subtree(open_directory(&self.root)?.as_fd(), Path::new(""))?;
        Ok(Some(stamps.finish()?).filter(|baseline| baseline.digest() == digest))
    }

    /// Shows `visit` the files that `change` names. Returns false if its path leads to nothing.
    pub fn visit(&self, change: &Change, writers: Writers, visit: Visit<'_>) -> io::Result<bool> {
        let path = change.path.as_path();
        if path.ancestors().any(|it| it.parent().is_some() && (self.is_excluded)(it)) {
            return Ok(true);
        }
        let (root, mut scan) = (open_directory(&self.root)?, Scan { tree: self, writers, visit });
        let (parent, stat) = match stat_below(root.as_fd(), path) {
            Err(errno) if is_gone(errno) => return Ok(false),
            Err(errno) => return scan.skip(path, errno.into()).map(|()| true),
            Ok(found) => found,
        };
        if change.is_subtree && is_directory(&stat) {
            return scan.subtree(root.as_fd(), path).map(|()| true);
        }
        let name = CString::new(path.file_name().map_or(b".".as_slice(), OsStr::as_bytes))?;
        scan.show(&Entry::new(path, &stat, parent.as_fd(), &name)).map(|()| true)
    }
}

struct Scan<'a> {
    tree: &'a Tree,
    writers: Writers,
    visit: Visit<'a>,
}

impl Scan<'_> {
    fn subtree(&mut self, root: BorrowedFd<'_>, top: &Path) -> io::Result<()> {
        let mut pending = vec![top.to_owned()];
        while let Some(path) = pending.pop() {
            match self.list(root, &path) {
                Ok((directory, names)) => self.files(directory.as_fd(), path, &names, &mut pending)?,
                Err(error) => self.skip(&path, error)?,
            }
        }
        Ok(())
    }

    fn list(&mut self, root: BorrowedFd<'_>, path: &Path) -> io::Result<(OwnedFd, Vec<u8>)> {
        let directory = open_below(root, path)?;
        // Before the names, so that the next scan notices any that they lack.
        let stat = fs::fstat(&directory)?;
        let names = read_names(directory.as_fd())?;
        (self.visit)(&Entry { names: Some(&names), ..Entry::new(path, &stat, directory.as_fd(), c".") })?;
        Ok((directory, names))
    }

    fn files(
        &mut self,
        parent: BorrowedFd<'_>,
        mut path: PathBuf,
        names: &[u8],
        directories: &mut Vec<PathBuf>,
    ) -> io::Result<()> {
        for name in split(names) {
            path.push(OsStr::from_bytes(name.to_bytes()));
            match fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
                _ if (self.tree.is_excluded)(&path) => {}
                Ok(stat) if is_directory(&stat) => directories.push(path.clone()),
                Ok(stat) => self.show(&Entry::new(&path, &stat, parent, name))?,
                Err(errno) => self.skip(&path, errno.into())?,
            }
            path.pop();
        }
        Ok(())
    }

    fn show(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        (self.visit)(entry).or_else(|error| self.skip(entry.path, error))
    }

    /// Passes over a file that a writer has removed or replaced, or whose attributes it has changed, while it was read.
    fn skip(&self, path: &Path, error: io::Error) -> io::Result<()> {
        match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NODATA | Errno::RANGE)
                if self.writers == Writers::Running =>
            {
                Ok(())
            }
            Some(Errno::XDEV) => {
                Err(io::Error::other(format!("{path:?} in it is a mount point: unmount it")))
            }
            Some(_) | None => {
                Err(io::Error::new(error.kind(), format!("at {:?}: {error}", Path::new(".").join(path))))
            }
        }
    }
}
