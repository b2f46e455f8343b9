//! The files without a name that a copy needs, which no crash leaves behind.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{MemfdFlags, Mode, OFlags, memfd_create, open, statvfs};

use super::record::Record;
use crate::archive::format::Size;
use crate::mirror::check_room;

/// The most that an index takes of the memory.
const MAX_INDEX_IN_MEMORY: u64 = 1 << 30;
/// A spool up to this size needs no disk.
const SPOOL_BUFFER: usize = 256 << 10;

/// A file on the disk of `directory`.
pub(super) fn file(directory: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    Ok(open(directory, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// The file for the index of a tree, and the size to which it may grow. It is in memory if the disk has no room, which is a
/// reason to move a volume.
pub(super) fn index_file(directory: &Path, tree: &Size) -> io::Result<(File, u64)> {
    let ample =
        (tree.content / 256).saturating_add(tree.inodes.saturating_mul(1024)).saturating_add(64 << 20);
    let free = statvfs(directory).map_or(0, |disk| disk.f_bfree.saturating_mul(disk.f_frsize));
    match (free > ample).then(|| file(directory).ok()).flatten() {
        Some(file) => Ok((file, ample.max(free / 2))),
        None => Ok((memfd_create(c"index", MemfdFlags::CLOEXEC)?.into(), MAX_INDEX_IN_MEMORY)),
    }
}

/// The changes that wait for the network. Most of them never reach the disk, because they are sent before the kernel writes
/// its cache back.
pub(super) struct Spool<'a> {
    directory: &'a Path,
    file: Option<File>,
    buffer: Vec<u8>,
}

impl<'a> Spool<'a> {
    pub(super) fn new(directory: &'a Path) -> Self {
        Self { directory, file: None, buffer: Vec::new() }
    }

    pub(super) fn put(&mut self, record: &Record) -> io::Result<()> {
        if self.buffer.len() >= SPOOL_BUFFER {
            self.spill().map_err(|error| {
                let directory = self.directory.display();
                io::Error::new(error.kind(), format!("failed to keep the changes in {directory}: {error}"))
            })?;
        }
        record.append_to(&mut self.buffer)
    }

    pub(super) fn send(self, out: &mut dyn Write) -> io::Result<()> {
        if let Some(mut file) = self.file {
            file.rewind()?;
            io::copy(&mut io::BufReader::with_capacity(SPOOL_BUFFER, file), out)?;
        }
        out.write_all(&self.buffer)
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = self.file.take().map_or_else(|| file(self.directory), Ok)?;
        let file = self.file.insert(file);
        check_room(file.as_fd())?;
        file.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}
