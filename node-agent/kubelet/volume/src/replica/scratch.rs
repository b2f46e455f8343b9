//! The files without a name that a copy needs, which no crash leaves behind.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{MemfdFlags, Mode, OFlags, memfd_create, open, statvfs};

use super::link::Output;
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
///
/// The file begins with finished packets, because a database's pages shrink several times, and each page of the cache has to
/// be cleared, filled and read again. What comes during a freeze is compressed only when it is sent.
pub(super) struct Spool<'a> {
    directory: &'a Path,
    file: Option<File>,
    /// The length of the finished packets.
    packed: u64,
    /// Whether plain records follow them.
    has_records: bool,
    buffer: Vec<u8>,
}

impl<'a> Spool<'a> {
    pub(super) fn new(directory: &'a Path) -> Self {
        Self { directory, file: None, packed: 0, has_records: false, buffer: Vec::new() }
    }

    /// `packer` is the link's output, unless an application waits.
    pub(super) fn put(&mut self, record: &Record, packer: Option<&mut Output<'_>>) -> io::Result<()> {
        if self.buffer.len() >= SPOOL_BUFFER {
            self.spill(packer).map_err(|error| {
                let directory = self.directory.display();
                io::Error::new(error.kind(), format!("failed to keep the changes in {directory}: {error}"))
            })?;
        }
        record.append_to(&mut self.buffer)
    }

    pub(super) fn send(self, out: &mut Output<'_>) -> io::Result<()> {
        if let Some(mut file) = self.file {
            file.rewind()?;
            let mut file = io::BufReader::with_capacity(SPOOL_BUFFER, file);
            out.forward(&mut file.by_ref().take(self.packed))?;
            io::copy(&mut file, out)?;
        }
        out.write_all(&self.buffer)
    }

    fn spill(&mut self, packer: Option<&mut Output<'_>>) -> io::Result<()> {
        let file = self.file.take().map_or_else(|| file(self.directory), Ok)?;
        let file = self.file.insert(file);
        check_room(file.as_fd())?;
        if let Some(packer) = packer.filter(|_| !self.has_records) {
            self.packed += packer.pack(&self.buffer, file)?;
        } else {
            self.has_records = true;
            file.write_all(&self.buffer)?;
        }
        self.buffer.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::link::Link;

    #[test]
    fn records_arrive_in_order_and_compressed_wherever_a_freeze_falls() {
        let records = Vec::from_iter((0..12).map(Record::Volume));
        let padding = Record::Failure("x".repeat(SPOOL_BUFFER * 3 / 4));
        for frozen in [0..0, 0..12, 5..12, 3..8] {
            let (directory, mut wire) = (tempfile::tempdir().unwrap(), Vec::new());
            let (mut link, mut spool) =
                (Link::new((io::empty(), &mut wire), true, None), Spool::new(directory.path()));
            link.put(&Record::Volume(99)).unwrap();
            for (number, record) in records.iter().enumerate() {
                for record in [record, &padding] {
                    spool.put(record, (!frozen.contains(&number)).then_some(&mut link.output)).unwrap();
                }
            }
            spool.send(&mut link.output).unwrap();
            link.output.flush().unwrap();
            let sent = link.sent();
            drop(link);
            assert!(sent == wire.len() as u64 && wire.len() < 10_000, "{frozen:?}: {sent}");

            let mut link = Link::new((wire.as_slice(), io::sink()), false, None);
            assert!(matches!(link.take(), Ok(Record::Volume(99))));
            for number in 0..12 {
                assert!(matches!(link.take(), Ok(Record::Volume(it)) if it == number), "{frozen:?}");
                assert!(link.take().is_err_and(|error| error.to_string().ends_with("xxx")));
            }
        }
    }
}
