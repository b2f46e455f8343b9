//! Writes entries into a layer's folder.
//!
//! Two independent guards keep writes inside it. [`Rootfs`] resolves the links in an entry's parent folder itself, and
//! the kernel opens the result with `RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS`. The last component is created relative to
//! that descriptor, and never followed.
//!
//! An entry in a folder that this layer has already listed does not depend on the layers below. Most layers have no
//! other entries, and so can be written before those below are finished.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use litek8s_daemon::user_namespace::UserNamespace;
use rustix::fs::{
    self, AtFlags, Dev, FileType, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;

use super::entry::{Attributes, Entry, Kind, mtime_of};
use super::{EntryError, Lower, copy};
use crate::error::StoreError;
use crate::quota::Quota;
use crate::rootfs::{MAX_DEPTH, Node, Rootfs, opaque_attribute};

type Result<T> = std::result::Result<T, EntryError>;

/// A layer under construction.
pub(super) struct Tree<'a> {
    pub(super) quota: &'a mut Quota,
    root: OwnedFd,
    target: &'a Path,
    lower: Lower<'a>,
    /// The layers below with this one on top, once an entry has needed them.
    view: Option<Rc<Rootfs>>,
    /// The folder that is being written to.
    current: Option<Current>,
    /// The previous entry's folder, as the archive spells it and as it resolved. Most entries share it.
    previous: Option<(PathBuf, Rc<Path>)>,
    is_root_listed: bool,
    is_root_opaque: bool,
}

struct Current {
    path: PathBuf,
    fd: Rc<OwnedFd>,
    /// Restored on leaving, since each new entry changes it.
    mtime: Timespec,
}

impl<'a> Tree<'a> {
    pub(super) fn new(target: &'a Path, lower: Lower<'a>, quota: &'a mut Quota) -> Result<Self> {
        let root = fs::open(target, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let (view, current, previous) = (None, None, None);
        Ok(Self {
            quota,
            root,
            target,
            lower,
            view,
            current,
            previous,
            is_root_listed: false,
            is_root_opaque: false,
        })
    }

    pub(super) fn apply(&mut self, entry: &Entry, content: &mut dyn Read, buffer: &mut [u8]) -> Result<()> {
        let Entry { path, kind, attributes } = entry;
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return self.apply_to_root(entry);
        };
        match kind {
            Kind::Opaque => {
                let dir = self.create_parents(path)?;
                self.previous = None;
                self.set_opaque(&dir)
            }
            Kind::Whiteout => self.whiteout(parent, name),
            Kind::Dir => {
                let dir = self.create_parents(parent)?;
                self.create_dir(&dir, name, attributes)
            }
            Kind::File { size } => {
                let mut file = self.create_file(parent, name)?;
                if copy(content, &mut file, self.quota, buffer)? != *size {
                    return Err(StoreError::invalid("the layer ends within this file").into());
                }
                set_attributes(&file, attributes)
            }
            Kind::Symlink { target } => {
                let dir = self.vacate(parent, name)?;
                fs::symlinkat(target, &dir, name)?;
                set_owner_and_time(&dir, name, attributes)
            }
            Kind::HardLink { target } => self.hard_link(parent, name, target, attributes, buffer),
            Kind::Special { file_type, device } => {
                self.create_special(parent, name, *file_type, *device, attributes)
            }
        }
    }

    fn apply_to_root(&mut self, entry: &Entry) -> Result<()> {
        if matches!(entry.kind, Kind::Opaque) {
            self.is_root_opaque = true;
            return Ok(());
        }
        // A folder whose header has neither the type nor a slash.
        if matches!(entry.kind, Kind::File { size: 0 }) {
            return Ok(());
        }
        if !matches!(entry.kind, Kind::Dir) {
            return Err(StoreError::invalid("the root must be a directory").into());
        }
        self.leave()?;
        self.is_root_listed = true;
        set_attributes(&self.root, &entry.attributes)
    }

    pub(super) fn finish(mut self) -> Result<()> {
        let view = self.view()?;
        let root_of = |layer| view.host_path(layer, Path::new(""));
        // Overlayfs ignores the opaque mark on a layer's root, so each name below is hidden by itself.
        for layer in 0..if self.is_root_opaque { view.top() } else { 0 } {
            for below in root_of(layer).read_dir()? {
                self.whiteout(Path::new(""), &below?.file_name())?;
            }
        }
        self.leave()?;
        if !self.is_root_listed {
            let below = view.top().checked_sub(1).map(|layer| root_of(layer).metadata()).transpose()?;
            set_attributes(&self.root, &Attributes::inherit(below))?;
        }
        Ok(())
    }

    /// The merged view. The first call waits for the layers below.
    fn view(&mut self) -> Result<Rc<Rootfs>> {
        if let Some(view) = &self.view {
            return Ok(Rc::clone(view));
        }
        let mut layers = (self.lower)()?;
        layers.push(self.target.to_owned());
        Ok(Rc::clone(self.view.insert(Rc::new(Rootfs::new(layers)))))
    }

    /// Opens a folder of this layer by a path that has no links.
    fn open(&self, path: &Path) -> Result<OwnedFd> {
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(fs::openat2(&self.root, Path::new(".").join(path), flags, Mode::empty(), resolve)?)
    }

    /// Opens a folder in order to change its entries.
    fn enter(&mut self, path: &Path) -> Result<Rc<OwnedFd>> {
        if let Some(current) = self.current.as_ref().filter(|current| current.path == path) {
            return Ok(Rc::clone(&current.fd));
        }
        self.leave()?;
        let dir = File::from(self.open(path)?);
        let (mtime, fd) = (mtime_of(&dir.metadata()?), Rc::new(OwnedFd::from(dir)));
        self.current = Some(Current { path: path.to_owned(), mtime, fd: Rc::clone(&fd) });
        Ok(fd)
    }

    fn leave(&mut self) -> Result<()> {
        let Some(current) = self.current.take() else { return Ok(()) };
        Ok(fs::futimens(&current.fd, &timestamps(current.mtime))?)
    }

    /// Resolves a folder in the merged view, and creates what this layer lacks of it. Returns its path without links.
    fn create_parents(&mut self, path: &Path) -> Result<Rc<Path>> {
        if let Some((_, dir)) = self.previous.as_ref().filter(|(previous, _)| previous == path) {
            return Ok(Rc::clone(dir));
        }
        // A folder of this layer hides whatever the layers below have in its place.
        let is_own = path.components().count() <= MAX_DEPTH && self.enter(path).is_ok();
        let dir: Rc<Path> = if is_own { path.into() } else { self.copy_up(path)?.into() };
        self.previous = Some((path.to_owned(), Rc::clone(&dir)));
        Ok(dir)
    }

    /// Creates the folders that an entry implies. A link below stays a link, and a folder below keeps its owner and mode.
    fn copy_up(&mut self, path: &Path) -> Result<PathBuf> {
        let view = self.view()?;
        let (resolved, mut dir) = (view.resolve_dir(path)?, view.root());
        if resolved.layers.first() == Some(&view.top()) {
            return Ok(resolved.path);
        }
        for name in &resolved.path {
            let Node::Dir(mut child) = view.lookup(&dir, name)? else { return Err(Errno::NOTDIR.into()) };
            if child.layers.first() != Some(&view.top()) {
                let below = child.layers.first().map(|layer| view.host_path(*layer, &child.path));
                let below = below.map(|path| path.symlink_metadata()).transpose()?;
                self.quota.charge_entry()?;
                self.create_dir(&dir.path, name, &Attributes::inherit(below))?;
                child.layers.insert(0, view.top());
            }
            dir = child;
        }
        Ok(dir.path)
    }

    fn create_dir(&mut self, parent: &Path, name: &OsStr, attributes: &Attributes) -> Result<()> {
        let (fd, path) = (self.enter(parent)?, parent.join(name));
        match file_type(&fd, name)? {
            Some(FileType::Directory) => {}
            None => fs::mkdirat(&fd, name, Mode::RWXU)?,
            // A whiteout or a file hid what is below; the folder in its place must too.
            Some(_) => {
                fs::unlinkat(&fd, name, AtFlags::empty())?;
                fs::mkdirat(&fd, name, Mode::RWXU)?;
                self.set_opaque(&path)?;
            }
        }
        set_attributes(self.open(&path)?, attributes)
    }

    fn set_opaque(&self, path: &Path) -> Result<()> {
        Ok(fs::fsetxattr(self.open(path)?, opaque_attribute(), b"y", XattrFlags::empty())?)
    }

    /// Makes room for an entry that is no folder, and returns its parent.
    fn vacate(&mut self, parent: &Path, name: &OsStr) -> Result<Rc<OwnedFd>> {
        let dir = self.create_parents(parent)?;
        let fd = self.enter(&dir)?;
        match file_type(&fd, name)? {
            None => {}
            Some(FileType::Directory) => std::fs::remove_dir_all(self.target.join(&dir).join(name))?,
            Some(_) => fs::unlinkat(&fd, name, AtFlags::empty())?,
        }
        Ok(fd)
    }

    fn create_file(&mut self, parent: &Path, name: &OsStr) -> Result<File> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir = self.create_parents(parent)?;
        // The name is nearly always free, and looking first would cost a system call for each file.
        let created = match fs::openat(self.enter(&dir)?, name, flags, Mode::RUSR) {
            Err(Errno::EXIST) => fs::openat(self.vacate(parent, name)?, name, flags, Mode::RUSR),
            other => other,
        };
        Ok(created?.into())
    }

    fn create_special(
        &mut self,
        parent: &Path,
        name: &OsStr,
        file_type: FileType,
        device: Dev,
        attributes: &Attributes,
    ) -> Result<()> {
        let dir = self.vacate(parent, name)?;
        match fs::mknodat(&dir, name, file_type, Mode::empty(), device) {
            // The node itself runs in a container. Its pods get their /dev from the runtime in any case.
            Err(Errno::PERM) => return Ok(()),
            other => other?,
        }
        set_owner_and_time(&dir, name, attributes)?;
        Ok(fs::chmodat(&dir, name, Mode::from_raw_mode(attributes.mode), AtFlags::empty())?)
    }

    /// Hides `name` of the layers below. What this layer itself has of that name stays.
    fn whiteout(&mut self, parent: &Path, name: &OsStr) -> Result<()> {
        // Overlayfs lists a whiteout that hides nothing as a broken file.
        let view = self.view()?;
        if !view.lookup(&view.resolve_dir(parent)?, name)?.exists() {
            return Ok(());
        }
        let dir = self.create_parents(parent)?;
        let fd = self.enter(&dir)?;
        match file_type(&fd, name)? {
            None => Ok(fs::mknodat(&fd, name, FileType::CharacterDevice, Mode::empty(), 0)?),
            Some(FileType::Directory) => self.set_opaque(&dir.join(name)),
            Some(_) => Ok(()),
        }
    }

    fn hard_link(
        &mut self,
        parent: &Path,
        name: &OsStr,
        target: &Path,
        attributes: &Attributes,
        buffer: &mut [u8],
    ) -> Result<()> {
        let not_found =
            || StoreError::invalid("the target of this hard link is not a file of the image").into();
        let (Some(target_parent), Some(target_name)) = (target.parent(), target.file_name()) else {
            return Err(not_found());
        };
        let is_own =
            self.open(target_parent).is_ok_and(|dir| matches!(file_type(&dir, target_name), Ok(Some(_))));
        let view = if is_own { Rc::new(Rootfs::new(vec![self.target.to_owned()])) } else { self.view()? };
        let target_dir = view.resolve_dir(target_parent)?;
        let Node::Leaf { layer, path, metadata } = view.lookup(&target_dir, target_name)? else {
            return Err(not_found());
        };
        if path == self.create_parents(parent)?.join(name) {
            Ok(())
        } else if layer == view.top() {
            let from = self.open(&target_dir.path)?;
            let dir = self.vacate(parent, name)?;
            fs::linkat(from, target_name, &dir, name, AtFlags::empty())?;
            // The last header of a file counts. To set the same owner again would clear its capabilities.
            let present = (metadata.uid(), metadata.gid(), metadata.mode() & 0o7777);
            if !metadata.is_file() || present == (attributes.uid, attributes.gid, attributes.mode) {
                return Ok(());
            }
            set_attributes(
                fs::openat(&dir, name, OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?,
                attributes,
            )
        } else if metadata.is_file() {
            // A link would change the inode of a layer that other images share.
            let mut file = self.create_file(parent, name)?;
            copy(&mut File::open(view.host_path(layer, &path))?, &mut file, self.quota, buffer)?;
            set_attributes(&file, attributes)
        } else {
            Err(not_found())
        }
    }
}

fn file_type(dir: &OwnedFd, name: &OsStr) -> io::Result<Option<FileType>> {
    match fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Ok(Some(FileType::from_raw_mode(stat.st_mode))),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// In this order, since a change of owner clears the set-user-ID bit and `security.capability`.
fn set_attributes(fd: impl AsFd, attributes: &Attributes) -> Result<()> {
    fs::fchown(&fd, Some(Uid::from_raw(attributes.uid)), Some(Gid::from_raw(attributes.gid)))?;
    fs::fchmod(&fd, Mode::from_raw_mode(attributes.mode))?;
    for (name, value) in &attributes.xattrs {
        match fs::fsetxattr(&fd, name, value, XattrFlags::empty()) {
            // Such as `com.apple.provenance`, or `user.*` on a file system without them.
            Ok(()) | Err(Errno::NOTSUP) => {}
            // One that needs the host's root, such as `security.ima`, or an ACL with an ID that does not exist here.
            Err(Errno::PERM | Errno::INVAL) if UserNamespace::current().is_some() => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(fs::futimens(&fd, &timestamps(attributes.mtime))?)
}

fn set_owner_and_time(dir: &OwnedFd, name: &OsStr, attributes: &Attributes) -> Result<()> {
    let (uid, gid) = (Uid::from_raw(attributes.uid), Gid::from_raw(attributes.gid));
    fs::chownat(dir, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(fs::utimensat(dir, name, &timestamps(attributes.mtime), AtFlags::SYMLINK_NOFOLLOW)?)
}

fn timestamps(time: Timespec) -> Timestamps {
    Timestamps { last_access: time, last_modification: time }
}
