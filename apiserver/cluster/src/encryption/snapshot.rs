//! An encrypted snapshot as a [`DiskFile`]: a header, then the pieces of [`sealed`]. Offsets and sizes are those of the
//! plaintext. It is written once, from front to back.

use std::cell::RefCell;
use std::io::{self, Write};

use litek8s_raft::disk::DiskFile;

use super::keys::{HEADER, Header, Key, MAGIC};
use crate::backup::sealed::{self, PIECE, Sealing, TAG};

/// The bytes of a piece on the disk.
const SEALED: u64 = (PIECE + TAG) as u64;

/// The header of a file; `None` if the file is not encrypted.
pub(super) fn header(file: &dyn DiskFile) -> io::Result<Option<Header>> {
    let mut header = [0; HEADER];
    if file.size()? >= HEADER as u64 {
        file.read_at(0, &mut header)?;
    }
    Ok(header.starts_with(MAGIC).then_some(header))
}

struct Appender {
    file: Box<dyn DiskFile>,
    end: u64,
}

impl Write for Appender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_at(self.end, bytes)?;
        self.end += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A snapshot that is being written. [`DiskFile::sync`] completes it.
pub(super) struct Writer {
    sealing: Option<Sealing<Appender>>,
    size: u64,
}

impl Writer {
    pub(super) fn new(file: Box<dyn DiskFile>, key: &Key) -> io::Result<Self> {
        let ((header, key), mut appender) = (key.begin()?, Appender { file, end: 0 });
        appender.write_all(&header)?;
        Ok(Self { sealing: Some(Sealing::new(appender, key)), size: 0 })
    }
}

impl DiskFile for Writer {
    fn read_at(&self, _offset: u64, _buffer: &mut [u8]) -> io::Result<()> {
        Err(misuse())
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        // After an error the state of the stream is unknown, so it takes no more.
        let mut sealing = self.sealing.take().filter(|_| offset == self.size).ok_or_else(misuse)?;
        sealing.write_all(bytes)?;
        (self.sealing, self.size) = (Some(sealing), offset + bytes.len() as u64);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sealing.take().ok_or_else(misuse)?.finish()?.file.sync()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.size)
    }
}

/// A complete snapshot. Damage is reported as [`io::ErrorKind::InvalidData`].
pub(super) struct Reader {
    file: Box<dyn DiskFile>,
    key: sealed::Key,
    /// The bytes after the header.
    length: u64,
    /// The piece that was read last, and its number.
    cached: RefCell<Option<(u64, Vec<u8>)>>,
}

impl Reader {
    pub(super) fn new(file: Box<dyn DiskFile>, key: sealed::Key) -> io::Result<Self> {
        let length = file.size()?.saturating_sub(HEADER as u64);
        Ok(Self { file, key, length, cached: RefCell::default() })
    }

    fn piece(&self, number: u64) -> io::Result<Vec<u8>> {
        let left = self.length.saturating_sub(number * SEALED);
        let mut piece = vec![0; usize::try_from(left.min(SEALED)).map_err(io::Error::other)?];
        self.file.read_at(HEADER as u64 + number * SEALED, &mut piece)?;
        self.key.open(number, left <= SEALED, &mut piece)?;
        Ok(piece)
    }
}

impl DiskFile for Reader {
    fn read_at(&self, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
        while !buffer.is_empty() {
            let number = offset / PIECE as u64;
            let cached = self.cached.take().filter(|(cached, _)| *cached == number);
            let piece = cached.map_or_else(|| self.piece(number), |(_, piece)| Ok(piece))?;
            let start = usize::try_from(offset % PIECE as u64).map_err(io::Error::other)?;
            let rest = piece.get(start..).filter(|rest| !rest.is_empty());
            offset += buffer.write(rest.ok_or(io::ErrorKind::UnexpectedEof)?)? as u64;
            self.cached.replace(Some((number, piece)));
        }
        Ok(())
    }

    fn write_at(&mut self, _offset: u64, _bytes: &[u8]) -> io::Result<()> {
        Err(misuse())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.length.saturating_sub(self.length.div_ceil(SEALED) * TAG as u64))
    }
}

fn misuse() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "an encrypted snapshot is written once, from front to back")
}
