//! A segment of the log: a file preallocated with zeros, into which a header and then records are written from the
//! start.
//!
//! | bytes of the header | content |
//! |---|---|
//! | 0..8 | `lk8s-log` |
//! | 8..12 | version |
//! | 12..16 | zero |
//! | 16..24 | sequence, as in the file's name |
//! | 24..28 | CRC-32C of the above |
//! | 28..64 | zero |

use super::LogError;
use super::record::{self, Found, Kind, Position};

pub(crate) const HEADER: usize = 64;
const MAGIC: &[u8; 8] = b"lk8s-log";
const VERSION: u32 = 1;
/// The alignment of records in bytes.
const STEP: usize = 8;

/// The file name of the segment with this sequence number.
pub(crate) fn name(sequence: u64) -> String {
    format!("log-{sequence:016x}.seg")
}

/// The sequence number in a file name; `None` if it is not the name of a segment.
pub(crate) fn sequence(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("log-")?.strip_suffix(".seg")?;
    u64::from_str_radix(digits, 16).ok()
}

pub(crate) fn header(sequence: u64) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    header[..8].copy_from_slice(MAGIC);
    header[8..12].copy_from_slice(&VERSION.to_le_bytes());
    header[16..24].copy_from_slice(&sequence.to_le_bytes());
    let checksum = crc32c::crc32c(&header[..24]);
    header[24..28].copy_from_slice(&checksum.to_le_bytes());
    header
}

/// A record and its location in the segment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Placed {
    pub(crate) kind: Kind,
    pub(crate) position: Position,
    /// The offset of the payload in the segment.
    pub(crate) offset: usize,
    pub(crate) length: usize,
}

/// The result of reading a segment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Scan {
    pub(crate) records: Vec<Placed>,
    /// The offset for the next record.
    pub(crate) end: usize,
    /// If the last write is incomplete: the reason, and the offset at which its remains end.
    pub(crate) torn: Option<(&'static str, usize)>,
}

/// Reads all records of a segment. Fails if data is damaged that had been durable.
pub(crate) fn scan(bytes: &[u8], sequence: u64) -> Result<Scan, LogError> {
    let corrupt =
        |offset: usize, what: &str| LogError::Corrupt { file: name(sequence), offset, what: what.to_owned() };
    // A segment is renamed to its final name after its header is durable, so a bad header is damage and not a torn
    // write.
    let expected = header(sequence);
    match bytes.get(..HEADER) {
        Some(found) if found == expected => {}
        Some(found) if found[..8] == MAGIC[..] && found[8..12] != expected[8..12] => {
            let sound = found[24..28] == crc32c::crc32c(&found[..24]).to_le_bytes();
            return Err(match sound {
                true => LogError::Version { file: name(sequence) },
                false => corrupt(8, "a bad header"),
            });
        }
        Some(_) | None => return Err(corrupt(0, "a bad header")),
    }
    let mut records = Vec::new();
    let mut end = HEADER;
    let reason = loop {
        match record::parse(bytes, end, sequence) {
            Found::Record { kind, position, payload, next, .. } => {
                records.push(Placed { kind, position, offset: payload.start, length: payload.len() });
                end = next;
            }
            Found::Unwritten => break "a hole",
            Found::Bad(reason) => break reason,
        }
    };
    let rest = bytes.get(end..).unwrap_or_default();
    let Some(last) = rest.iter().rposition(|byte| *byte != 0) else {
        return Ok(Scan { records, end, torn: None });
    };
    let remains = (end + last + 1).min(bytes.len());
    if proves_durable(bytes, end, remains, sequence) {
        return Err(corrupt(end, reason));
    }
    Ok(Scan { records, end, torn: Some((reason, remains)) })
}

/// Whether an intact record after `end` shows, by its batch, that the bytes at `end` had been synced before.
fn proves_durable(bytes: &[u8], end: usize, remains: usize, sequence: u64) -> bool {
    (end + STEP..remains).step_by(STEP).any(|at| {
        let found = record::parse(bytes, at, sequence);
        matches!(found, Found::Record { batch, .. } if batch > end)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::record::Record;

    fn record(index: u64, size: usize) -> Record {
        Record {
            kind: Kind::Command,
            position: Position { term: 1, index },
            payload: vec![b'x'; size].into(),
        }
    }

    /// A segment with two writes: records 1 and 2, then 3 and 4.
    fn segment() -> (Vec<u8>, Vec<usize>) {
        let mut bytes = header(7).to_vec();
        let mut starts = Vec::new();
        for batch in [[1, 2], [3, 4]] {
            let start = u32::try_from(bytes.len()).unwrap();
            for index in batch {
                starts.push(bytes.len());
                record::encode(&mut bytes, &record(index, 13), 7, start);
            }
        }
        bytes.resize(1024, 0);
        (bytes, starts)
    }

    #[test]
    fn records_come_back() {
        let (bytes, _) = segment();
        let scan = scan(&bytes, 7).unwrap();
        let indices: Vec<_> = scan.records.iter().map(|r| r.position.index).collect();
        assert_eq!((indices, scan.torn), (vec![1, 2, 3, 4], None));
    }

    #[test]
    fn damage_before_a_later_write_is_refused_with_its_offset() {
        let (bytes, starts) = segment();
        for at in starts[0]..starts[2] {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            // Padding between records is not checked, so a changed bit there is no error.
            let Err(error) = scan(&damaged, 7) else {
                assert_eq!(damaged[at], 0x10, "byte {at}");
                continue;
            };
            let start = if at < starts[1] { starts[0] } else { starts[1] };
            assert!(
                error.to_string().contains(&format!("byte {start} of log-0000000000000007.seg")),
                "{error}"
            );
        }
    }

    #[test]
    fn damage_within_the_last_write_is_a_torn_tail() {
        let (bytes, starts) = segment();
        let mut torn = bytes.clone();
        torn[starts[2] + 40] ^= 0x10;
        let scan = scan(&torn, 7).unwrap();
        assert_eq!(scan.end, starts[2]);
        assert_eq!(scan.torn.unwrap().0, "a checksum that does not match");
    }

    #[test]
    fn a_zeroed_record_before_a_later_write_is_damage() {
        let (mut bytes, starts) = segment();
        bytes[starts[1]..starts[2]].fill(0);
        assert!(scan(&bytes, 7).is_err());
    }

    #[test]
    fn another_version_is_no_damage() {
        let (mut bytes, _) = segment();
        bytes[8] = 9;
        assert!(matches!(scan(&bytes, 7), Err(LogError::Corrupt { .. })));
        let checksum = crc32c::crc32c(&bytes[..24]);
        bytes[24..28].copy_from_slice(&checksum.to_le_bytes());
        assert!(matches!(scan(&bytes, 7), Err(LogError::Version { .. })));
    }

    #[test]
    fn a_record_of_another_segment_is_not_taken() {
        let (mut bytes, starts) = segment();
        bytes[..HEADER].copy_from_slice(&header(8));
        assert_eq!(scan(&bytes, 8).unwrap().end, starts[0]);
    }
}
