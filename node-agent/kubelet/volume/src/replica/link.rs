//! Records over a connection, in packets that are compressed one by one if that pays.
//!
//! A packet follows its length in 32 bits, big endian, whose highest bit is set for zstd. Nothing is read ahead, so the caller
//! can use the connection between two exchanges.

use std::io::{self, Cursor, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use zstd::bulk::{Compressor, Decompressor};

use super::record::{Record, invalid};

/// Before compression.
const MAX_PACKET: usize = 256 << 10;
const IS_COMPRESSED: u32 = 1 << 31;
/// Several hundred MB a second, which is more than a line between sites carries.
const LEVEL: i32 = 1;
/// A shorter packet is not worth a compressor's memory.
const MIN_COMPRESSED: usize = 512;
/// The most packets that go out untried after one that did not shrink.
const MAX_UNTRIED: u32 = 8;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Of the other end's failure, in characters.
const MAX_CAUSE: usize = 2000;

pub(super) struct Link<'a> {
    input: Input<'a>,
    pub(super) output: Output<'a>,
    /// Gets each [`Record::Progress`].
    progress: Option<&'a AtomicU64>,
}

impl<'a> Link<'a> {
    pub(super) fn new(
        (input, output): (impl Read + 'a, impl Write + 'a),
        compress: bool,
        progress: Option<&'a AtomicU64>,
    ) -> Self {
        let input = Input { input: Box::new(input), packet: Cursor::default(), decompressor: None };
        let output = Output {
            output: Box::new(output),
            packet: Vec::new(),
            compression: compress.then(Compression::default),
            sent: 0,
            sent_at: Instant::now(),
        };
        Self { input, output, progress }
    }

    pub(super) fn put(&mut self, record: &Record) -> io::Result<()> {
        record.write(&mut self.output)
    }

    /// Writes a record that the other end waits for.
    pub(super) fn send(&mut self, record: &Record) -> io::Result<()> {
        self.put(record).and_then(|()| self.output.flush())
    }

    /// Sends it if nothing has been sent for a while.
    pub(super) fn progress(&mut self, bytes: u64) -> io::Result<()> {
        let is_due = self.output.sent_at.elapsed() >= PROGRESS_INTERVAL;
        if is_due { self.send(&Record::Progress(bytes)) } else { Ok(()) }
    }

    /// The other end's failure is an error.
    pub(super) fn take(&mut self) -> io::Result<Record> {
        loop {
            let record = Record::read(&mut self.input)?;
            if let Record::Progress(bytes) = record {
                self.progress.inspect(|progress| progress.store(bytes, Ordering::Relaxed));
            } else if let Record::Failure(cause) = record {
                let cause: String = cause.chars().filter(|it| !it.is_control()).take(MAX_CAUSE).collect();
                // Only a target follows the other end's progress.
                let end = if self.progress.is_some() { "source" } else { "target" };
                return Err(io::Error::other(format!("at the {end}: {cause}")));
            } else {
                return Ok(record);
            }
        }
    }

    /// Tells the other end why this one gives up. Returns whether that was sent.
    pub(super) fn fail(&mut self, error: &io::Error) -> bool {
        self.send(&Record::Failure(error.to_string())).is_ok()
    }

    /// The bytes that have gone out.
    pub(super) fn sent(&self) -> u64 {
        self.output.sent
    }

    /// Frees the buffers after an exchange.
    pub(super) fn rest(&mut self) {
        if self.input.is_drained() {
            self.input.packet = Cursor::default();
        }
        self.input.decompressor = None;
        self.output.packet.shrink_to_fit();
        self.output.compression = self.output.compression.take().map(|_| Compression::default());
    }
}

struct Input<'a> {
    input: Box<dyn Read + 'a>,
    packet: Cursor<Vec<u8>>,
    decompressor: Option<Decompressor<'static>>,
}

impl Input<'_> {
    fn is_drained(&self) -> bool {
        self.packet.position() == self.packet.get_ref().len() as u64
    }

    fn read_packet(&mut self) -> io::Result<Vec<u8>> {
        let mut header = [0; 4];
        self.input.read_exact(&mut header)?;
        let header = u32::from_be_bytes(header);
        let length = usize::try_from(header & !IS_COMPRESSED).ok().filter(|it| *it <= MAX_PACKET);
        let mut packet = std::mem::take(&mut self.packet).into_inner();
        packet.resize(length.ok_or_else(invalid)?, 0);
        self.input.read_exact(&mut packet)?;
        if header & IS_COMPRESSED == 0 {
            return Ok(packet);
        }
        let decompressor = self.decompressor.take().map_or_else(Decompressor::new, Ok)?;
        self.decompressor.insert(decompressor).decompress(&packet, MAX_PACKET).map_err(|_| invalid())
    }
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_drained() {
            self.packet = Cursor::new(self.read_packet().map_err(|error| {
                let is_closed = error.kind() == io::ErrorKind::UnexpectedEof;
                if is_closed {
                    io::Error::new(error.kind(), "the other node has disconnected")
                } else {
                    error
                }
            })?);
        }
        self.packet.read(buffer)
    }
}

pub(super) struct Output<'a> {
    output: Box<dyn Write + 'a>,
    packet: Vec<u8>,
    compression: Option<Compression>,
    sent: u64,
    sent_at: Instant,
}

impl Output<'_> {
    /// Writes the packets for `bytes` elsewhere, for [`Self::forward`]. Returns their length.
    pub(super) fn pack(&mut self, bytes: &[u8], out: &mut dyn Write) -> io::Result<u64> {
        bytes.chunks(MAX_PACKET).map(|packet| write_packet(packet, self.compression.as_mut(), out)).sum()
    }

    /// Sends what [`Self::pack`] has written.
    pub(super) fn forward(&mut self, packets: &mut impl Read) -> io::Result<()> {
        self.end_packet()?;
        self.sent += io::copy(packets, &mut self.output)?;
        Ok(())
    }

    fn end_packet(&mut self) -> io::Result<()> {
        if !self.packet.is_empty() {
            self.sent += write_packet(&self.packet, self.compression.as_mut(), &mut self.output)?;
            self.sent_at = Instant::now();
            self.packet.clear();
        }
        Ok(())
    }
}

/// Returns the bytes that it has written.
fn write_packet(
    packet: &[u8],
    compression: Option<&mut Compression>,
    out: &mut dyn Write,
) -> io::Result<u64> {
    let compressed = compression.map_or(Ok(None), |it| it.compress(packet))?;
    let (bytes, flag) = compressed.as_deref().map_or((packet, 0), |bytes| (bytes, IS_COMPRESSED));
    let header = u32::try_from(bytes.len()).map_err(io::Error::other)? | flag;
    out.write_all(&header.to_be_bytes())?;
    out.write_all(bytes)?;
    Ok(bytes.len() as u64 + 4)
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.packet.len() == MAX_PACKET {
            self.end_packet()?;
        }
        let length = bytes.len().min(MAX_PACKET - self.packet.len());
        self.packet.extend_from_slice(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.end_packet().and_then(|()| self.output.flush())
    }
}

#[derive(Default)]
struct Compression {
    compressor: Option<Compressor<'static>>,
    /// How many packets in a row have not shrunk.
    misses: u32,
    untried: u32,
}

impl Compression {
    /// `None` if the packet is to be sent as it is.
    fn compress(&mut self, packet: &[u8]) -> io::Result<Option<Vec<u8>>> {
        if self.untried > 0 || packet.len() < MIN_COMPRESSED {
            self.untried = self.untried.saturating_sub(1);
            return Ok(None);
        }
        let compressor = self.compressor.take().map_or_else(|| Compressor::new(LEVEL), Ok)?;
        let compressed = self.compressor.insert(compressor).compress(packet)?;
        let has_shrunk = compressed.len() < packet.len() - packet.len() / 16;
        self.untried = if has_shrunk { 0 } else { self.misses };
        self.misses = if has_shrunk { 0 } else { MAX_UNTRIED.min(self.misses + 1) };
        Ok(has_shrunk.then_some(compressed))
    }
}
