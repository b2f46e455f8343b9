//! The file format of snapshots. Files are written and read in pieces, so that a snapshot is never in memory as a
//! whole.
//!
//! | bytes | what |
//! |---|---|
//! | 0..8 | `lk8ssnap`, or `lk8snote` for a witness, which has no store |
//! | 8..12 | version |
//! | 12..16 | 1 if an entry was applied |
//! | 16..32 | term and index of the last entry applied |
//! | 32..36 | 1 if the membership comes from a log entry |
//! | 36..40 | length of the membership |
//! | 40..56 | term and index of the membership's entry |
//! | 56.. | membership, then the store |
//! | last 4 | CRC-32C of all preceding bytes |
//!
//! Integers are little-endian.

use std::io::{self, Read, Write};

use litek8s_store::codec::Reader;
use litek8s_store::{Limits, Store};

use super::{SnapshotError, State};
use crate::disk::DiskFile;
use crate::log::Position;
use crate::membership;
use crate::types::{LogId, SnapshotMeta, StoredMembership};

const MAGIC: &[u8; 8] = b"lk8ssnap";
const WITNESS: &[u8; 8] = b"lk8snote";
const VERSION: u32 = 1;
const HEADER: usize = 56;
const CHECKSUM: usize = 4;
/// The size of reads and writes in bytes.
const PIECE: usize = 1 << 20;

/// A reader of a snapshot from its first byte.
pub type Opened = io::Result<Box<dyn Read + Send>>;

/// Encodes the snapshot that a witness gets: position and membership without a store.
pub(crate) fn notes(meta: &SnapshotMeta) -> io::Result<Vec<u8>> {
    let state = State {
        applied: meta.last_log_id,
        membership: meta.last_membership.clone(),
        ..State::empty(Limits::default(), true)
    };
    let mut bytes = Vec::new();
    write(&mut bytes, &state)?;
    Ok(bytes)
}

/// Writes a whole snapshot, with its checksum.
pub(crate) fn write(to: &mut dyn Write, state: &State) -> io::Result<()> {
    let mut summed = crc32c::Crc32cWriter::new(&mut *to);
    encode(&mut summed, state)?;
    let checksum = summed.crc32c();
    to.write_all(&checksum.to_le_bytes())
}

pub(super) fn encode(file: &mut dyn Write, state: &State) -> io::Result<()> {
    let members = membership::encode(state.membership.membership());
    let length = u32::try_from(members.len()).map_err(io::Error::other)?;
    file.write_all(if state.witness { WITNESS } else { MAGIC })?;
    file.write_all(&VERSION.to_le_bytes())?;
    write_position(file, state.applied, None)?;
    write_position(file, *state.membership.log_id(), Some(length))?;
    file.write_all(&members)?;
    if state.witness { Ok(()) } else { state.store.encode(file) }
}

/// Writes the position of an entry: a flag whether there is one, `length` if given, the term and the index.
fn write_position(file: &mut dyn Write, id: Option<LogId>, length: Option<u32>) -> io::Result<()> {
    let position = id.map(Position::from);
    file.write_all(&u32::from(position.is_some()).to_le_bytes())?;
    if let Some(length) = length {
        file.write_all(&length.to_le_bytes())?;
    }
    let Position { term, index } = position.unwrap_or(Position { term: 0, index: 0 });
    file.write_all(&term.to_le_bytes())?;
    file.write_all(&index.to_le_bytes())
}

/// Reads a whole snapshot and verifies its checksum, without decoding it.
pub fn check(snapshot: impl Read) -> io::Result<()> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the checksum does not match");
    checked_length(snapshot)?.map(drop).ok_or_else(damaged)
}

/// The number of bytes before the checksum; `None` if the checksum does not match.
fn checked_length(mut from: impl Read) -> io::Result<Option<usize>> {
    let (mut sum, mut length, mut bytes) = (0_u32, 0, Vec::new());
    loop {
        let rest = bytes.len();
        let read = from.by_ref().take(PIECE as u64).read_to_end(&mut bytes)?;
        if read == 0 {
            return Ok((bytes[..] == sum.to_le_bytes()).then_some(length));
        }
        // The last four bytes read so far may be the checksum.
        let summed = (rest + read).saturating_sub(CHECKSUM);
        sum = crc32c::crc32c_append(sum, &bytes[..summed]);
        length += summed;
        bytes.drain(..summed);
    }
}

/// Decodes a snapshot. `open` is called twice: the first pass verifies the checksum, so that damaged bytes are never
/// decoded.
pub(crate) fn decode(file: &str, open: impl Fn() -> Opened, limits: Limits) -> Result<State, SnapshotError> {
    let failed = |source| SnapshotError::Io { file: file.to_owned(), source };
    let damaged = |what: &str| SnapshotError::Corrupt { file: file.to_owned(), what: what.to_owned() };
    let length = match open().and_then(checked_length) {
        // A disk that encrypts notices damage before the checksum does.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(damaged(&error.to_string())),
        length => length.map_err(failed)?,
    };
    let length = length.ok_or_else(|| damaged("the checksum does not match"))?;
    let mut from = Reader::of(open().map_err(failed)?, length);
    let head = from.take(HEADER).map_err(|_| damaged("too short"))?;
    let witness = head[..8] == WITNESS[..];
    if !witness && head[..8] != MAGIC[..] {
        return Err(damaged("not a snapshot"));
    }
    if head[8..12] != VERSION.to_le_bytes() {
        return Err(SnapshotError::Version { file: file.to_owned() });
    }
    let number = |at: usize| head[at..at + 8].iter().rev().fold(0, |all, byte| all << 8 | u64::from(*byte));
    let position = |flag: usize, at: usize| -> Option<LogId> {
        (head[flag] == 1).then(|| Position { term: number(at), index: number(at + 8) }.into())
    };
    let members = u32::from_le_bytes([head[36], head[37], head[38], head[39]]) as usize;
    let members = from.take(members).and_then(membership::decode);
    let members = members.map_err(|error| damaged(&error.to_string()))?;
    let store = match witness {
        true => Ok(Store::new(limits)),
        false => Store::decode(from, limits),
    };
    Ok(State {
        store: store.map_err(|error| damaged(&error.to_string()))?,
        applied: position(12, 16),
        membership: StoredMembership::new(position(32, 40), members),
        witness,
    })
}

/// Reads a [`DiskFile`] sequentially.
pub(crate) struct InOrder {
    file: Box<dyn DiskFile>,
    at: u64,
    size: u64,
}

impl InOrder {
    pub(crate) fn new(file: Box<dyn DiskFile>) -> io::Result<Self> {
        Ok(Self { size: file.size()?, file, at: 0 })
    }
}

impl Read for InOrder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.size - self.at).unwrap_or(usize::MAX);
        let length = left.min(buffer.len());
        self.file.read_at(self.at, &mut buffer[..length])?;
        self.at += length as u64;
        Ok(length)
    }
}

/// Writes a [`DiskFile`] sequentially in large pieces, followed by a checksum.
pub(crate) struct Checked {
    file: Box<dyn DiskFile>,
    buffer: Vec<u8>,
    written: u64,
    checksum: u32,
}

impl Checked {
    pub(crate) fn new(file: Box<dyn DiskFile>) -> Self {
        Self { file, buffer: Vec::new(), written: 0, checksum: 0 }
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.flush()?;
        self.file.write_at(self.written, &self.checksum.to_le_bytes())?;
        self.file.sync()
    }
}

impl Write for Checked {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= PIECE {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.checksum = crc32c::crc32c_append(self.checksum, &self.buffer);
        self.file.write_at(self.written, &self.buffer)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
