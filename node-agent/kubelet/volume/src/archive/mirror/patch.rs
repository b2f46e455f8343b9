//! Applies the changes of one pass, which are not trusted. Each names one entry of the current directory, no link is
//! followed, and only a regular file is opened for writing.

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};

use super::blocks::Chunk;
use super::record::{Entry, Input, Record};
use crate::archive::check;
use crate::archive::format::{Metadata, invalid};
use crate::archive::unpack::{component, special_file};
use crate::remove::{self, Mounts};
use crate::walk::{open_child, open_directory, proc_path};

/// The bytes between two checks of the disk's room.
const ROOM_INTERVAL: u64 = 16 << 20;

pub(super) struct Patch<'p, 'a> {
    root: &'p Path,
    input: &'p mut Input<'a>,
    /// With it, what is written is read back.
    chunk: Option<&'p mut Chunk>,
    received: &'p AtomicU64,
    check_room: &'p dyn Fn() -> io::Result<()>,
    current: OwnedFd,
    /// Of the current file, below the root.
    path: PathBuf,
}

impl<'p, 'a> Patch<'p, 'a> {
    pub(super) fn run(
        root: &'p Path,
        input: &'p mut Input<'a>,
        chunk: Option<&'p mut Chunk>,
        received: &'p AtomicU64,
        check_room: &'p dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let (current, path) = (open_directory(root)?, PathBuf::new());
        let mut patch = Self { root, input, chunk, received, check_room, current, path };
        patch.tree().map_err(|error| io::Error::other(format!("failed to copy {:?}: {error}", patch.path)))
    }

    fn tree(&mut self) -> io::Result<()> {
        // A directory gets its metadata after its content, which would change its time.
        let mut directories = vec![self.input.entry_if(<[u8]>::is_empty)?.ok_or_else(invalid)?.metadata];
        loop {
            let record = self.input.take()?;
            if let Record::Entry(entry) = record {
                let name = self.descend(&entry.name)?;
                if entry.is_directory() {
                    self.enter(&name, entry.is_new)?;
                    directories.push(entry.metadata);
                    continue;
                }
                self.file(&name, &entry)?;
            } else if let Record::Remove(name) = record {
                self.descend(&name)?;
                let path = proc_path(self.current.as_fd()).join(OsStr::from_bytes(&name));
                remove::tree(&path, Mounts::Refuse).map_err(io::Error::other)?;
            } else if let Record::Close(()) = record {
                directories.pop().ok_or_else(invalid)?.replace(self.current.as_fd(), c".")?;
                if directories.is_empty() {
                    return Ok(());
                }
                self.enter(c"..", false)?;
            } else {
                return Err(invalid());
            }
            self.path.pop();
        }
    }

    fn descend(&mut self, name: &[u8]) -> io::Result<CString> {
        component(name).inspect(|_| self.path.push(OsStr::from_bytes(name)))
    }

    fn enter(&mut self, name: &CStr, is_new: bool) -> io::Result<()> {
        if is_new {
            fs::mkdirat(&self.current, name, Mode::RWXU)?;
        }
        self.current = open_child(self.current.as_fd(), name, OFlags::DIRECTORY)?;
        Ok(())
    }

    fn file(&mut self, name: &CStr, entry: &Entry) -> io::Result<()> {
        if !entry.link.is_empty() {
            return self.link(&entry.link, name);
        }
        if entry.metadata.kind() == FileType::RegularFile {
            self.content(&self.open(name, entry.is_new)?, &entry.metadata)?;
        } else {
            special_file(self.current.as_fd(), name, &entry.metadata)?;
        }
        entry.metadata.replace(self.current.as_fd(), name)
    }

    /// One name at a time, since a path may be longer than `PATH_MAX`.
    fn link(&self, first: &[u8], name: &CStr) -> io::Result<()> {
        let (mut directory, mut names) = (open_directory(self.root)?, first.split(|byte| *byte == b'/'));
        let last = component(names.next_back().unwrap_or_default())?;
        for name in names {
            directory = open_child(directory.as_fd(), &component(name)?, OFlags::DIRECTORY)?;
        }
        Ok(fs::linkat(&directory, &last, &self.current, name, AtFlags::empty())?)
    }

    fn open(&self, name: &CStr, is_new: bool) -> io::Result<File> {
        let mut flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        if is_new {
            flags |= OFlags::CREATE | OFlags::EXCL;
        } else if !FileType::from_raw_mode(
            fs::statat(&self.current, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode,
        )
        .is_file()
        {
            return Err(invalid());
        }
        Ok(fs::openat(&self.current, name, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    fn content(&mut self, file: &File, metadata: &Metadata) -> io::Result<()> {
        while matches!(self.input.peek()?, Record::Data(_) | Record::Hashes(_)) {
            let record = self.input.take()?;
            if let Record::Data(extent) = &record {
                file.write_all_at(self.input.bytes(extent.length)?, extent.offset)?;
                let before = self.received.fetch_add(extent.length, Ordering::Relaxed);
                if before % ROOM_INTERVAL + extent.length >= ROOM_INTERVAL {
                    (self.check_room)()?;
                }
            } else if let (Record::Hashes(sent), Some(chunk)) = (&record, &mut self.chunk) {
                check(&sent.hashes, &chunk.read(file, sent.offset, metadata.size)?.hashes)?;
            }
        }
        if file.metadata()?.len() == metadata.size { Ok(()) } else { file.set_len(metadata.size) }
    }
}
