//! The next segment of the log, which is filled with zeros before it is needed. A write into it then changes no
//! metadata, so that its sync is fast and needs no further space.

use std::io;

use super::segment;
use super::writer::Active;
use crate::disk::{Disk, DiskFile, is_full};

/// The segment is filled in pieces of this many bytes.
pub(super) const INSTALMENT: usize = 1 << 20;
/// The most bytes of one write. The page cache makes folios as large as the write that fills them, and each later
/// append and sync would walk all blocks of its folio.
const MAX_WRITE: usize = 32 << 10;
pub(super) const FILE: &str = "spare.tmp";

/// A file that becomes a segment.
pub(super) struct Spare {
    file: Box<dyn DiskFile>,
    /// The number of zeros written.
    pub(super) filled: usize,
    synced: bool,
}

impl Spare {
    /// Creates the file, or empties it.
    pub(super) fn create(disk: &dyn Disk) -> io::Result<Self> {
        Ok(Self { file: disk.create(FILE)?, filled: 0, synced: false })
    }

    /// Gives the space back.
    pub(super) fn discard(self, disk: &dyn Disk) -> io::Result<()> {
        drop(self.file);
        disk.remove(FILE)
    }

    fn grow(&mut self, size: usize) -> io::Result<()> {
        let end = size.min(self.filled + INSTALMENT);
        if end > self.filled {
            let zeros = vec![0; MAX_WRITE];
            for offset in (self.filled..end).step_by(MAX_WRITE) {
                self.file.write_at(offset as u64, &zeros[..MAX_WRITE.min(end - offset)])?;
            }
            (self.filled, self.synced) = (end, false);
        }
        Ok(())
    }

    /// Does one short step towards a synced file of `size` bytes.
    pub(super) fn prepare(&mut self, size: usize) -> io::Result<()> {
        self.grow(size)?;
        if self.filled >= size && !self.synced {
            self.file.sync()?;
            self.synced = true;
        }
        Ok(())
    }

    /// Fills the file to `size` bytes. On a full disk, `needed` bytes are enough.
    pub(super) fn fill(&mut self, size: usize, needed: usize) -> io::Result<()> {
        while self.filled < size.max(needed) {
            match self.grow(size.max(needed)) {
                Err(error) if is_full(&error) && self.filled >= needed => break,
                grown => grown?,
            }
        }
        Ok(())
    }

    /// Turns the file into a segment. The header is written and synced before the rename, so every file with a
    /// segment's name has a durable header.
    pub(super) fn begin(mut self, disk: &dyn Disk, sequence: u64) -> io::Result<Active> {
        self.file.write_at(0, &segment::header(sequence))?;
        self.file.sync()?;
        disk.rename(FILE, &segment::name(sequence))?;
        disk.sync_directory()?;
        Ok(Active { file: self.file, sequence, size: self.filled, end: segment::HEADER, last: None })
    }
}

/// Creates the first segment of a new log.
pub(super) fn first(disk: &dyn Disk, size: usize) -> io::Result<Active> {
    let mut spare = Spare::create(disk)?;
    spare.fill(size, size)?;
    spare.begin(disk, 1)
}
