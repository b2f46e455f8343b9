//! Reads a file in chunks, and tells by hashes which of their blocks have changed.
//!
//! A file with one changed block is read whole while its application is stopped, so the hash sets the pause. It is NH, the
//! universal hash of UMAC (Black et al., CRYPTO 1999), with words of 64 bits as in VMAC. It needs one multiplication for 16
//! bytes, and no special instruction. Two blocks collide with a chance of at most 2⁻⁶⁴, since their writer sees neither the
//! connection's random key nor any hash.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::record::{Chunk, Data, invalid};
use crate::archive::format::Extent;

pub(super) const KEY_LENGTH: usize = BLOCK;
/// The bytes of one read.
pub(super) const CHUNK: u64 = 256 << 10;
/// The bytes for one hash: a page of PostgreSQL. It makes an index a five-hundredth of its tree.
const BLOCK: usize = 8 << 10;
/// The smallest hole.
const PAGE: usize = 4096;
const HASH: usize = 16;
static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// Two words for each two of a block.
pub(super) struct Key(Vec<(u64, u64)>);

impl Key {
    pub(super) fn new(key: &[u8]) -> io::Result<Self> {
        let words = key.as_chunks().0.as_chunks().0.iter();
        let key =
            Self(words.map(|[one, other]| (u64::from_le_bytes(*one), u64::from_le_bytes(*other))).collect());
        if key.0.len() * 16 == KEY_LENGTH { Ok(key) } else { Err(invalid()) }
    }

    fn hash(&self, block: &[u8]) -> [u8; HASH] {
        let (mut words, mut key, mut sum) = (block.as_chunks().0, self.0.as_slice(), 0_u128);
        // Iterators would make an unoptimised build several times as slow.
        while let ([one, other, more_words @ ..], [(first, second), more_key @ ..]) = (words, key) {
            let one = u64::from_le_bytes(*one).wrapping_add(*first) as u128;
            let other = u64::from_le_bytes(*other).wrapping_add(*second) as u128;
            sum = sum.wrapping_add(one.wrapping_mul(other));
            (words, key) = (more_words, more_key);
        }
        sum.to_le_bytes()
    }
}

/// Reads the first `size` bytes of one file. What it has lost of them reads as zeros.
pub(super) struct Reader<'a> {
    key: &'a Key,
    file: &'a File,
    size: u64,
    /// The last chunk, filled up to whole blocks with zeros, so that a longer size changes no hash.
    bytes: Vec<u8>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(key: &'a Key, file: &'a File, size: u64) -> Self {
        Self { key, file, size, bytes: Vec::new() }
    }

    /// The hash of zeros is zeros too, however they are stored. Those at the end are left out.
    pub(super) fn hashes(&mut self, offset: u64) -> io::Result<Vec<u8>> {
        let length = self.length(offset);
        if self.bytes.len() != length.next_multiple_of(BLOCK) {
            self.bytes = vec![0; length.next_multiple_of(BLOCK)];
        }
        let mut filled = 0;
        while filled < length {
            match self.file.read_at(&mut self.bytes[filled..length], offset + filled as u64)? {
                0 => break,
                count => filled += count,
            }
        }
        self.bytes[filled..].fill(0);
        let mut hashes = Vec::with_capacity(self.bytes.len() / BLOCK * HASH);
        for (number, block) in self.bytes.chunks(BLOCK).enumerate().filter(|it| !is_zero(it.1)) {
            hashes.resize(number * HASH, 0);
            hashes.extend_from_slice(&self.key.hash(block));
        }
        Ok(hashes)
    }

    /// What to write over a chunk with the hashes `old`. Zeros are not written over zeros, which keeps holes.
    pub(super) fn changes(&mut self, offset: u64, old: &[u8]) -> io::Result<Option<Chunk>> {
        let hashes = self.hashes(offset)?;
        if hashes == old {
            return Ok(None);
        }
        let (mut writes, mut holes) = (Vec::new(), Vec::new());
        for (page, start) in self.bytes[..self.length(offset)].chunks(PAGE).zip((0..).step_by(PAGE)) {
            let at = start / BLOCK * HASH;
            let [old, new] = [old, &hashes].map(|all| all.get(at..at + HASH).unwrap_or(&ZEROS[..HASH]));
            if old != new && !(is_zero(old) && is_zero(page)) {
                extend(if is_zero(new) { &mut holes } else { &mut writes }, start..start + page.len());
            }
        }
        let data =
            |it: Range<usize>| Data { offset: offset + it.start as u64, bytes: self.bytes[it].to_vec() };
        let hole = |it: Range<usize>| Extent { offset: offset + it.start as u64, length: it.len() as u64 };
        let (writes, holes) = (writes.into_iter().map(data).collect(), holes.into_iter().map(hole).collect());
        Ok(Some(Chunk { offset, hashes, writes, holes }))
    }

    fn length(&self, offset: u64) -> usize {
        usize::try_from(self.size.saturating_sub(offset).min(CHUNK)).unwrap_or(0)
    }
}

fn extend(ranges: &mut Vec<Range<usize>>, range: Range<usize>) {
    match ranges.last_mut() {
        Some(last) if last.end == range.start => last.end = range.end,
        Some(_) | None => ranges.push(range),
    }
}

/// For at most a block.
fn is_zero(bytes: &[u8]) -> bool {
    ZEROS.starts_with(bytes)
}

/// The first run of data from `offset` on. It begins at `u64::MAX` if the rest is a hole.
pub(super) fn next_data(file: &File, offset: u64) -> io::Result<Range<u64>> {
    let find = |from| match seek(file, from) {
        Err(Errno::NXIO) => Ok(u64::MAX),
        found => found,
    };
    let start = find(SeekFrom::Data(offset))?;
    Ok(start..if start == u64::MAX { start } else { find(SeekFrom::Hole(start))? })
}

/// Fails unless all of a chunk lies within itself, and within a file of that size.
pub(super) fn check_bounds(chunk: &Chunk, size: u64) -> io::Result<()> {
    let end = size.min(chunk.offset.saturating_add(CHUNK));
    let writes = chunk.writes.iter().map(|data| (data.offset, data.bytes.len() as u64));
    let mut extents = writes.chain(chunk.holes.iter().map(|hole| (hole.offset, hole.length)));
    let is_valid = chunk.offset.is_multiple_of(CHUNK)
        && chunk.offset < size
        && (chunk.hashes.len() / HASH * BLOCK) as u64 <= CHUNK
        && extents.all(|(offset, length)| {
            offset >= chunk.offset && (1..=CHUNK).contains(&length) && offset.saturating_add(length) <= end
        });
    if is_valid { Ok(()) } else { Err(invalid()) }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_byte_of_a_block_and_its_position_count() {
        let mut key = vec![0; KEY_LENGTH];
        aws_lc_rs::rand::fill(&mut key).unwrap();
        let key = Key::new(&key).unwrap();
        let hash = |at: usize| {
            let mut block = ZEROS;
            block[at] = 0x80;
            key.hash(&block)
        };
        assert_eq!(HashSet::<_>::from_iter((0..BLOCK).map(hash)).len(), BLOCK);
        assert!(Key::new(&[0; 16]).is_err());
    }
}
