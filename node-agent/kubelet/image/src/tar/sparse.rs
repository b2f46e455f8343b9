//! The maps of sparse files (GNU tar's manual, "Sparse Formats"): the old GNU format, and PAX 0.0, 0.1 and 1.0.
//!
//! A map is a list of numbers: the offset and the length of each piece of data.

use std::collections::VecDeque;
use std::io;

use super::header::{BLOCK, Block, Header, damaged, decimal, number};

/// A piece of an entry's content. The archive has no bytes for a hole.
pub(super) struct Extent {
    pub(super) len: u64,
    pub(super) is_hole: bool,
}

/// Reads one more block, and fails when an entry has had too many.
type NextBlock<'a> = &'a mut dyn FnMut() -> io::Result<Vec<u8>>;

/// The pieces of an entry whose header was just read. A sparse file gets its real name and size.
pub(super) fn extents(
    header: &mut Header,
    block: &Block,
    next: NextBlock<'_>,
) -> io::Result<VecDeque<Extent>> {
    let mut stored = header.size;
    let real_size = header.record("GNU.sparse.size").or(header.record("GNU.sparse.realsize"));
    let (map, size) = match (header.kind, real_size) {
        (b'S', _) => (map_in_headers(block, next)?, number(&block[483..495])?),
        (b'0', Some(size)) => match header.record("GNU.sparse.major") {
            Some(b"1") => (map_in_content(&mut stored, next)?, decimal(size)?),
            Some(b"0") | None => (map_in_records(header)?, decimal(size)?),
            Some(_) => return Err(io::Error::other("a sparse file has an unknown format")),
        },
        _ if header.records.iter().any(|(key, _)| key.starts_with(b"GNU.sparse.")) => return Err(damaged()),
        _ => return Ok([Extent { len: stored, is_hole: false }].into()),
    };
    if let Some(name) = header.record("GNU.sparse.name") {
        header.path = name.to_vec();
    }
    (header.kind, header.size, header.is_sparse) = (b'0', size, true);
    from_map(&map, stored, size)
        .ok_or_else(|| io::Error::other("the map of a sparse file does not fit its data"))
}

fn from_map(map: &[u64], mut stored: u64, size: u64) -> Option<VecDeque<Extent>> {
    let (mut extents, mut end) = (VecDeque::new(), 0);
    for pair in map.chunks(2) {
        let &[offset, len] = pair else { return None };
        extents.extend([
            Extent { len: offset.checked_sub(end)?, is_hole: true },
            Extent { len, is_hole: false },
        ]);
        (end, stored) = (offset.checked_add(len)?, stored.checked_sub(len)?);
    }
    extents.push_back(Extent { len: size.checked_sub(end)?, is_hole: true });
    (stored == 0).then_some(extents)
}

/// Four pairs are in the header and 21 in each further block. The byte after them says whether another follows.
fn map_in_headers(block: &Block, next: NextBlock<'_>) -> io::Result<Vec<u64>> {
    let (mut map, mut bytes) = (Vec::new(), block[386..483].to_vec());
    loop {
        let (pairs, rest) = bytes.as_chunks::<24>();
        for pair in pairs.iter().take_while(|pair| pair[0] != 0) {
            map.extend([number(&pair[..12])?, number(&pair[12..])?]);
        }
        if rest.first().is_none_or(|is_extended| *is_extended == 0) {
            return Ok(map);
        }
        bytes = next()?;
    }
}

fn map_in_records(header: &Header) -> io::Result<Vec<u64>> {
    let is_map =
        |key: &[u8]| matches!(key, b"GNU.sparse.map" | b"GNU.sparse.offset" | b"GNU.sparse.numbytes");
    let records = header.records.iter().filter(|(key, value)| is_map(key) && !value.is_empty());
    records.flat_map(|(_, value)| value.split(|byte| *byte == b',')).map(decimal).collect()
}

/// Blocks before the data have a number in each line, the first being the count of pairs.
fn map_in_content(stored: &mut u64, next: NextBlock<'_>) -> io::Result<Vec<u64>> {
    let (mut numbers, mut line) = (Vec::new(), Vec::new());
    loop {
        *stored = stored.checked_sub(BLOCK as u64).ok_or_else(damaged)?;
        for byte in next()? {
            if byte != b'\n' {
                line.push(byte);
                continue;
            }
            numbers.push(decimal(&std::mem::take(&mut line))?);
            if numbers.len() as u64 > 2 * numbers[0] {
                return Ok(numbers.split_off(1));
            }
        }
    }
}
