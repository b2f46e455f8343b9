//! Turns a container's output into records, and rotates the files. What cannot be written is dropped and counted, so that
//! a full disk never blocks a container.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::order::Order;
use super::{Rotation, Stream, rotated};
use crate::error::missing_is_ok;

/// The longest text of a record.
const MAX_TEXT: usize = 16 * 1024;
/// Records are written in batches of about this size. Empty lines grow fortyfold as records.
const BATCH: usize = 32 * 1024;

/// The log of one container.
#[derive(Debug)]
pub(crate) struct LogWriter {
    path: PathBuf,
    rotation: Rotation,
    file: File,
    size: u64,
    order: Order,
    /// The unfinished line of each stream.
    partial: [Vec<u8>; 2],
    /// The bytes of records lost since the last successful write.
    dropped: usize,
}

impl LogWriter {
    pub(crate) fn open(path: &Path, rotation: Rotation) -> io::Result<Self> {
        let file = open(path)?;
        let size = file.metadata()?.len();
        let order = Order::begin(&file, size);
        Ok(Self {
            path: path.to_owned(),
            rotation,
            file,
            size,
            order,
            partial: Default::default(),
            dropped: 0,
        })
    }

    /// Logs the complete lines of `bytes`, and keeps the rest.
    pub(crate) fn write(&mut self, stream: Stream, bytes: &[u8], now: Timestamp) {
        let prefix = prefix(stream, now);
        let mut line = std::mem::take(&mut self.partial[stream as usize]);
        let mut batch = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let complete = piece.strip_suffix(b"\n");
            line.extend_from_slice(complete.unwrap_or(piece));
            while line.len() > MAX_TEXT {
                push(&mut batch, &prefix, b'P', &line[..MAX_TEXT]);
                line.drain(..MAX_TEXT);
            }
            if complete.is_some() {
                push(&mut batch, &prefix, b'F', &line);
                line.clear();
            }
            if batch.len() >= BATCH {
                self.append(&batch, now);
                batch.clear();
            }
        }
        self.append(&batch, now);
        self.partial[stream as usize] = line;
    }

    /// Logs the unfinished line of a stream that has ended.
    pub(crate) fn finish(&mut self, stream: Stream, now: Timestamp) {
        let line = std::mem::take(&mut self.partial[stream as usize]);
        let mut batch = Vec::new();
        if !line.is_empty() {
            push(&mut batch, &prefix(stream, now), b'P', &line);
        }
        self.append(&batch, now);
    }

    fn append(&mut self, records: &[u8], now: Timestamp) {
        if records.is_empty() {
            return;
        }
        let written = if self.dropped == 0 {
            self.try_append(records, now)
        } else {
            let notice =
                format!("litek8s: {} bytes of this log could not be written and were dropped", self.dropped);
            let mut batch = Vec::new();
            push(&mut batch, &prefix(Stream::Stderr, now), b'F', notice.as_bytes());
            batch.extend_from_slice(records);
            self.try_append(&batch, now)
        };
        self.dropped = if written.is_ok() { 0 } else { self.dropped.saturating_add(records.len()) };
    }

    fn try_append(&mut self, records: &[u8], now: Timestamp) -> io::Result<()> {
        if self.size > 0 && self.size + records.len() as u64 > self.rotation.max_bytes {
            self.rotate()?;
        }
        self.order.advance(&self.file, now)?;
        if let Err(error) = self.file.write_all(records) {
            // Half a record would spoil the next one.
            self.file.set_len(self.size.min(self.file.metadata()?.len()))?;
            return Err(error);
        }
        self.size += records.len() as u64;
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let old = rotated(&self.path)?;
        let number = old.last().map_or(1, |(number, _)| number.saturating_add(1));
        // Somebody may have removed the file, or an earlier attempt may have stopped after this step.
        missing_is_ok(fs::rename(&self.path, self.path.with_added_extension(number.to_string())))?;
        for (_, file) in old.iter().rev().skip(self.rotation.max_files.saturating_sub(2)) {
            missing_is_ok(fs::remove_file(file))?;
        }
        self.file = open(&self.path)?;
        self.size = 0;
        self.order = Order::begin(&self.file, 0);
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(path.parent().ok_or(io::ErrorKind::InvalidInput)?)?;
    // The group may read, for log shippers that do not run as root.
    OpenOptions::new().append(true).create(true).mode(0o640).open(path)
}

fn prefix(stream: Stream, now: Timestamp) -> String {
    match stream {
        Stream::Stdout => format!("{now:.9} stdout "),
        Stream::Stderr => format!("{now:.9} stderr "),
    }
}

fn push(batch: &mut Vec<u8>, prefix: &str, tag: u8, text: &[u8]) {
    batch.extend_from_slice(prefix.as_bytes());
    batch.extend_from_slice(&[tag, b' ']);
    batch.extend_from_slice(text);
    batch.push(b'\n');
}
