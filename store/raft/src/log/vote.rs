//! Persists this server's Raft vote in a file with two slots that are written alternately.
//!
//! Saving a vote takes one overwrite and one sync. Replacing the file instead would make an election wait until the
//! file system has committed its journal and everything else that was written meanwhile. After a crash, either the new
//! vote or the one before it is found.

use std::io;

use super::{LogError, segment};
use crate::disk::{Disk, DiskFile};

pub(super) const FILE: &str = "vote";
const MAGIC: &[u8; 8] = b"lk8svote";
const VERSION: u32 = 2;
const LENGTH: usize = 44;
/// Version 1 held a single vote without a number.
const FIRST_VERSION: u32 = 1;
const FIRST_LENGTH: usize = 40;
/// Distance between the two slots in bytes. A disk writes at most this much at once, so a torn write never damages
/// both.
const DISTANCE: usize = 4096;

/// The term and the node that this server voted for or follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ballot {
    pub(crate) term: u64,
    pub(crate) node: u64,
    /// Whether a quorum elected that node.
    pub(crate) elected: bool,
}

impl Ballot {
    /// Encodes the vote. `number` grows with every vote and tells which slot is newer.
    fn encode(self, number: u64) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(LENGTH);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&u32::from(self.elected).to_le_bytes());
        bytes.extend_from_slice(&self.term.to_le_bytes());
        bytes.extend_from_slice(&self.node.to_le_bytes());
        bytes.extend_from_slice(&number.to_le_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<(u64, Self)> {
        let body = sound(bytes, VERSION, LENGTH - 4)?;
        Some((number(body, 32)?, Self::read(body)?))
    }

    /// Decodes a file of version 1.
    fn decode_first(bytes: &[u8]) -> Option<Self> {
        let body = sound(bytes, FIRST_VERSION, FIRST_LENGTH - 8);
        body.filter(|_| bytes.len() == FIRST_LENGTH).and_then(Self::read)
    }

    fn read(body: &[u8]) -> Option<Self> {
        Some(Self { elected: body[12] == 1, term: number(body, 16)?, node: number(body, 24)? })
    }
}

/// The bytes before the checksum, if magic, version and checksum are right.
fn sound(bytes: &[u8], version: u32, length: usize) -> Option<&[u8]> {
    let (body, rest) = bytes.split_at_checked(length)?;
    let sound = body[..8] == MAGIC[..]
        && body[8..12] == version.to_le_bytes()
        && rest.get(..4)? == crc32c::crc32c(body).to_le_bytes();
    sound.then_some(body)
}

fn number(body: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(body.get(at..at + 8)?.try_into().ok()?))
}

/// The open vote file.
pub(super) struct Votes {
    file: Box<dyn DiskFile>,
    /// The number of the last saved vote.
    last: u64,
}

impl Votes {
    /// Opens the file and finds the last vote, or creates the file on a new disk.
    pub(super) fn open(disk: &dyn Disk) -> Result<(Self, Option<Ballot>), LogError> {
        let failed = |source| LogError::Io { file: FILE.to_owned(), source };
        let bytes = match disk.read(FILE) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // The vote file is created before the first segment, so if there are segments it must exist.
                if disk.list().map_err(failed)?.iter().any(|name| segment::sequence(name).is_some()) {
                    let what = "a missing vote".to_owned();
                    return Err(LogError::Corrupt { file: FILE.to_owned(), offset: 0, what });
                }
                let room = vec![0; DISTANCE + LENGTH];
                disk.replace(FILE, &room).map_err(failed)?;
                room
            }
            Err(error) => return Err(failed(error)),
        };
        if let Some(ballot) = Ballot::decode_first(&bytes) {
            let mut room = vec![0; DISTANCE + LENGTH];
            room[..LENGTH].copy_from_slice(&ballot.encode(0));
            disk.replace(FILE, &room).map_err(failed)?;
            return Self::open(disk);
        }
        let mut newest = None;
        for offset in [0, DISTANCE] {
            let place = bytes.get(offset..offset + LENGTH).unwrap_or_default();
            if place.len() == LENGTH && place.iter().all(|byte| *byte == 0) {
                continue;
            }
            if place.len() == LENGTH && place[..8] == MAGIC[..] && place[8..12] != VERSION.to_le_bytes() {
                return Err(LogError::Version { file: FILE.to_owned() });
            }
            // Falling back to the older vote would be unsafe: a server that forgets a vote may vote twice in one term.
            let found = Ballot::decode(place).ok_or_else(|| LogError::Corrupt {
                file: FILE.to_owned(),
                offset,
                what: "a damaged vote".to_owned(),
            })?;
            if newest.is_none_or(|(number, _)| number < found.0) {
                newest = Some(found);
            }
        }
        let file = disk.open(FILE).map_err(failed)?;
        let last = newest.map_or(0, |(number, _)| number);
        Ok((Self { file, last }, newest.map(|(_, ballot)| ballot)))
    }

    /// Makes a vote durable.
    pub(super) fn save(&mut self, ballot: Ballot) -> io::Result<()> {
        let number = self.last + 1;
        let place = if number.is_multiple_of(2) { 0 } else { DISTANCE };
        self.file.write_at(place as u64, &ballot.encode(number))?;
        self.file.sync()?;
        self.last = number;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Crash, MemoryDisk};

    fn vote(term: u64) -> Ballot {
        Ballot { term, node: u64::MAX, elected: term.is_multiple_of(2) }
    }

    #[test]
    fn the_last_vote_comes_back_whenever_the_machine_crashes() {
        let disk = MemoryDisk::new();
        let (mut votes, none) = Votes::open(&disk).unwrap();
        assert_eq!(none, None);
        for term in 1..=5 {
            votes.save(vote(term)).unwrap();
            assert_eq!(Votes::open(&disk.crashed(Crash::Lose)).unwrap().1, Some(vote(term)));
            // The next vote is written but not yet synced.
            disk.fail_at(disk.operations() + 1);
            votes.save(vote(9)).unwrap_err();
            disk.fail_at(u64::MAX);
            for (crash, left) in [(Crash::Lose, vote(term)), (Crash::Keep, vote(9))] {
                assert_eq!(Votes::open(&disk.crashed(crash)).unwrap().1, Some(left), "{crash:?}");
            }
        }
    }

    #[test]
    fn a_vote_of_the_first_version_counts() {
        let disk = MemoryDisk::new();
        let mut first = vote(7).encode(0);
        first.truncate(32);
        first[8] = 1;
        first.extend_from_slice(&crc32c::crc32c(&first).to_le_bytes());
        first.resize(FIRST_LENGTH, 0);
        disk.replace(FILE, &first).unwrap();
        let (mut votes, found) = Votes::open(&disk).unwrap();
        assert_eq!(found, Some(vote(7)));
        votes.save(vote(8)).unwrap();
        assert_eq!(Votes::open(&disk).unwrap().1, Some(vote(8)));
    }

    #[test]
    fn a_damaged_vote_is_refused() {
        let disk = MemoryDisk::new();
        let (mut votes, _) = Votes::open(&disk).unwrap();
        votes.save(vote(1)).unwrap();
        for at in 0..LENGTH {
            for place in [0, DISTANCE] {
                let disk = disk.crashed(Crash::Keep);
                disk.flip(FILE, place + at);
                assert!(Votes::open(&disk).is_err(), "byte {at} at {place}");
            }
        }
    }
}
