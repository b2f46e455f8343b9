//! Walks a tree in the order of names beside an earlier index of it, and gives the new index and the changes. The tree may
//! change meanwhile: the index then describes what was read. No link is followed, and no mount entered.

mod content;

use std::collections::HashMap;
use std::ffi::{CStr, OsStr};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use prost::Message;
use rustix::fs::{AtFlags, FileType, OFlags, Stat, fstat, statat};
use rustix::io::Errno;

use super::blocks::Chunk;
use super::names::Names;
use super::record::{Digests, Entry, Input, Output, Record};
use crate::archive::format::Metadata;
use crate::archive::survey::Survey;
use crate::walk::{OPEN_LEVELS, is_directory, open_child, open_directory, reopen_parent};

/// What a walk is for.
pub(super) trait Observer<'a> {
    /// Takes the next record of the new index.
    fn index(&mut self, record: &Record) -> io::Result<()>;

    /// Where the changes go.
    fn changes(&mut self) -> Option<&mut Output<'a>>;

    /// Called often, with the content that was read or found unchanged since.
    fn advance(&mut self, bytes: u64) -> io::Result<()>;

    /// Whether any later write to this file will change its times.
    fn is_settled(&self, stat: &Stat) -> bool;
}

/// `old` is an index after its first record. Without `chunk`, no content is read.
pub(super) fn run<'a>(
    root: &Path,
    old: Option<Input<'static>>,
    chunk: Option<&mut Chunk>,
    observer: &mut dyn Observer<'a>,
) -> io::Result<(Digests, Survey)> {
    let mut diff = Diff {
        observer,
        chunk,
        old,
        levels: Vec::new(),
        unsent: Vec::new(),
        path: PathBuf::new(),
        linked: HashMap::new(),
        entries: Context::new(&SHA256),
        content: Context::new(&SHA256),
        survey: Survey::default(),
    };
    diff.tree(root)
        .map_err(|error| io::Error::other(format!("failed to read {:?}: {error}", root.join(&diff.path))))?;
    let [entries, content] = [diff.entries, diff.content].map(|hash| hash.finish().as_ref().to_vec());
    Ok((Digests { entries, content }, diff.survey))
}

struct Diff<'d, 'a> {
    observer: &'d mut dyn Observer<'a>,
    chunk: Option<&'d mut Chunk>,
    old: Option<Input<'static>>,
    /// The current directory, last, and those above it.
    levels: Vec<Level>,
    /// The end of the current path in which no change has been found yet.
    unsent: Vec<Entry>,
    /// Of the current file, below the root.
    path: PathBuf,
    /// By device and inode.
    linked: HashMap<(u64, u64), Linked>,
    entries: Context,
    content: Context,
    survey: Survey,
}

struct Level {
    /// While the walk is below it, unless it is very deep.
    fd: Option<OwnedFd>,
    stat: Stat,
    names: Names,
    /// Whether the old index lacks it.
    is_new: bool,
}

/// A file of which the walk has not seen all names.
struct Linked {
    path: Vec<u8>,
    names_left: usize,
    is_new: bool,
}

impl Diff<'_, '_> {
    fn tree(&mut self, root: &Path) -> io::Result<()> {
        let mut current = open_directory(root)?;
        let stat = fstat(&current)?;
        self.survey.add(&stat);
        self.begin(Entry { metadata: metadata(current.as_fd(), &stat)?, ..Entry::default() }, true)?;
        self.enter(current.as_fd(), stat, false)?;
        while let Some(depth) = self.levels.len().checked_sub(1) {
            let name = self.levels[depth].names.next();
            self.remove_before(name.as_deref())?;
            if let Some(name) = name {
                self.path.push(OsStr::from_bytes(name.to_bytes()));
                if let Some(directory) = self.child(current.as_fd(), &name)? {
                    let parent = std::mem::replace(&mut current, directory);
                    self.levels[depth].fd = (depth < OPEN_LEVELS).then_some(parent);
                    continue;
                }
            } else if let Some(parent) = self.leave()? {
                current =
                    parent.fd.take().map_or_else(|| reopen_parent(current.as_fd(), &parent.stat), Ok)?;
            }
            self.path.pop();
            self.observer.advance(0)?;
        }
        Ok(())
    }

    /// Returns a directory that it has entered.
    fn child(&mut self, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<Option<OwnedFd>> {
        let old = self.old().map_or(Ok(None), |old| old.entry_if(|it| it == name.to_bytes()))?;
        let Some((fd, stat)) = open(parent, name, old.as_ref().and_then(|old| old.stamp))? else {
            return old.map_or(Ok(()), |old| self.remove(old)).map(|()| None);
        };
        self.survey.add(&stat);
        let mut entry = Entry { name: name.to_bytes().to_vec(), ..Entry::default() };
        let is_linked = !is_directory(&stat) && stat.st_nlink > 1;
        let first = is_linked.then(|| self.linked.remove(&(stat.st_dev, stat.st_ino))).flatten();
        if let Some(first) = &first {
            entry.link.clone_from(&first.path);
        } else if let Some(fd) = &fd {
            entry.metadata = metadata(fd.as_fd(), &stat)?;
            entry.stamp = (!is_directory(&stat) && self.observer.is_settled(&stat)).then(|| stamp(&stat));
        } else if let Some(old) = &old {
            entry.clone_from(old);
        }
        let (kind, size) = (entry.metadata.kind(), entry.metadata.size);
        let is_same = old.as_ref().is_some_and(|old| is_same(old, &entry))
            && first.as_ref().is_none_or(|it| !it.is_new);
        let is_updatable = matches!(kind, FileType::RegularFile | FileType::Directory)
            && old.as_ref().is_some_and(|old| old.metadata.kind() == kind);
        let is_new = !is_same && !is_updatable;
        old.filter(|_| is_new).map_or(Ok(()), |old| self.remove(old))?;
        self.begin(Entry { is_new, ..entry }, !is_same)?;
        if is_linked {
            self.count_name(&stat, first, is_new);
        }
        match fd {
            Some(fd) if kind == FileType::Directory => {
                return self.enter(fd.as_fd(), stat, is_new).map(|()| Some(fd));
            }
            Some(fd) if kind == FileType::RegularFile => self.compare_content(fd.as_fd(), size)?,
            Some(_) | None => self.keep_content(size)?,
        }
        self.unsent.pop();
        Ok(None)
    }

    fn count_name(&mut self, stat: &Stat, first: Option<Linked>, is_new: bool) {
        let mut file = first.unwrap_or_else(|| Linked {
            path: self.path.as_os_str().as_bytes().to_vec(),
            names_left: usize::try_from(stat.st_nlink).unwrap_or(usize::MAX),
            is_new,
        });
        file.names_left -= 1;
        if file.names_left > 0 {
            self.linked.insert((stat.st_dev, stat.st_ino), file);
        }
    }

    fn begin(&mut self, entry: Entry, is_changed: bool) -> io::Result<()> {
        let (name, link, metadata) = (entry.name.clone(), entry.link.clone(), entry.metadata.comparable());
        let comparable = Entry { name, link, metadata, ..Entry::default() }.encode_length_delimited_to_vec();
        self.entries.update(&comparable);
        self.content.update(&[0]);
        self.unsent.push(Entry { stamp: None, ..entry.clone() });
        self.observer.index(&Record::Entry(entry))?;
        if is_changed { self.send(None) } else { Ok(()) }
    }

    fn enter(&mut self, directory: BorrowedFd<'_>, stat: Stat, is_new: bool) -> io::Result<()> {
        let names = Names::read(directory, || self.observer.advance(0))?;
        self.levels.push(Level { fd: None, stat, names, is_new });
        Ok(())
    }

    /// Returns the directory above.
    fn leave(&mut self) -> io::Result<Option<&mut Level>> {
        self.old().map(Input::take).transpose()?;
        self.entries.update(&[0]);
        self.observer.index(&Record::Close(()))?;
        if self.unsent.pop().is_none() {
            self.send(Some(Record::Close(())))?;
        }
        self.levels.pop();
        Ok(self.levels.last_mut())
    }

    /// Removes the old entries before a name, or all that the directory has left.
    fn remove_before(&mut self, name: Option<&CStr>) -> io::Result<()> {
        let is_before = |old: &[u8]| name.is_none_or(|name| old < name.to_bytes());
        while let Some(old) = self.old().map_or(Ok(None), |old| old.entry_if(is_before))? {
            self.remove(old)?;
        }
        Ok(())
    }

    fn remove(&mut self, entry: Entry) -> io::Result<()> {
        if let Some(old) = self.old().filter(|_| entry.is_directory()) {
            old.rest_of_directory(|_| Ok(()))?;
        }
        while self.old_hashes()?.is_some() {}
        self.send(Some(Record::Remove(entry.name)))
    }

    /// Sends the way to the current file, and then a change of it.
    fn send(&mut self, change: Option<Record>) -> io::Result<()> {
        let mut records = self.unsent.drain(..).map(Record::Entry).chain(change);
        self.observer.changes().map_or(Ok(()), |out| records.try_for_each(|record| out.put(&record)))
    }

    /// The old index, if it is in the current directory.
    fn old(&mut self) -> Option<&mut Input<'static>> {
        self.old.as_mut().filter(|_| self.levels.last().is_some_and(|level| !level.is_new))
    }
}

/// `None` for a file that is gone. One that still has the stamp `known` is not opened.
fn open(
    parent: BorrowedFd<'_>,
    name: &CStr,
    known: Option<u64>,
) -> io::Result<Option<(Option<OwnedFd>, Stat)>> {
    let found = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).and_then(|before| {
        if known.is_some_and(|known| known == stamp(&before)) {
            return Ok(Some((None, before)));
        }
        let fd =
            open_child(parent, name, if is_directory(&before) { OFlags::DIRECTORY } else { OFlags::PATH })?;
        let stat = fstat(&fd)?;
        Ok((is_directory(&stat) == is_directory(&before)).then_some((Some(fd), stat)))
    });
    match found {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        Err(Errno::XDEV) => Err(io::Error::other("it is a mount point: unmount it first")),
        found => Ok(found?),
    }
}

fn stamp(stat: &Stat) -> u64 {
    let mut hasher = DefaultHasher::new();
    (stat.st_dev, stat.st_ino, stat.st_mode, stat.st_size).hash(&mut hasher);
    (stat.st_ctime, stat.st_ctime_nsec, stat.st_mtime, stat.st_mtime_nsec).hash(&mut hasher);
    hasher.finish()
}

/// Tries again, because an attribute can grow or vanish between two calls.
fn metadata(fd: BorrowedFd<'_>, stat: &Stat) -> io::Result<Metadata> {
    (0..8).find_map(|_| Metadata::read(fd, stat).ok()).map_or_else(|| Metadata::read(fd, stat), Ok)
}

/// Reading a file is no change of it.
fn is_same(old: &Entry, new: &Entry) -> bool {
    let key = |entry: &Entry| (entry.metadata.comparable(), entry.metadata.mtime_nsec);
    old.link == new.link && key(old) == key(new)
}
