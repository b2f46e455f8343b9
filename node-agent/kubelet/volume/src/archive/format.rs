//! The stream: its version, and then records in protobuf, each after its length. Both numbers are 32 bits, big endian.
//!
//! ```text
//! stream    = Size directory End
//! directory = { File | File { Data } Close | Link | Enter directory } Close
//! ```

use std::io::{self, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use prost::{Message, Oneof};

const VERSION: u32 = 1;
/// The most content after one record.
pub(super) const MAX_DATA: usize = 256 << 10;
/// The largest record, which has all extended attributes of a file.
const MAX_RECORD: u32 = 16 << 20;
/// How often a sender writes while it has nothing to send.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Message)]
struct Frame {
    /// `None` keeps the connection alive.
    #[prost(oneof = "Record", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    record: Option<Record>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Record {
    #[prost(message, tag = "1")]
    Size(Size),
    /// Anything but a directory. A regular file stays open.
    #[prost(message, tag = "2")]
    File(Name),
    /// Its bytes follow the record.
    #[prost(message, tag = "3")]
    Data(Extent),
    /// Another name of an earlier file.
    #[prost(message, tag = "4")]
    Link(Name),
    /// A new directory, which becomes the current one.
    #[prost(bytes = "vec", tag = "5")]
    Enter(Vec<u8>),
    /// Ends the open file, or else the current directory.
    #[prost(message, tag = "6")]
    Close(Metadata),
    /// The tree's digest.
    #[prost(bytes = "vec", tag = "7")]
    End(Vec<u8>),
    /// Instead of any other record.
    #[prost(string, tag = "8")]
    Failure(String),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Size {
    #[prost(uint64, tag = "1")]
    pub(crate) allocated: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) inodes: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) content: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Name {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) name: Vec<u8>,
    /// The number of a file that has several names.
    #[prost(uint64, optional, tag = "2")]
    pub(super) link: Option<u64>,
    /// `None` for a regular file.
    #[prost(message, optional, tag = "3")]
    pub(super) special: Option<Metadata>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Extent {
    #[prost(uint64, tag = "1")]
    pub(crate) offset: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) length: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Metadata {
    /// With the file's type.
    #[prost(uint32, tag = "1")]
    pub(crate) mode: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) uid: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) gid: u32,
    #[prost(int64, tag = "4")]
    pub(crate) mtime: i64,
    #[prost(int32, tag = "5")]
    pub(crate) mtime_nsec: i32,
    #[prost(int64, tag = "6")]
    pub(crate) atime: i64,
    #[prost(int32, tag = "7")]
    pub(crate) atime_nsec: i32,
    /// Of a regular file.
    #[prost(uint64, tag = "8")]
    pub(crate) size: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) device: u64,
    /// Of a symbolic link.
    #[prost(bytes = "vec", tag = "10")]
    pub(crate) target: Vec<u8>,
    /// Sorted by name.
    #[prost(message, repeated, tag = "11")]
    pub(crate) attributes: Vec<Attribute>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Attribute {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) value: Vec<u8>,
}

pub(crate) fn invalid() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the archive is invalid")
}

pub(super) struct Writer<'a> {
    out: &'a mut dyn Write,
    flushed: Instant,
}

impl<'a> Writer<'a> {
    pub(super) fn new(out: &'a mut dyn Write) -> io::Result<Self> {
        out.write_all(&VERSION.to_be_bytes())?;
        Ok(Self { out, flushed: Instant::now() })
    }

    pub(super) fn put(&mut self, record: Record) -> io::Result<()> {
        self.keep_alive()?;
        self.frame(Some(record))
    }

    pub(super) fn data(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.put(Record::Data(Extent { offset, length: bytes.len() as u64 }))?;
        self.out.write_all(bytes)
    }

    pub(super) fn keep_alive(&mut self) -> io::Result<()> {
        if self.flushed.elapsed() < KEEPALIVE_INTERVAL {
            return Ok(());
        }
        self.frame(None)?;
        self.flush()
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.flushed = Instant::now();
        self.out.flush()
    }

    fn frame(&mut self, record: Option<Record>) -> io::Result<()> {
        let bytes = Frame { record }.encode_to_vec();
        self.out.write_all(&u32::try_from(bytes.len()).map_err(io::Error::other)?.to_be_bytes())?;
        self.out.write_all(&bytes)
    }
}

pub(super) struct Reader<'a> {
    input: &'a mut dyn Read,
    buffer: Vec<u8>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(input: &'a mut dyn Read) -> io::Result<Self> {
        let mut reader = Self { input, buffer: vec![0; MAX_DATA] };
        match reader.number()? {
            VERSION => Ok(reader),
            other => Err(io::Error::other(format!(
                "the archive has version {other}, and this node reads {VERSION}"
            ))),
        }
    }

    /// The next record. The sender's failure is an error.
    pub(super) fn record(&mut self) -> io::Result<Record> {
        loop {
            let length = self.number()?;
            match Frame::decode(self.bytes(length.into())?).map_err(|_| invalid())?.record {
                Some(Record::Failure(cause)) => {
                    return Err(io::Error::other(format!("at the source: {cause}")));
                }
                Some(record) => return Ok(record),
                None => {}
            }
        }
    }

    pub(super) fn data(&mut self, extent: &Extent) -> io::Result<&[u8]> {
        self.bytes(extent.length)
    }

    fn number(&mut self) -> io::Result<u32> {
        self.bytes(4)?.try_into().map(u32::from_be_bytes).map_err(|_| invalid())
    }

    fn bytes(&mut self, length: u64) -> io::Result<&[u8]> {
        let length =
            usize::try_from(length).ok().filter(|_| length <= u64::from(MAX_RECORD)).ok_or_else(invalid)?;
        self.buffer.resize(self.buffer.len().max(length), 0);
        match self.input.read_exact(&mut self.buffer[..length]) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                Err(io::Error::other("the archive is incomplete"))
            }
            result => result.map(|()| &self.buffer[..length]),
        }
    }
}
