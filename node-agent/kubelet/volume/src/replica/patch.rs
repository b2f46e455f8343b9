//! Applies changes to a tree, and does not trust them: no link is followed, and only a regular file is opened for writing.
//!
//! After a crash, a run of detachments can be applied again from its start, and so can a run of the other changes: within either,
//! a name never leads to two files, so a change that finds its result in place has been made.

mod unsynced;

use std::collections::HashSet;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{self, AtFlags, FallocateFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::blocks::{Key, Reader, check_bounds};
use super::place;
use super::record::{Chunk, Entry, Open, Places, Record, invalid};
use crate::archive::check;
use crate::archive::format::Metadata;
use crate::archive::unpack::special_file;
use crate::remove::{self, Mounts};
use crate::walk::{is_directory, open_child, open_directory};
use unsynced::Unsynced;

/// Every file system for volumes takes a file of this size.
const SMALLEST_SIZE_LIMIT: u64 = 1 << 40;
/// Among the detached files, whose own names are numbers.
const PROBE: &CStr = c"probe";
const MAX_PROBED_OWNERS: usize = 4096;

pub(super) struct Patch {
    path: PathBuf,
    /// Opened first: `syncfs(2)` reports the write errors since then.
    root: OwnedFd,
    /// The file that chunks are for.
    file: Option<(File, Open)>,
    unsynced: Unsynced,
    probed_owners: HashSet<(u32, u32)>,
}

/// Removes the detached files of a tree, so that they do not return after a crash.
pub(super) fn remove_detached(root: &Path) -> io::Result<()> {
    let detached = detached(root);
    if detached.try_exists()? {
        remove::tree(&detached, Mounts::Refuse).map_err(io::Error::other)?;
        File::open(root.parent().unwrap_or(root))?.sync_all()?;
    }
    Ok(())
}

fn detached(root: &Path) -> PathBuf {
    root.with_added_extension("detached")
}

impl Patch {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let root = open_directory(path).map_err(|errno| place::explain(&errno.into(), "open", path, b""))?;
        let (unsynced, probed_owners) = (Unsynced::default(), HashSet::new());
        Ok(Self { path: path.to_owned(), root, file: None, unsynced, probed_owners })
    }

    pub(super) fn apply(&mut self, change: &Record) -> io::Result<()> {
        let (result, place) = match change {
            Record::Detach(places) => (self.detach(places), &places.from),
            Record::Create(entry) => (self.create(entry), &entry.place),
            Record::Link(places) => (self.link(places), &places.to),
            Record::Open(open) => (self.open_file(open), &open.place),
            Record::Metadata(entry) => (self.set_metadata(entry), &entry.place),
            Record::Chunk(chunk) => {
                let (file, open) = self.file.as_ref().ok_or_else(invalid)?;
                (write(file, open.size, chunk), &open.place)
            }
            Record::Hello(_) | Record::Pass(_) | Record::Busy(_) | Record::Volume(_) => return Err(invalid()),
            Record::End(_) | Record::Done(()) | Record::Progress(_) | Record::Failure(_) => {
                return Err(invalid());
            }
        };
        result.map_err(|error| place::explain(&error, "write", &self.path, place))
    }

    /// Reads back a chunk that has just been applied.
    pub(super) fn verify(&self, chunk: &Chunk, key: &Key) -> io::Result<()> {
        let (file, open) = self.file.as_ref().ok_or_else(invalid)?;
        let found = Reader::new(key, file, open.size).hashes(chunk.offset);
        let result = found.and_then(|found| check(&chunk.hashes, &found));
        result.map_err(|error| place::explain(&error, "write", &self.path, &open.place))
    }

    /// Fails if this file system or node would refuse a change, as it may an attribute, an owner or a size. The tree is not
    /// touched.
    pub(super) fn probe(&mut self, change: &Record) -> io::Result<()> {
        let (result, place) = if let Record::Metadata(Entry { place, metadata }) = change {
            let owner = (metadata.uid, metadata.gid);
            if metadata.attributes.is_empty() && self.probed_owners.contains(&owner) {
                return Ok(());
            }
            self.probed_owners.extend((self.probed_owners.len() < MAX_PROBED_OWNERS).then_some(owner));
            (self.try_metadata(metadata), place)
        } else if let Record::Open(Open { place, size: size @ SMALLEST_SIZE_LIMIT.. }) = change {
            (
                super::scratch::file(self.path.parent().unwrap_or(&self.path))
                    .and_then(|it| it.set_len(*size)),
                place,
            )
        } else {
            return Ok(());
        };
        result.map_err(|error| place::explain(&error, "write", &self.path, place))
    }

    /// Makes the next sync cover all of the tree, whoever has written it.
    pub(super) fn distrust_cache(&mut self) {
        self.unsynced = Unsynced::FileSystem;
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.unsynced.sync(self.root.as_fd()).map_err(|error| place::explain(&error, "sync", &self.path, b""))
    }

    /// Opens the directory that has a place, and returns it with the name.
    fn parent(&self, place: &[u8]) -> io::Result<(OwnedFd, CString)> {
        let (directory, name) = place::split(place);
        let directory = match place::is_detached(directory) {
            true => place::open(open_directory(&detached(&self.path))?.as_fd(), directory)?,
            false => place::open(self.root.as_fd(), directory)?,
        };
        Ok((directory, CString::new(if name.is_empty() { b"." } else { name })?))
    }

    fn make_detached(&self) -> io::Result<OwnedFd> {
        match fs::mkdir(detached(&self.path), Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => Ok(open_directory(&detached(&self.path))?),
            Err(errno) => Err(errno.into()),
        }
    }

    fn detach(&mut self, Places { from, to }: &Places) -> io::Result<()> {
        let (detached, number) = (self.make_detached()?, CString::new(place::split(to).1)?);
        if find(&detached, &number)?.is_some() {
            self.distrust_cache();
            return Ok(());
        }
        let (parent, name) = self.parent(from)?;
        fs::renameat(&parent, &name, &detached, &number)?;
        if find(&detached, &number)?.is_some_and(|stat| is_directory(&stat)) {
            // Btrfs could otherwise keep the move of a directory without an earlier one from within it.
            self.distrust_cache();
        }
        self.unsynced.add(open_directory(self.path.parent().unwrap_or(&self.path))?.as_fd(), c".")?;
        [parent, detached].iter().try_for_each(|directory| self.unsynced.add(directory.as_fd(), c"."))
    }

    fn create(&mut self, Entry { place, metadata }: &Entry) -> io::Result<()> {
        let ((parent, name), kind) = (self.parent(place)?, metadata.kind());
        let result = if kind.is_dir() {
            fs::mkdirat(&parent, &name, Mode::RWXU).map_err(io::Error::from)
        } else if kind.is_file() {
            fs::mknodat(&parent, &name, kind, Mode::RUSR | Mode::WUSR, 0).map_err(io::Error::from)
        } else {
            special_file(parent.as_fd(), &name, metadata)
        };
        result.or_else(
            |error| if error.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) },
        )?;
        self.unsynced.add(parent.as_fd(), &name)?;
        self.unsynced.add(parent.as_fd(), c".")
    }

    fn link(&mut self, Places { from, to }: &Places) -> io::Result<()> {
        let (parent, name) = self.parent(to)?;
        if find(&parent, &name)?.is_some() {
            self.distrust_cache();
            return Ok(());
        }
        let (old_parent, old_name) = self.parent(from)?;
        if !find(&old_parent, &old_name)?.is_some_and(|stat| is_directory(&stat)) {
            fs::linkat(&old_parent, &old_name, &parent, &name, AtFlags::empty())?;
        } else if place::is_detached(from) {
            fs::renameat(&old_parent, &old_name, &parent, &name)?;
            self.distrust_cache();
        } else {
            return Err(invalid());
        }
        self.unsynced.add(parent.as_fd(), &name)?;
        self.unsynced.add(parent.as_fd(), c".")
    }

    fn open_file(&mut self, open: &Open) -> io::Result<()> {
        let (parent, name) = self.existing(&open.place, FileType::RegularFile)?;
        let file = File::from(open_child(parent.as_fd(), &name, OFlags::RDWR)?);
        if file.metadata()?.len() != open.size {
            file.set_len(open.size)?;
        }
        self.file = Some((file, open.clone()));
        Ok(())
    }

    fn set_metadata(&mut self, Entry { place, metadata }: &Entry) -> io::Result<()> {
        let (parent, name) = self.existing(place, metadata.kind())?;
        metadata.replace(parent.as_fd(), &name)
    }

    /// As [`Self::parent`], for a file of that type which is about to be changed.
    fn existing(&mut self, place: &[u8], kind: FileType) -> io::Result<(OwnedFd, CString)> {
        let (parent, name) = self.parent(place)?;
        if FileType::from_raw_mode(find(&parent, &name)?.ok_or(Errno::NOENT)?.st_mode) != kind {
            return Err(invalid());
        }
        self.unsynced.add(parent.as_fd(), &name).map(|()| (parent, name))
    }

    fn try_metadata(&self, metadata: &Metadata) -> io::Result<()> {
        let (detached, is_directory) = (self.make_detached()?, metadata.kind().is_dir());
        let (kind, flags) = if is_directory {
            fs::mkdirat(&detached, PROBE, Mode::RWXU)?;
            (FileType::Directory, AtFlags::REMOVEDIR)
        } else {
            fs::mknodat(&detached, PROBE, FileType::RegularFile, Mode::RUSR, 0)?;
            (FileType::RegularFile, AtFlags::empty())
        };
        let mode = kind.as_raw_mode() | Mode::from_raw_mode(metadata.mode).as_raw_mode();
        Metadata { mode, ..metadata.clone() }.apply(detached.as_fd(), PROBE)?;
        Ok(fs::unlinkat(&detached, PROBE, flags)?)
    }
}

fn find(parent: &OwnedFd, name: &CStr) -> io::Result<Option<Stat>> {
    match fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(None),
        result => Ok(Some(result?)),
    }
}

fn write(file: &File, size: u64, chunk: &Chunk) -> io::Result<()> {
    check_bounds(chunk, size)?;
    chunk.writes.iter().try_for_each(|data| file.write_all_at(&data.bytes, data.offset))?;
    for hole in &chunk.holes {
        match fs::fallocate(
            file,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            hole.offset,
            hole.length,
        ) {
            Err(Errno::OPNOTSUPP) => {
                file.write_all_at(&vec![0; hole.length.try_into().map_err(io::Error::other)?], hole.offset)?;
            }
            result => result?,
        }
    }
    Ok(())
}
