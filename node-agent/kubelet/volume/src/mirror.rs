//! A private image of a tree that is in use. A file whose content is stored elsewhere already is only a *placeholder*: it has
//! the file's size and metadata, and no blocks. Every other file is a *copy*. Nothing is synced, since no mirror outlives
//! its process.

mod content;

use std::collections::{BTreeMap, HashSet};
use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, Stat, Timespec, Timestamps};
use rustix::io::Errno;

use crate::archive::Metadata;
use crate::changes::{
    self, Baseline, Change, Changed, Entry, PathSet, Subscription, Tree, Watch, Writers, is_file, open_below,
};
use crate::directory;
use crate::remove::{self, Mounts};
use crate::walk::{is_directory, open_directory, proc_path};
pub(crate) use content::check_room;

const TREE: &str = "tree";
/// Has each file with several names, by its device and inode in the source.
const LINKS: &str = "links";

/// Called for each file and each block. Its error ends the work.
pub type Check<'a> = &'a (dyn Fn() -> io::Result<()> + Sync);

/// A mirror of one directory. Dropping it removes its files.
pub struct Mirror {
    source: Tree,
    scratch: Scratch,
    tree: OwnedFd,
    links: OwnedFd,
    subscription: Subscription,
    /// From the last scan of the whole source.
    baseline: Baseline,
    /// What has been replaced or removed since that scan. A directory that is moved away and back has its old stamps again.
    replaced: PathSet,
    /// The inodes, in the mirror, of the copies.
    copies: HashSet<u64>,
    /// The directories with a default ACL. Their metadata is applied last, since new entries would inherit that ACL.
    directories: BTreeMap<PathBuf, Metadata>,
}

struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // Whatever stays is removed by the next mirror at this place.
        remove::tree(&self.0, Mounts::Refuse).ok();
    }
}

impl Mirror {
    /// Replaces `scratch` with a mirror of `source`. The files that have not changed since `stored` become placeholders.
    ///
    /// This and [`Self::update`] fail with [`io::ErrorKind::StorageFull`] before the disk is short of space.
    pub fn create(source: &Path, scratch: &Path, stored: &Baseline, check: Check<'_>) -> io::Result<Self> {
        Self::of(Tree::new(source), scratch, stored, check)
    }

    /// As [`Self::create`], for a tree that may exclude some paths.
    pub fn of(source: Tree, scratch: &Path, stored: &Baseline, check: Check<'_>) -> io::Result<Self> {
        remove::tree(scratch, Mounts::Refuse)
            .and_then(|()| directory::private(scratch))
            .map_err(io::Error::other)?;
        let scratch = Scratch(scratch.to_owned());
        fs::removexattr(&scratch.0, "system.posix_acl_default").ok();
        let create = |name| {
            fs::mkdir(scratch.0.join(name), Mode::RWXU).and_then(|()| open_directory(&scratch.0.join(name)))
        };
        let mut subscription = Watch::shared(source.root())?.subscribe();
        subscription.take(Writers::Running)?;
        let mut mirror = Self {
            source,
            subscription,
            replaced: PathSet::default(),
            tree: create(TREE)?,
            links: create(LINKS)?,
            scratch,
            baseline: Baseline::default(),
            copies: HashSet::new(),
            directories: BTreeMap::new(),
        };
        mirror.scan(Writers::Running, stored, check).map(|()| mirror)
    }

    /// Copies what has changed. If the writers are stopped, the mirror then equals its source. After an error, it is useless.
    pub fn update(&mut self, writers: Writers, check: Check<'_>) -> io::Result<()> {
        match self.subscription.take(writers)? {
            Changed::Everything => self.scan(writers, &Baseline::default(), check),
            Changed::Paths(changes) => {
                changes.iter().try_for_each(|change| self.apply(change, writers, check))
            }
        }
    }

    /// Completes the mirror without reading the source, and returns its root. `visit` gets each entry, and whether it is a
    /// placeholder.
    pub fn finish(&mut self, visit: &mut dyn FnMut(&Entry<'_>, bool)) -> io::Result<PathBuf> {
        remove::tree(&self.scratch.0.join(LINKS), Mounts::Refuse).map_err(io::Error::other)?;
        let root = self.scratch.0.join(TREE);
        changes::scan(&root, Writers::Stopped, &mut |entry| {
            if let Some(metadata) = self.directories.remove(entry.path).filter(|_| is_directory(entry.stat)) {
                metadata.replace(entry.open()?.as_fd(), c".")?;
            }
            visit(entry, entry.is_file() && !self.copies.contains(&entry.stat.st_ino));
            Ok(())
        })?;
        Ok(root)
    }

    fn scan(&mut self, writers: Writers, stored: &Baseline, check: Check<'_>) -> io::Result<()> {
        self.baseline = self.source.clone().scan(writers, &mut |entry| {
            check()?;
            if self.lacks(entry) { self.put(entry, !entry.has_changed(stored), check) } else { Ok(()) }
        })?;
        self.replaced = PathSet::default();
        Ok(())
    }

    fn apply(&mut self, change: &Change, writers: Writers, check: Check<'_>) -> io::Result<()> {
        if change.is_subtree {
            self.replaced.insert(&change.path, true);
        }
        let exists = self.source.clone().visit(change, writers, &mut |entry| {
            check()?;
            // A file that was only opened for writing stays a placeholder.
            if !self.lacks(entry) {
                return Ok(());
            }
            self.replaced.insert(entry.path, !is_directory(entry.stat));
            self.put(entry, false, check)
        })?;
        if exists {
            return Ok(());
        }
        self.replaced.insert(&change.path, true);
        let name = CString::new(change.path.file_name().ok_or(Errno::NOENT)?.as_bytes())?;
        match self.open_parent(&change.path) {
            Err(errno) if changes::is_gone(errno) => Ok(()),
            parent => keeping_time(parent?.as_fd(), |parent| discard(parent, &name)),
        }
    }

    fn lacks(&self, entry: &Entry<'_>) -> bool {
        entry.has_changed(&self.baseline) || self.replaced.covers(entry.path)
    }

    fn open_parent(&self, path: &Path) -> Result<OwnedFd, Errno> {
        open_below(self.tree.as_fd(), path.parent().unwrap_or(path))
    }

    fn put(&mut self, entry: &Entry<'_>, is_stored: bool, check: Check<'_>) -> io::Result<()> {
        content::check_room(self.tree.as_fd())?;
        let parent = self.open_parent(entry.path)?;
        let mut put = |parent: BorrowedFd<'_>| self.put_in(parent, entry, is_stored, check);
        if entry.path.parent().is_some() { keeping_time(parent.as_fd(), put) } else { put(parent.as_fd()) }
    }

    fn put_in(
        &mut self,
        parent: BorrowedFd<'_>,
        entry: &Entry<'_>,
        is_stored: bool,
        check: Check<'_>,
    ) -> io::Result<()> {
        let source = entry.open()?;
        let metadata = Metadata::read(source.as_fd(), entry.stat)?;
        let name = CString::new(entry.path.file_name().map_or(b".".as_slice(), OsStr::as_bytes))?;
        let name = name.as_c_str();

        let exists = match find(parent, name)? {
            Some(old) if !is_reusable(&old, entry.stat) => discard(parent, name).map(|()| false)?,
            old => old.is_some(),
        };
        if is_directory(entry.stat) {
            if !exists {
                fs::mkdirat(parent, name, Mode::RWXU)?;
            } else if let Some(names) = entry.names() {
                discard_others(open_below(self.tree.as_fd(), entry.path)?.as_fd(), &names.collect())?;
            }
            if metadata.has_default_acl() {
                self.directories.insert(entry.path.to_owned(), metadata);
                return Ok(());
            }
            self.directories.remove(entry.path);
            return metadata.replace(parent, name);
        }
        if !entry.is_file() {
            let kind = FileType::from_raw_mode(entry.stat.st_mode);
            if kind == FileType::Symlink {
                fs::symlinkat(fs::readlinkat(&source, c"", Vec::new())?, parent, name)?;
            } else {
                fs::mknodat(parent, name, kind, Mode::empty(), entry.stat.st_rdev)?;
            }
            return metadata.apply(parent, name);
        }

        let has_other_name = entry.stat.st_nlink > 1 && self.link(entry.stat, parent, name)?;
        if is_stored && has_other_name {
            return Ok(());
        }
        let file = open_file(parent, name)?;
        file.set_len(entry.stat.st_size.cast_unsigned())?;
        if is_stored {
            self.copies.remove(&fs::fstat(&file)?.st_ino);
            return metadata.apply(parent, name);
        }
        self.copies.insert(fs::fstat(&file)?.st_ino);
        content::copy(&changes::reopen(source.as_fd())?, &file, check)?;
        remove_attributes(&file)?;
        metadata.apply(parent, name)?;
        advance_modification_time(&file)
    }

    /// Creates a name of a file that has several. Returns whether the mirror had that file already.
    fn link(&self, stat: &Stat, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<bool> {
        let key = CString::new(format!("{}-{}", stat.st_dev, stat.st_ino))?;
        let existed = find(self.links.as_fd(), &key)?.is_some();
        open_file(self.links.as_fd(), &key)?;
        fs::linkat(&self.links, &key, parent, name, AtFlags::empty())?;
        Ok(existed)
    }
}

/// Changes the entries of a directory that already has its source's modification time.
fn keeping_time(
    directory: BorrowedFd<'_>,
    change: impl FnOnce(BorrowedFd<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let before = fs::fstat(directory)?;
    let result = change(directory);
    let last_access = Timespec { tv_sec: 0, tv_nsec: fs::UTIME_OMIT };
    let last_modification =
        Timespec { tv_sec: before.st_mtime, tv_nsec: before.st_mtime_nsec.try_into().unwrap_or(0) };
    fs::futimens(directory, &Timestamps { last_access, last_modification })?;
    result
}

/// Whether the mirror's file can be changed in place.
fn is_reusable(old: &Stat, new: &Stat) -> bool {
    [old, new].into_iter().all(is_directory)
        || [old, new].into_iter().all(|it| is_file(it) && it.st_nlink <= 1)
}

fn find(parent: BorrowedFd<'_>, name: &CStr) -> io::Result<Option<Stat>> {
    match fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(None),
        result => Ok(Some(result?)),
    }
}

/// With `fs.protected_regular`, not even root can use `O_CREAT` on another user's file in a sticky directory.
fn open_file(parent: BorrowedFd<'_>, name: &CStr) -> io::Result<File> {
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match fs::openat(parent, name, flags | OFlags::CREATE | OFlags::EXCL, Mode::RUSR | Mode::WUSR) {
        Err(Errno::EXIST) => Ok(fs::openat(parent, name, flags, Mode::empty())?.into()),
        result => Ok(result?.into()),
    }
}

fn discard(parent: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
    remove::tree(&proc_path(parent).join(OsStr::from_bytes(name.to_bytes())), Mounts::Refuse)
        .map_err(io::Error::other)
}

/// Removes from a directory of the mirror what its source no longer has.
fn discard_others(directory: BorrowedFd<'_>, kept: &HashSet<&CStr>) -> io::Result<()> {
    let found = changes::read_names(directory)?;
    changes::split(&found).filter(|name| !kept.contains(name)).try_for_each(|name| discard(directory, name))
}

/// The host's own attributes, such as SELinux's label, cannot be removed, and stay.
fn remove_attributes(file: &File) -> io::Result<()> {
    let path = proc_path(file.as_fd());
    let mut names = match fs::listxattr_query(&path) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(()),
        length => vec![0_u8; length?],
    };
    fs::listxattr(&path, &mut names[..])?;
    for name in changes::split(&names) {
        fs::fremovexattr(file, name).ok();
    }
    Ok(())
}

/// By the least that the file system stores. A reader that goes by size and time then never takes a copy for the stored file.
/// A file that was copied is therefore restored with that slightly later modification time.
fn advance_modification_time(file: &File) -> io::Result<()> {
    let time = file.metadata()?.modified()?;
    for step in [Duration::from_nanos(1), Duration::from_micros(1), Duration::from_secs(1)] {
        file.set_modified(time.checked_add(step).unwrap_or(time))?;
        if file.metadata()?.modified()? != time {
            break;
        }
    }
    Ok(())
}
