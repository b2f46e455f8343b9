//! Reads a file in chunks, and tells by hashes which of their blocks have changed.
//!
//! A file with one changed block is read whole while its application is stopped, so the hash sets the pause. It is GMAC
//! (NIST SP 800-38D), several times as fast as SHA-256. With one nonce that is no MAC but a universal hash: two blocks
//! collide with a chance below 2⁻¹¹⁷, since their writer sees neither the connection's random key nor any hash.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::record::Hashes;
use crate::archive::format::invalid;

pub(super) const KEY_LENGTH: usize = 16;
/// The bytes of one read.
pub(super) const CHUNK: u64 = 256 << 10;
/// The bytes for one hash, which makes an index a thousandth of its tree.
const BLOCK: usize = 16 << 10;
/// The smallest hole.
const PAGE: usize = 4096;
const HASH: usize = 16;
static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// The chunk that was read last.
pub(super) struct Chunk {
    key: LessSafeKey,
    bytes: Vec<u8>,
}

impl Chunk {
    pub(super) fn new(key: &[u8]) -> io::Result<Self> {
        let key = UnboundKey::new(&AES_128_GCM, key).map_err(|_| invalid())?;
        Ok(Self { key: LessSafeKey::new(key), bytes: Vec::new() })
    }

    /// A file that has shrunk below `size` reads as zeros. Their hash is zeros too, however they are stored.
    pub(super) fn read(&mut self, file: &File, offset: u64, size: u64) -> io::Result<Hashes> {
        self.bytes
            .resize(usize::try_from(size.saturating_sub(offset).min(CHUNK)).map_err(io::Error::other)?, 0);
        let mut filled = 0;
        while filled < self.bytes.len() {
            match file.read_at(&mut self.bytes[filled..], offset + filled as u64)? {
                0 => break,
                count => filled += count,
            }
        }
        self.bytes[filled..].fill(0);
        let mut hashes = vec![0; self.bytes.len().div_ceil(BLOCK) * HASH];
        for (block, hash) in self.bytes.chunks(BLOCK).zip(hashes.chunks_mut(HASH)).filter(|it| !is_zero(it.0))
        {
            let nonce = Nonce::assume_unique_for_key([0; 12]);
            let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(block), &mut []);
            hash.copy_from_slice(tag.map_err(|_| io::Error::other("failed to hash a block"))?.as_ref());
        }
        Ok(Hashes { offset, hashes })
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// What to write over a chunk with the hashes `old`. Zeros are not written over zeros, which keeps holes.
    pub(super) fn changes(&self, old: &[u8], new: &[u8]) -> Vec<Range<usize>> {
        let mut ranges: Vec<Range<usize>> = Vec::new();
        if old == new {
            return ranges;
        }
        for (page, start) in self.bytes.chunks(PAGE).zip((0..).step_by(PAGE)) {
            let [old, new] = [old, new].map(|all| all.chunks(HASH).nth(start / BLOCK).unwrap_or_default());
            if old == new || (is_zero(old) && is_zero(page)) {
                continue;
            }
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end += page.len(),
                Some(_) | None => ranges.push(start..start + page.len()),
            }
        }
        ranges
    }
}

/// For at most a block.
pub(super) fn is_zero(bytes: &[u8]) -> bool {
    ZEROS.starts_with(bytes)
}

/// The offset of the first chunk from `offset` on that is not all a hole.
pub(super) fn next_data(file: &File, offset: u64) -> io::Result<u64> {
    match seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => Ok(u64::MAX),
        found => Ok(found? / CHUNK * CHUNK),
    }
}
