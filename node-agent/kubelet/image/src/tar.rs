//! Reads tar archives as Go's `archive/tar` does, which is the reader that images are made for.
//!
//! The `tar` crate finds other entries in the same bytes: it skips the size of a folder or a link, splits PAX records at
//! newlines, and knows no sparse files in PAX format.

mod header;
mod sparse;

use std::collections::VecDeque;
use std::io::{self, Read, Seek};

pub(crate) use header::Header;
use header::{BLOCK, Block, Records, damaged, parse_records, text};
use sparse::Extent;

/// The most bytes of one entry's headers, which are held in memory.
const MAX_HEADERS: u64 = 1 << 20;

/// An archive. As a [`Read`], it gives the content of the current entry.
pub(crate) struct Reader<R> {
    input: R,
    /// What is unread of the current entry.
    extents: VecDeque<Extent>,
    /// The bytes from its end to the next block.
    padding: u64,
    header_bytes: u64,
}

impl<R: Read> Reader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, extents: VecDeque::new(), padding: 0, header_bytes: 0 }
    }

    /// The size of all headers of the current entry.
    pub(crate) fn header_bytes(&self) -> u64 {
        self.header_bytes
    }

    /// Goes to the next entry. The last may lack its padding, and the archive its two blocks of zeros.
    pub(crate) fn next_entry(&mut self) -> io::Result<Option<Header>> {
        let (unread, padding) = (self.take_unread(), std::mem::take(&mut self.padding));
        if io::copy(&mut self.input.by_ref().take(unread + padding), &mut io::sink())? < unread {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.header_bytes = 0;
        let (mut records, mut long_path, mut long_link) = (Records::new(), Vec::new(), Vec::new());
        while let Some(block) = self.header_block()? {
            let mut header = Header::parse(&block)?;
            match header.kind {
                b'x' => records = parse_records(&self.extension(header.size)?)?,
                b'L' => long_path = text(&self.extension(header.size)?).to_vec(),
                b'K' => long_link = text(&self.extension(header.size)?).to_vec(),
                _ => {
                    header.extend(records, long_path, long_link)?;
                    self.padding = header.size.next_multiple_of(BLOCK as u64) - header.size;
                    self.extents =
                        sparse::extents(&mut header, &block, &mut || self.extension(BLOCK as u64))?;
                    return Ok(Some(header));
                }
            }
        }
        Ok(None)
    }

    /// Gives up the rest of the current entry, and returns its bytes in the archive.
    fn take_unread(&mut self) -> u64 {
        self.extents.drain(..).filter(|extent| !extent.is_hole).map(|extent| extent.len).sum()
    }

    /// `None` at the archive's end.
    fn header_block(&mut self) -> io::Result<Option<Block>> {
        let is_end = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
        let bytes = self.read_headers(BLOCK as u64)?;
        if !is_end(&bytes) {
            return Block::try_from(bytes).map(Some).map_err(|_| io::ErrorKind::UnexpectedEof.into());
        }
        // To stop at a single block of zeros would lose the entries after it.
        if is_end(&self.read_headers(BLOCK as u64)?) { Ok(None) } else { Err(damaged()) }
    }

    /// Data that continues a header.
    fn extension(&mut self, len: u64) -> io::Result<Vec<u8>> {
        let data = self.read_headers(len)?;
        self.read_headers(len.next_multiple_of(BLOCK as u64) - len)?;
        if data.len() as u64 == len { Ok(data) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    fn read_headers(&mut self, len: u64) -> io::Result<Vec<u8>> {
        self.header_bytes = self.header_bytes.saturating_add(len);
        if self.header_bytes > MAX_HEADERS {
            return Err(io::Error::other("the headers of an entry exceed 1 MiB"));
        }
        let mut bytes = Vec::with_capacity(BLOCK);
        self.input.by_ref().take(len).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

impl<R: Read + Seek> Reader<R> {
    /// Passes over the current entry without reading it, and returns the offset of its content.
    pub(crate) fn skip_content(&mut self) -> io::Result<u64> {
        let (offset, unread) = (self.input.stream_position()?, self.take_unread());
        self.input.seek_relative(unread.try_into().map_err(|_| damaged())?)?;
        Ok(offset)
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.extents.front().is_some_and(|extent| extent.len == 0) {
            self.extents.pop_front();
        }
        let Some(extent) = self.extents.front_mut() else { return Ok(0) };
        let mut len = buffer.len().min(usize::try_from(extent.len).unwrap_or(usize::MAX));
        if extent.is_hole {
            buffer[..len].fill(0);
        } else {
            len = self.input.read(&mut buffer[..len])?;
        }
        extent.len -= len as u64;
        Ok(len)
    }
}
