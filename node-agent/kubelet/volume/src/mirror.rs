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

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use crate::archive::Metadata;
use crate::changes::{self, Baseline, Entry, Writers, is_file, open_below};
use crate::directory;
use crate::remove::{self, Mounts};
use crate::walk::{is_directory, open_directory, proc_path};

const TREE: &str = "tree";
/// Has each file with several names, by its device and inode in the source.
const LINKS: &str = "links";

/// Called for each file and each block. Its error ends the work.
pub type Check<'a> = &'a (dyn Fn() -> io::Result<()> + Sync);

/// A mirror of one directory. Dropping it removes its files.
pub struct Mirror {
    source: PathBuf,
    scratch: Scratch,
    tree: OwnedFd,
    links: OwnedFd,
    baseline: Baseline,
    /// The inodes, in the mirror, of the copies.
    copies: HashSet<u64>,
    /// Applied last: new entries would change a directory's time, and inherit its default ACL.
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
        remove::tree(scratch, Mounts::Refuse)
            .and_then(|()| directory::private(scratch))
            .map_err(io::Error::other)?;
        let scratch = Scratch(scratch.to_owned());
        fs::removexattr(&scratch.0, "system.posix_acl_default").ok();
        let create = |name| {
            fs::mkdir(scratch.0.join(name), Mode::RWXU).and_then(|()| open_directory(&scratch.0.join(name)))
        };
        let mut mirror = Self {
            source: source.to_owned(),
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
        self.scan(writers, &Baseline::default(), check)
    }

    /// Completes the mirror without reading the source, and returns its root. `visit` gets each entry, and whether it is a
    /// placeholder.
    pub fn finish(&mut self, visit: &mut dyn FnMut(&Entry<'_>, bool)) -> io::Result<PathBuf> {
        remove::tree(&self.scratch.0.join(LINKS), Mounts::Refuse).map_err(io::Error::other)?;
        let root = self.scratch.0.join(TREE);
        changes::scan(&root, Writers::Stopped, &mut |entry| {
            if is_directory(entry.stat) {
                self.directories
                    .remove(entry.path)
                    .ok_or(Errno::NOENT)?
                    .apply(entry.open()?.as_fd(), c".")?;
            }
            visit(entry, entry.is_file() && !self.copies.contains(&entry.stat.st_ino));
            Ok(())
        })?;
        Ok(root)
    }

    fn scan(&mut self, writers: Writers, stored: &Baseline, check: Check<'_>) -> io::Result<()> {
        self.baseline = changes::scan(&self.source.clone(), writers, &mut |entry| {
            check()?;
            if entry.has_changed(&self.baseline) {
                self.put(entry, !entry.has_changed(stored), check)
            } else {
                Ok(())
            }
        })?;
        Ok(())
    }

    fn put(&mut self, entry: &Entry<'_>, is_stored: bool, check: Check<'_>) -> io::Result<()> {
        content::check_room(self.tree.as_fd())?;
        let source = entry.open()?;
        let metadata = Metadata::read(source.as_fd(), entry.stat)?;
        let parent = open_below(self.tree.as_fd(), entry.path.parent().unwrap_or(entry.path))?;
        let name = CString::new(entry.path.file_name().map_or(b".".as_slice(), OsStr::as_bytes))?;
        let (parent, name) = (parent.as_fd(), name.as_c_str());

        let exists = match find(parent, name)? {
            Some(old) if !is_reusable(&old, entry.stat) => discard(parent, name).map(|()| false)?,
            old => old.is_some(),
        };
        if is_directory(entry.stat) {
            if exists {
                discard_others(open_below(self.tree.as_fd(), entry.path)?.as_fd(), entry)?;
            } else {
                fs::mkdirat(parent, name, Mode::RWXU)?;
            }
            self.directories.insert(entry.path.to_owned(), metadata);
            return Ok(());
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

fn open_file(parent: BorrowedFd<'_>, name: &CStr) -> io::Result<File> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(fs::openat(parent, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}

fn discard(parent: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
    remove::tree(&proc_path(parent).join(OsStr::from_bytes(name.to_bytes())), Mounts::Refuse)
        .map_err(io::Error::other)
}

/// Removes from a directory of the mirror what its source no longer has.
fn discard_others(directory: BorrowedFd<'_>, source: &Entry<'_>) -> io::Result<()> {
    let (kept, found): (HashSet<&CStr>, _) = (source.names().collect(), changes::read_names(directory)?);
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
