//! The records of a connection, a spool and a journal, in protobuf, each after its length in 32 bits, big endian.
//!
//! ```text
//! changes = { Volume { Detach | Create | Link | Open { Chunk } | Metadata } } End
//! ```
//!
//! A listing is the changes that would create a tree, without the data. A file is named by its *place*: its path below the root,
//! or a slash and its path below the directory of detached files.

use std::io::{self, Read, Write};

use prost::{Message, Oneof};

use crate::archive::format::{Extent, Metadata, Size};

/// It has all extended attributes of a file.
const MAX_RECORD: usize = 4 << 20;
/// `NAME_MAX`.
const MAX_NAME: usize = 255;

#[derive(Clone, PartialEq, Message)]
struct Frame {
    #[prost(oneof = "Record", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14")]
    record: Option<Record>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Record {
    #[prost(message, tag = "1")]
    Hello(Hello),
    /// Asks for a pass of a move; `true` for one in which nothing may change.
    #[prost(bool, tag = "2")]
    Pass(bool),
    /// Instead of such a pass: who may still write.
    #[prost(string, tag = "3")]
    Busy(String),
    /// The volume that the next changes are for, by its position in [`Hello`].
    #[prost(uint32, tag = "4")]
    Volume(u32),
    /// Moves a name out of the tree. It can come back until [`Self::End`], which removes it. No other change frees a name.
    #[prost(message, tag = "5")]
    Detach(Places),
    /// An empty file. Only its type, device and link target count.
    #[prost(message, tag = "6")]
    Create(Entry),
    /// Gives a file another name, or moves a detached directory back.
    #[prost(message, tag = "7")]
    Link(Places),
    /// Sets the size of a regular file, and makes it the one that chunks are for.
    #[prost(message, tag = "8")]
    Open(Open),
    #[prost(message, tag = "9")]
    Chunk(Chunk),
    #[prost(message, tag = "10")]
    Metadata(Entry),
    #[prost(message, tag = "11")]
    End(End),
    /// The target of a standby has the round on its disk.
    #[prost(message, tag = "12")]
    Done(()),
    /// Between any two records: the content that a pass has got through. It keeps the connection alive.
    #[prost(uint64, tag = "13")]
    Progress(u64),
    /// Instead of any other record.
    #[prost(string, tag = "14")]
    Failure(String),
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Hello {
    /// Of the blocks' hashes.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(string, repeated, tag = "2")]
    pub(super) volumes: Vec<String>,
    /// Of all of them.
    #[prost(message, required, tag = "3")]
    pub(super) size: Size,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Places {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) from: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) to: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) place: Vec<u8>,
    #[prost(message, required, tag = "2")]
    pub(super) metadata: Metadata,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Open {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) place: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(super) size: u64,
}

/// What has changed in one chunk of a file.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Chunk {
    #[prost(uint64, tag = "1")]
    pub(super) offset: u64,
    /// Of all its blocks, without the blocks of zeros at its end.
    #[prost(bytes = "vec", tag = "2")]
    pub(super) hashes: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    pub(super) writes: Vec<Data>,
    #[prost(message, repeated, tag = "4")]
    pub(super) holes: Vec<Extent>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Data {
    #[prost(uint64, tag = "1")]
    pub(super) offset: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) bytes: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct End {
    /// Of a round, in nanoseconds since 1970.
    #[prost(int64, tag = "1")]
    pub(super) moment: i64,
    /// Whether the round has nothing to store.
    #[prost(bool, tag = "2")]
    pub(super) is_idle: bool,
    #[prost(bool, tag = "3")]
    pub(super) is_last: bool,
    /// Of the source's index, after the first pass of a move.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) digest: Vec<u8>,
}

pub(super) fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the other node has sent an invalid record")
}

impl Record {
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut bytes = Vec::new();
        self.append_to(&mut bytes)?;
        out.write_all(&bytes)
    }

    pub(super) fn append_to(&self, bytes: &mut Vec<u8>) -> io::Result<()> {
        let length = self.encoded_len();
        let header = u32::try_from(length).ok().filter(|_| length <= MAX_RECORD);
        let header = header.ok_or_else(|| io::Error::other("its path or its attributes are too long"))?;
        bytes.reserve(length + 4);
        bytes.extend_from_slice(&header.to_be_bytes());
        self.encode(bytes);
        Ok(())
    }

    /// Every place in the result consists of plain names.
    pub(super) fn read(input: &mut dyn Read) -> io::Result<Self> {
        let mut header = [0; 4];
        input.read_exact(&mut header)?;
        let length = usize::try_from(u32::from_be_bytes(header)).ok().filter(|it| *it <= MAX_RECORD);
        let mut bytes = vec![0; length.ok_or_else(invalid)?];
        input.read_exact(&mut bytes)?;
        let frame = Frame::decode(bytes.as_slice()).ok();
        frame.and_then(|frame| frame.record).filter(Self::has_valid_places).ok_or_else(invalid)
    }

    /// The bytes of content in it.
    pub(super) fn data_length(&self) -> u64 {
        let Self::Chunk(chunk) = self else { return 0 };
        chunk.writes.iter().map(|data| data.bytes.len() as u64).sum()
    }

    fn has_valid_places(&self) -> bool {
        match self {
            Self::Detach(Places { from, to }) => is_path(from) && to.strip_prefix(b"/").is_some_and(is_name),
            Self::Link(Places { from, to }) => {
                is_path(from.strip_prefix(b"/").unwrap_or(from)) && is_path(to)
            }
            Self::Create(Entry { place, .. }) | Self::Open(Open { place, .. }) => is_path(place),
            Self::Metadata(Entry { place, .. }) => place.is_empty() || is_path(place),
            Self::Hello(_) | Self::Pass(_) | Self::Busy(_) | Self::Volume(_) | Self::Chunk(_) => true,
            Self::End(_) | Self::Done(()) | Self::Progress(_) | Self::Failure(_) => true,
        }
    }
}

fn is_path(path: &[u8]) -> bool {
    path.split(|byte| *byte == b'/').all(is_name)
}

fn is_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..")
        && name.len() <= MAX_NAME
        && !name.contains(&0)
        && !name.contains(&b'/')
}
