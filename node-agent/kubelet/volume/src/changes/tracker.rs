//! Turns the events of one tree into changed paths. After any error it has lost track, and must be dropped.
//!
//! An event about a name says only that the name must be looked at again: what is known about it is forgotten, and
//! whatever is there by then is added. So the order in which a writer's renames and this module's reads interleave
//! does not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::inotify::ReadFlags;
use rustix::fs::{self, AtFlags, Dir, FileType, Stat};
use rustix::io::Errno;

use super::Writers;
use super::files::{find, is_file, is_gone, open_below};
use super::inotify::Inotify;
use super::links::Links;
use super::open_files::{OpenFiles, Stamps};
use super::paths::{Changed, Pending, remove_subtree};
use super::processes::{Moment, Processes};
use super::unsettled::{file_system, has_changed_since};
use crate::walk::{is_directory, open_directory};

/// NFS, SMB, SMB2, CIFS, Ceph, FUSE and 9P, whose files can change without this kernel.
const REMOTE: [u32; 7] = [0x6969, 0x517b, 0xfe53_4d42, 0xff53_4d42, 0x00c3_6400, 0x6573_5546, 0x0102_1997];
/// A walk reads the events after so many names, so that the queue does not overflow.
const NAMES_PER_READ: usize = 256;
const MAX_FRESH: usize = 64 << 10;
/// A tree of this size is searched in a few milliseconds, and so without delay.
const SMALL_TREE: u32 = 1000;
/// For each file of a larger one. A search then takes about 0.5 % of a core.
const SEARCH_DELAY: Duration = Duration::from_millis(1);
const MAX_SEARCH_DELAY: Duration = Duration::from_secs(3600);

pub(super) struct Tracker {
    root: PathBuf,
    /// The root's device and inode. No descriptor is kept, since it would keep the disk from being unmounted.
    identity: (u64, u64),
    file_system: u32,
    inotify: Inotify,
    open: OpenFiles,
    links: Links,
    changed: Pending,
    /// The names to look at again, each with whether it has been given to a file.
    fresh: BTreeMap<PathBuf, bool>,
    /// The new names that are being looked at.
    examined: BTreeSet<PathBuf>,
    /// All events from before this moment have been read.
    read: Moment,
    /// The same, at the last take.
    taken: Moment,
    /// Since this moment, a file may have been changed through a hard link that was gone before it could be looked at.
    doubt: Option<Moment>,
    /// Roughly.
    files: u32,
}

/// What a walk does besides watching directories.
#[derive(Clone, Copy)]
enum Walk<'a> {
    DirectoriesOnly,
    /// The files are new in the tree, or have a new path.
    New,
    /// Looks for the files that have changed since that moment, or that these processes can write to.
    Search(Moment, Option<&'a Processes>),
}

impl Tracker {
    /// Follows the changes that are made after it returns.
    pub(super) fn start(root: &Path) -> io::Result<Self> {
        let (directory, file_system, now) = (open_directory(root)?, file_system(root)?, Moment::now());
        if REMOTE.contains(&file_system) {
            return Err(Errno::REMOTE.into());
        }
        let mut this = Self {
            root: root.to_owned(),
            identity: identity(&fs::fstat(&directory)?),
            file_system,
            inotify: Inotify::new()?,
            open: OpenFiles::default(),
            links: Links::default(),
            changed: Pending::EVERYTHING,
            fresh: BTreeMap::new(),
            examined: BTreeSet::new(),
            read: now,
            taken: now,
            doubt: None,
            files: 0,
        };
        // A file that is opened after its directory is watched has an event, and any other is in `/proc` by then.
        this.walk(directory.as_fd(), Path::new(""), Walk::DirectoriesOnly)?;
        this.search(directory.as_fd(), now, Some(&*Processes::observe()?))?;
        Ok(this)
    }

    /// Becomes readable when there is something to [drain](Self::drain).
    pub(super) fn descriptor(&self) -> Arc<OwnedFd> {
        self.inotify.fd.clone()
    }

    pub(super) fn mapped(&self) -> Stamps {
        self.open.mapped()
    }

    /// Handles the queued events. Returns whether later ones have left more to do.
    pub(super) fn drain(&mut self) -> io::Result<bool> {
        self.read_events()?;
        if self.fresh.is_empty() && !self.open.is_full() {
            return Ok(false);
        }
        let (root, fresh) = (self.open_root()?, std::mem::take(&mut self.fresh));
        self.examined = fresh.iter().filter(|(_, is_new)| **is_new).map(|(path, _)| path.clone()).collect();
        for (index, path) in fresh.into_keys().enumerate() {
            match find(root.as_fd(), &path)? {
                Some(stat) if is_directory(&stat) => {
                    self.changed.insert(&path, true);
                    self.walk(root.as_fd(), &path, Walk::New)?;
                }
                Some(stat) => self.add_file(path, &stat, Walk::New),
                None => {}
            }
            if index % NAMES_PER_READ == 0 {
                self.keep_up(root.as_fd())?;
            }
        }
        self.keep_up(root.as_fd())?;
        self.examined.clear();
        Ok(!self.fresh.is_empty())
    }

    /// What has changed since the last call. `flushed` are those of [`Self::mapped`] that have been flushed since.
    pub(super) fn take(&mut self, writers: Writers, flushed: &Stamps, now: Instant) -> io::Result<Changed> {
        self.check_root(&fs::stat(&self.root)?)?;
        self.drain()?;
        let previous = std::mem::replace(&mut self.taken, self.read);
        let is_search_due = self.doubt.is_some_and(|doubt| {
            let delay = (SEARCH_DELAY * self.files).min(MAX_SEARCH_DELAY);
            self.files <= SMALL_TREE || writers == Writers::Running && now >= doubt.instant + delay
        });
        if is_search_due || !self.open.is_empty() || !self.links.is_complete() {
            let root = self.open_root()?;
            self.examine_open_files(root.as_fd(), writers, flushed)?;
            if is_search_due || self.links.needs_search(root.as_fd())? {
                let since = self.doubt.take().filter(|doubt| doubt.instant < previous.instant);
                self.search(root.as_fd(), since.unwrap_or(previous), None)?;
            }
        }
        self.links.take_changed(|path, has_lost_name| {
            self.changed.insert(path, false);
            // It may still be open by the lost name.
            if has_lost_name {
                self.open.suspect(path.to_owned());
            }
        });
        let changed = self.changed.take();
        Ok(if self.links.is_overfull && !changed.is_empty() { Changed::Everything } else { changed })
    }

    fn read_events(&mut self) -> io::Result<()> {
        let began = Moment::now();
        for event in self.inotify.read()? {
            if let Some(path) = self.inotify.path(&event) {
                self.handle(path, event.flags);
            }
        }
        self.read = began;
        if self.fresh.len() > MAX_FRESH { Err(Errno::OVERFLOW.into()) } else { Ok(()) }
    }

    fn handle(&mut self, path: PathBuf, flags: ReadFlags) {
        let is_directory = flags.contains(ReadFlags::ISDIR);
        let is_new = flags.intersects(ReadFlags::CREATE | ReadFlags::MOVED_TO);
        if !is_new && !flags.intersects(ReadFlags::DELETE | ReadFlags::MOVED_FROM) {
            if !flags.contains(ReadFlags::OPEN) {
                self.changed.insert(&path, false);
                self.links.touch(&path);
            }
            if !is_directory && !flags.contains(ReadFlags::ATTRIB) {
                self.open.used(path, self.read);
            }
            return;
        }
        let was_new = self.fresh.get(&path) == Some(&true) || self.examined.contains(&path);
        if is_directory || was_new && !flags.contains(ReadFlags::MOVED_FROM) {
            self.doubt.get_or_insert(self.taken);
        }
        self.files = if is_new { self.files } else { self.files.saturating_sub(1) };
        self.changed.insert(path.parent().unwrap_or(&path), false);
        self.changed.insert(&path, is_directory);
        self.inotify.forget(&path);
        self.open.forget(&path);
        self.links.forget(&path);
        remove_subtree(&mut self.fresh, &path);
        // Also a name that was moved away: after `RENAME_EXCHANGE`, that is the last event of a name that exists.
        self.fresh.insert(path, is_new);
    }

    /// To be called now and then during long work.
    fn keep_up(&mut self, root: BorrowedFd<'_>) -> io::Result<()> {
        self.read_events()?;
        if self.open.is_full() {
            self.examine_open_files(root, Writers::Running, &Stamps::new())
        } else {
            Ok(())
        }
    }

    fn examine_open_files(
        &mut self,
        root: BorrowedFd<'_>,
        writers: Writers,
        flushed: &Stamps,
    ) -> io::Result<()> {
        self.open.examine((root, self.file_system), writers, flushed, |path, stat| {
            self.changed.insert(path, false);
            self.links.add(path, stat);
            self.links.touch(path);
        })
    }

    fn search(&mut self, root: BorrowedFd<'_>, since: Moment, writers: Option<&Processes>) -> io::Result<()> {
        self.files = 0;
        self.walk(root, Path::new(""), Walk::Search(since, writers))?;
        self.links.complete();
        Ok(())
    }

    /// Watches each directory before it lists it, so that every file is either found or has an event.
    fn walk(&mut self, root: BorrowedFd<'_>, top: &Path, walk: Walk<'_>) -> io::Result<()> {
        let mut pending = vec![top.to_owned()];
        while let Some(path) = pending.pop() {
            let opened = open_below(root, &path).and_then(|fd| Ok((Dir::read_from(&fd)?, fd)));
            let (entries, directory) = match opened {
                // A mount point is the reader's to complain about.
                Err(errno) if is_gone(errno) || errno == Errno::XDEV => continue,
                opened => opened?,
            };
            if !matches!(walk, Walk::Search(..)) {
                self.inotify.add(directory.as_fd(), &path)?;
            }
            self.files = self.files.saturating_add(1);
            for (index, entry) in entries.enumerate() {
                if index % NAMES_PER_READ == 0 {
                    self.keep_up(root)?;
                }
                let entry = entry?;
                let (name, kind) = (OsStr::from_bytes(entry.file_name().to_bytes()), entry.file_type());
                let is_known = !matches!(kind, FileType::Directory | FileType::Unknown);
                if name == "." || name == ".." || is_known && matches!(walk, Walk::DirectoriesOnly) {
                    continue;
                }
                match fs::statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW) {
                    Ok(stat) if is_directory(&stat) => pending.push(path.join(name)),
                    Ok(stat) => self.add_file(path.join(name), &stat, walk),
                    Err(Errno::NOENT) => {}
                    Err(errno) => return Err(errno.into()),
                }
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: PathBuf, stat: &Stat, walk: Walk<'_>) {
        let is_suspect = match walk {
            Walk::DirectoriesOnly => return,
            Walk::New => true,
            Walk::Search(since, writers) => {
                has_changed_since(stat, since.earliest())
                    || writers.is_some_and(|it| it.can_write(stat.st_ino))
            }
        };
        self.files = self.files.saturating_add(1);
        self.links.add(&path, stat);
        if is_suspect {
            self.changed.insert(&path, false);
            if is_file(stat) {
                self.open.suspect(path);
            }
        }
    }

    fn open_root(&self) -> io::Result<OwnedFd> {
        let root = open_directory(&self.root)?;
        self.check_root(&fs::fstat(&root)?).map(|()| root)
    }

    fn check_root(&self, stat: &Stat) -> io::Result<()> {
        if identity(stat) == self.identity { Ok(()) } else { Err(Errno::STALE.into()) }
    }
}

fn identity(stat: &Stat) -> (u64, u64) {
    (stat.st_dev, stat.st_ino)
}
