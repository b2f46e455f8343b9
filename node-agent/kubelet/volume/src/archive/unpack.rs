//! Creates a tree from records, which are not trusted.

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::format::{Metadata, Name, Reader, Record, invalid};
use crate::remove::{self, Mounts};
use crate::walk::{open_child, open_directory};

/// Creates the directory `root` from its records. `written` counts the content.
pub(super) fn run(reader: &mut Reader<'_>, root: &Path, written: &AtomicU64) -> io::Result<()> {
    // Every new file would inherit it.
    match fs::removexattr(root.parent().unwrap_or(root), "system.posix_acl_default") {
        Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => {}
        Err(errno) => return Err(errno.into()),
    }
    let create = |path: &Path| fs::mkdir(path, Mode::RWXU).and_then(|()| open_directory(path));
    let links = root.with_extension("links");
    let mut unpacker =
        Unpacker { reader, written, current: create(root)?, links: create(&links)?, path: PathBuf::new() };
    unpacker
        .tree()
        .map_err(|error| io::Error::other(format!("failed to copy {:?}: {error}", unpacker.path)))?;
    remove::tree(&links, Mounts::Refuse).map_err(io::Error::other)
}

struct Unpacker<'a, 'r> {
    reader: &'a mut Reader<'r>,
    written: &'a AtomicU64,
    current: OwnedFd,
    /// A directory beside the root that has each file with several names under its number.
    links: OwnedFd,
    /// Of the current file, below the root.
    path: PathBuf,
}

impl Unpacker<'_, '_> {
    fn tree(&mut self) -> io::Result<()> {
        loop {
            match self.reader.record()? {
                Record::File(Name { name, link, special }) => {
                    let name = self.descend(name)?;
                    let metadata = match special {
                        Some(metadata) => {
                            special_file(self.current.as_fd(), &name, &metadata).map(|()| metadata)?
                        }
                        None => self.regular_file(&name)?,
                    };
                    metadata.apply(self.current.as_fd(), &name)?;
                    if let Some(number) = link {
                        fs::linkat(&self.current, &name, &self.links, number.to_string(), AtFlags::empty())?;
                    }
                    self.path.pop();
                }
                Record::Link(Name { name, link, .. }) => {
                    let (name, number) = (self.descend(name)?, link.ok_or_else(invalid)?);
                    fs::linkat(&self.links, number.to_string(), &self.current, &name, AtFlags::empty())?;
                    self.path.pop();
                }
                Record::Enter(name) => {
                    let name = self.descend(name)?;
                    fs::mkdirat(&self.current, &name, Mode::RWXU)?;
                    self.current = open_child(self.current.as_fd(), &name, OFlags::DIRECTORY)?;
                }
                Record::Close(metadata) => {
                    metadata.apply(self.current.as_fd(), c".")?;
                    if !self.path.pop() {
                        return Ok(());
                    }
                    self.current = open_child(self.current.as_fd(), c"..", OFlags::DIRECTORY)?;
                }
                Record::Size(_) | Record::Data(_) | Record::End(_) | Record::Failure(_) => {
                    return Err(invalid());
                }
            }
        }
    }

    /// Adds a name to the path.
    fn descend(&mut self, name: Vec<u8>) -> io::Result<CString> {
        component(&name).inspect(|_| self.path.push(OsStr::from_bytes(&name)))
    }

    fn regular_file(&mut self, name: &CStr) -> io::Result<Metadata> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = File::from(fs::openat(&self.current, name, flags, Mode::RUSR | Mode::WUSR)?);
        let (mut record, mut end) = (self.reader.record()?, 0);
        while let Record::Data(extent) = record {
            file.write_all_at(self.reader.data(&extent)?, extent.offset)?;
            self.written.fetch_add(extent.length, Ordering::Relaxed);
            end = extent.offset.saturating_add(extent.length);
            record = self.reader.record()?;
        }
        let Record::Close(metadata) = record else { return Err(invalid()) };
        if metadata.size != end {
            file.set_len(metadata.size)?;
        }
        Ok(metadata)
    }
}

/// Checks that a name is one component of a path.
fn component(name: &[u8]) -> io::Result<CString> {
    if matches!(name, b"" | b"." | b"..") || name.contains(&b'/') {
        return Err(invalid());
    }
    CString::new(name).map_err(|_| invalid())
}

/// Creates anything but a regular file or a directory.
pub(crate) fn special_file(parent: BorrowedFd<'_>, name: &CStr, metadata: &Metadata) -> io::Result<()> {
    match metadata.kind() {
        FileType::Symlink => Ok(fs::symlinkat(metadata.target.as_slice(), parent, name)?),
        kind @ (FileType::Fifo | FileType::Socket | FileType::CharacterDevice | FileType::BlockDevice) => {
            Ok(fs::mknodat(parent, name, kind, Mode::empty(), metadata.device)?)
        }
        FileType::RegularFile | FileType::Directory | FileType::Unknown => Err(invalid()),
    }
}
