//! The records of an index and of a connection, in protobuf, each after its length in 32 bits, big endian. Names are
//! sorted, and the root's is empty.
//!
//! ```text
//! index   = Entry { Entry { Hashes } | index } Close
//! changes = Entry { Entry { Data | Hashes } | Remove | changes } Close
//! ```

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::time::{Duration, Instant};

use prost::{Message, Oneof};
use rustix::fs::FileType;

use crate::archive::format::{Extent, MAX_RECORD, Metadata, Size, invalid};

const BUFFER: usize = 64 << 10;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, PartialEq, Message)]
struct Frame {
    #[prost(oneof = "Record", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    record: Option<Record>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Record {
    #[prost(message, tag = "1")]
    Hello(Hello),
    /// Asks for a pass; `true` for one in which nothing may change.
    #[prost(bool, tag = "2")]
    Pass(bool),
    /// Instead of such a pass: who may still write.
    #[prost(string, tag = "3")]
    Busy(String),
    /// A file, or a directory that becomes the current one.
    #[prost(message, tag = "4")]
    Entry(Entry),
    #[prost(message, tag = "5")]
    Hashes(Hashes),
    /// Its bytes follow the record.
    #[prost(message, tag = "6")]
    Data(Extent),
    /// A name, with all that is below it.
    #[prost(bytes = "vec", tag = "7")]
    Remove(Vec<u8>),
    /// Ends the current directory.
    #[prost(message, tag = "8")]
    Close(()),
    #[prost(message, tag = "9")]
    End(Digests),
    /// Between any two records: the content that the pass has got through. It keeps the connection alive.
    #[prost(uint64, tag = "10")]
    Progress(u64),
    /// Instead of any other record.
    #[prost(string, tag = "11")]
    Failure(String),
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Hello {
    /// Of the blocks' hashes.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(message, required, tag = "2")]
    pub(super) size: Size,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) name: Vec<u8>,
    /// Empty for a further name of a file.
    #[prost(message, required, tag = "2")]
    pub(super) metadata: Metadata,
    /// For such a name, the path of the first.
    #[prost(bytes = "vec", tag = "3")]
    pub(super) link: Vec<u8>,
    /// In the source's index: differs after any change of the file. `None` if that cannot be relied on.
    #[prost(fixed64, optional, tag = "4")]
    pub(super) stamp: Option<u64>,
    /// Among changes: whether it is created, and not updated.
    #[prost(bool, tag = "5")]
    pub(super) is_new: bool,
}

impl Entry {
    pub(super) fn is_directory(&self) -> bool {
        self.metadata.kind() == FileType::Directory
    }
}

/// Those of the blocks of one chunk. An index leaves out the chunks of zeros.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Hashes {
    #[prost(uint64, tag = "1")]
    pub(super) offset: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) hashes: Vec<u8>,
}

/// SHA-256 of the two parts of an index.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Digests {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) entries: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) content: Vec<u8>,
}

pub(super) struct Output<'a> {
    out: BufWriter<Box<dyn Write + 'a>>,
    buffer: Vec<u8>,
    flushed: Instant,
}

impl<'a> Output<'a> {
    pub(super) fn new(out: impl Write + 'a) -> Self {
        Self {
            out: BufWriter::with_capacity(BUFFER, Box::new(out)),
            buffer: Vec::new(),
            flushed: Instant::now(),
        }
    }

    pub(super) fn put(&mut self, record: &Record) -> io::Result<()> {
        self.buffer.clear();
        record.encode(&mut self.buffer);
        self.out.write_all(&u32::try_from(self.buffer.len()).map_err(io::Error::other)?.to_be_bytes())?;
        self.out.write_all(&self.buffer)
    }

    pub(super) fn data(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.put(&Record::Data(Extent { offset, length: bytes.len() as u64 }))?;
        self.out.write_all(bytes)
    }

    /// Writes a record that the other end waits for.
    pub(super) fn send(&mut self, record: &Record) -> io::Result<()> {
        self.put(record).and_then(|()| self.flush())
    }

    /// Sends it if it is due.
    pub(super) fn progress(&mut self, bytes: u64) -> io::Result<()> {
        if self.flushed.elapsed() < PROGRESS_INTERVAL { Ok(()) } else { self.send(&Record::Progress(bytes)) }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.flushed = Instant::now();
        self.out.flush()
    }
}

pub(super) struct Input<'a> {
    input: BufReader<Box<dyn Read + 'a>>,
    buffer: Vec<u8>,
    peeked: Option<Record>,
    /// Gets each [`Record::Progress`].
    on_progress: Box<dyn Fn(u64) + 'a>,
}

impl<'a> Input<'a> {
    pub(super) fn new(input: impl Read + 'a) -> Self {
        Self::with_progress(input, drop)
    }

    pub(super) fn with_progress(input: impl Read + 'a, on_progress: impl Fn(u64) + 'a) -> Self {
        Self {
            input: BufReader::with_capacity(BUFFER, Box::new(input)),
            buffer: Vec::new(),
            peeked: None,
            on_progress: Box::new(on_progress),
        }
    }

    /// The source's failure is an error.
    pub(super) fn take(&mut self) -> io::Result<Record> {
        if let Some(record) = self.peeked.take() {
            return Ok(record);
        }
        loop {
            let mut length = [0; 4];
            self.input.read_exact(&mut length)?;
            let frame = Frame::decode(self.bytes(u32::from_be_bytes(length).into())?);
            match frame.ok().and_then(|frame| frame.record) {
                Some(Record::Progress(bytes)) => (self.on_progress)(bytes),
                Some(Record::Failure(cause)) => {
                    return Err(io::Error::other(format!("at the source: {cause}")));
                }
                record => return record.ok_or_else(invalid),
            }
        }
    }

    pub(super) fn peek(&mut self) -> io::Result<&Record> {
        let record = self.take()?;
        Ok(self.peeked.insert(record))
    }

    /// Takes the next record if it is an entry whose name `is_wanted`.
    pub(super) fn entry_if(&mut self, is_wanted: impl Fn(&[u8]) -> bool) -> io::Result<Option<Entry>> {
        if matches!(self.peek()?, Record::Entry(entry) if is_wanted(&entry.name))
            && let Record::Entry(entry) = self.take()?
        {
            return Ok(Some(entry));
        }
        Ok(None)
    }

    /// Takes the next record if it has hashes.
    pub(super) fn hashes(&mut self) -> io::Result<Option<Hashes>> {
        if matches!(self.peek()?, Record::Hashes(_))
            && let Record::Hashes(hashes) = self.take()?
        {
            return Ok(Some(hashes));
        }
        Ok(None)
    }

    /// Takes the records up to the end of the current directory.
    pub(super) fn rest_of_directory(
        &mut self,
        mut each: impl FnMut(&Record) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut depth = 1_u64;
        while depth > 0 {
            let record = self.take()?;
            if let Record::Data(extent) = &record {
                self.bytes(extent.length)?;
            }
            depth += u64::from(matches!(&record, Record::Entry(entry) if entry.is_directory()));
            depth -= u64::from(matches!(record, Record::Close(())));
            each(&record)?;
        }
        Ok(())
    }

    pub(super) fn bytes(&mut self, length: u64) -> io::Result<&[u8]> {
        let length =
            usize::try_from(length).ok().filter(|_| length <= u64::from(MAX_RECORD)).ok_or_else(invalid)?;
        self.buffer.resize(self.buffer.len().max(length), 0);
        self.input.read_exact(&mut self.buffer[..length])?;
        Ok(&self.buffer[..length])
    }
}
