//! Finds the files of a tree that have changed since an earlier scan, while others write to it. It follows no link and
//! enters no mount.
//!
//! A file is unchanged if its path, inode, size and times are the same, unless the earlier scan found it [`Unsettled`]. So
//! whatever was read from an unchanged file between the two scans is still its content.

mod baseline;
mod unsettled;

use std::ffi::{CStr, OsStr};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use rustix::fs::{self, AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, Timespec, Timestamps};
use rustix::io::Errno;

use crate::walk::{is_directory, open_child, open_directory, proc_path};
pub use baseline::Baseline;
use baseline::{Collector, Stamp};
pub use unsettled::{CLOCK_TICK, Unsettled, wait_for_tick, wait_for_writes};

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A directory to scan.
#[derive(Clone)]
pub struct Tree {
    root: PathBuf,
    is_excluded: Arc<dyn Fn(&Path) -> bool + Send + Sync>,
    temporary: Option<PathBuf>,
}

/// Whether the tree may change during a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// A file that vanishes is left to the next scan.
    Running,
    /// A file that vanishes is an error. It is the last scan, and returns an empty baseline.
    Stopped,
}

/// A file of any type.
pub struct Entry<'a> {
    /// Below the root, for which it is empty.
    pub path: &'a Path,
    /// As the scan found it.
    pub stat: &'a Stat,
    parent: BorrowedFd<'a>,
    name: &'a CStr,
    names: &'a [u8],
    stamp: Stamp,
}

impl Entry<'_> {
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

    /// With `O_PATH`. Fails with `ENOENT` if the name leads to another file by now.
    pub(crate) fn open(&self) -> io::Result<OwnedFd> {
        let fd = open_child(self.parent, self.name, OFlags::PATH)?;
        let identity = |stat: &Stat| (stat.st_ino, FileType::from_raw_mode(stat.st_mode));
        if identity(&fs::fstat(&fd)?) == identity(self.stat) { Ok(fd) } else { Err(Errno::NOENT.into()) }
    }

    /// The entries of a directory, which are those that the scan goes on to visit unless they are excluded.
    pub(crate) fn names(&self) -> impl Iterator<Item = &CStr> {
        split(self.names)
    }
}

/// Shows `visit` every file, a directory before its content.
pub fn scan(
    root: &Path,
    writers: Writers,
    visit: &mut dyn FnMut(&Entry<'_>) -> io::Result<()>,
) -> io::Result<Baseline> {
    Tree::new(root).scan(writers, visit)
}

impl Tree {
    /// All files below `root`.
    #[must_use]
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), is_excluded: Arc::new(|_| false), temporary: None }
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

    /// Shows `visit` every file, a directory before its content.
    pub fn scan(
        &self,
        writers: Writers,
        visit: &mut dyn FnMut(&Entry<'_>) -> io::Result<()>,
    ) -> io::Result<Baseline> {
        let unsettled = (writers == Writers::Running).then(|| Unsettled::observe(&self.root)).transpose()?;
        let stamps = Collector::new(self.temporary.as_deref());
        let mut scan = Scan { tree: self, unsettled, visit, pending: vec![PathBuf::new()], stamps };
        let root = open_directory(&self.root)?;
        while let Some(path) = scan.pending.pop() {
            match scan.list(root.as_fd(), &path) {
                Ok((directory, names)) => scan.files(directory.as_fd(), path, &names)?,
                Err(error) => scan.skip(&path, error)?,
            }
        }
        scan.stamps.finish()
    }
}

struct Scan<'a> {
    tree: &'a Tree,
    /// `None` if the writers are stopped.
    unsettled: Option<Unsettled>,
    visit: &'a mut dyn FnMut(&Entry<'_>) -> io::Result<()>,
    pending: Vec<PathBuf>,
    stamps: Collector<'a>,
}

impl Scan<'_> {
    fn list(&mut self, root: BorrowedFd<'_>, path: &Path) -> io::Result<(OwnedFd, Vec<u8>)> {
        let directory = open_below(root, path)?;
        // Before the names, so that the next scan notices any that they lack.
        let stat = fs::fstat(&directory)?;
        let names = read_names(directory.as_fd())?;
        self.add(Entry {
            path,
            stat: &stat,
            parent: directory.as_fd(),
            name: c".",
            names: &names,
            stamp: stamp(path, &stat),
        })?;
        Ok((directory, names))
    }

    fn files(&mut self, parent: BorrowedFd<'_>, mut path: PathBuf, names: &[u8]) -> io::Result<()> {
        for name in split(names) {
            path.push(OsStr::from_bytes(name.to_bytes()));
            match fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
                _ if (self.tree.is_excluded)(&path) => {}
                Ok(stat) if is_directory(&stat) => self.pending.push(path.clone()),
                Ok(stat) => {
                    let entry = Entry {
                        path: &path,
                        stat: &stat,
                        parent,
                        name,
                        names: &[],
                        stamp: stamp(&path, &stat),
                    };
                    self.add(entry).or_else(|error| self.skip(&path, error))?;
                }
                Err(errno) => self.skip(&path, errno.into())?,
            }
            path.pop();
        }
        Ok(())
    }

    fn add(&mut self, entry: Entry<'_>) -> io::Result<()> {
        let settled = self.unsettled.as_ref().filter(|unsettled| !unsettled.contains(entry.stat));
        if settled.is_some_and(|unsettled| unsettled.may_be_in_write(entry.stat)) {
            wait_for_writes(&reopen(entry.open()?.as_fd())?);
        }
        (self.visit)(&entry)?;
        if settled.is_some() { self.stamps.push(entry.stamp) } else { Ok(()) }
    }

    /// Passes over a file that a writer has removed or replaced, or whose attributes it has changed, while it was read.
    fn skip(&self, path: &Path, error: io::Error) -> io::Result<()> {
        match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NODATA | Errno::RANGE)
                if self.unsettled.is_some() =>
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

fn stamp(path: &Path, stat: &Stat) -> Stamp {
    let times = (stat.st_ctime, stat.st_ctime_nsec, stat.st_mtime, stat.st_mtime_nsec);
    HASHER.hash_one((path.as_os_str(), stat.st_ino, stat.st_size, times)).to_be_bytes()
}

pub(crate) fn is_file(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
}

/// Opens a directory by a path without links and mounts.
pub(crate) fn open_below(root: BorrowedFd<'_>, path: &Path) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    fs::openat2(root, Path::new(".").join(path), OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty(), resolve)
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
