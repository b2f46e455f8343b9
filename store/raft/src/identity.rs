//! The identity of a data directory: which server of which cluster it belongs to. It is written once and only changes
//! when a cluster is recovered from a lost quorum.

use std::io;

use crate::disk::Disk;
use crate::log::LogError;

pub(crate) const FILE: &str = "identity";
const MAGIC: &[u8; 8] = b"lk8s-sid";
const VERSION: u32 = 1;
const LENGTH: usize = 48;

/// The ID of the server that creates a cluster; those that join get theirs from the leader.
pub(crate) const FIRST: u64 = 1;
/// A node id that no server has.
pub(crate) const NOBODY: u64 = 0;

fn is_of_another_version(bytes: &[u8]) -> bool {
    bytes.get(..12).is_some_and(|head| head[..8] == MAGIC[..] && head[8..] != VERSION.to_le_bytes())
}

/// What the file `identity` records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) node: u64,
    pub(crate) cluster: u128,
    /// Whether the server is a witness. That never changes, because a witness's log may lack data that a full server
    /// needs.
    pub(crate) witness: bool,
    /// Whether the cluster was recovered without this server, which then is no longer a member.
    pub(crate) superseded: bool,
}

/// Flags in the file.
const IS_WITNESS: u32 = 1;
const IS_SUPERSEDED: u32 = 2;

impl Identity {
    /// Reads the identity of the directory, if it has one.
    pub(crate) fn load(disk: &dyn Disk) -> Result<Option<Self>, LogError> {
        match disk.read(FILE) {
            Ok(bytes) if is_of_another_version(&bytes) => Err(LogError::Version { file: FILE.to_owned() }),
            Ok(bytes) => Self::decode(&bytes).map(Some).ok_or_else(|| LogError::Corrupt {
                file: FILE.to_owned(),
                offset: 0,
                what: "a damaged identity".to_owned(),
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(LogError::Io { file: FILE.to_owned(), source }),
        }
    }

    /// Makes this the identity of the directory.
    pub(crate) fn save(self, disk: &dyn Disk) -> Result<(), LogError> {
        disk.replace(FILE, &self.encode()).map_err(|source| LogError::Io { file: FILE.to_owned(), source })
    }

    fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(LENGTH);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        let witness = if self.witness { IS_WITNESS } else { 0 };
        let superseded = if self.superseded { IS_SUPERSEDED } else { 0 };
        bytes.extend_from_slice(&(witness | superseded).to_le_bytes());
        bytes.extend_from_slice(&self.node.to_le_bytes());
        bytes.extend_from_slice(&self.cluster.to_le_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        bytes.resize(LENGTH, 0);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, rest) = bytes.split_at_checked(40)?;
        let sound = bytes.len() == LENGTH
            && body[..8] == MAGIC[..]
            && body[8..12] == VERSION.to_le_bytes()
            && rest[..4] == crc32c::crc32c(body).to_le_bytes();
        let flags = u32::from_le_bytes(body[12..16].try_into().ok()?);
        sound.then_some(Self {
            node: u64::from_le_bytes(body[16..24].try_into().ok()?),
            cluster: u128::from_le_bytes(body[24..40].try_into().ok()?),
            witness: flags & IS_WITNESS != 0,
            superseded: flags & IS_SUPERSEDED != 0,
        })
    }
}
