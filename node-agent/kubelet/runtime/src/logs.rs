//! Container logs in the format of the CRI: one record per line, `TIME stdout|stderr F|P TEXT`. `F` ends a line of the
//! container; `P` is a part of one that is longer than 16 KiB, or that the container never ended.
//!
//! The supervisor alone writes. It rotates `0.log` to `0.log.1`, `0.log.2` …: a higher number is newer, and a file never
//! changes its number.

mod order;
mod reader;
mod writer;

use std::io;
use std::path::{Path, PathBuf};

use futures::TryStreamExt;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub use reader::read;
pub(crate) use writer::LogWriter;

use crate::error::missing_is_ok;

/// How much of a container's log is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The size in bytes at which a file is rotated.
    pub max_bytes: u64,
    /// The number of files, with the current one; at least 2.
    pub max_files: usize,
}

impl Default for Rotation {
    fn default() -> Self {
        Self { max_bytes: 10 << 20, max_files: 5 }
    }
}

/// An output stream of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    /// Standard output, or the terminal.
    Stdout,
    /// Standard error.
    Stderr,
}

/// Selects the lines of a log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether each line begins with its time (RFC 3339 with nanoseconds) and a space.
    pub timestamps: bool,
    /// At most this many of the existing lines, counted from the end.
    pub tail_lines: Option<u64>,
    /// Only lines written at or after this time.
    pub since: Option<Timestamp>,
    /// Only this stream.
    pub stream: Option<Stream>,
}

/// The last `lines` lines of a log, cut at the front to `max_bytes`.
///
/// # Errors
/// When the log is missing or cannot be read.
pub async fn tail(path: &Path, lines: usize, max_bytes: usize) -> io::Result<Vec<u8>> {
    let options = Options { tail_lines: Some(lines as u64), ..Options::default() };
    let mut log = read(path, options, None).await?;
    let mut end = Vec::new();
    while let Some(bytes) = log.try_next().await? {
        end.extend_from_slice(&bytes);
        end.drain(..end.len().saturating_sub(max_bytes));
    }
    Ok(end)
}

/// The bytes of a log and its rotated files.
pub fn size(path: &Path) -> u64 {
    let files = rotated(path).unwrap_or_default().into_iter().map(|(_, file)| file).chain([path.to_owned()]);
    files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
}

/// Removes a log and its rotated files, if they exist.
///
/// # Errors
/// When a file cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    let mut files = rotated(path)?.into_iter().map(|(_, file)| file).chain([path.to_owned()]);
    files.try_for_each(|file| missing_is_ok(std::fs::remove_file(file)))
}

/// The rotated files of a log with their numbers, oldest first.
fn rotated(path: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = match std::fs::read_dir(path.parent().ok_or(io::ErrorKind::InvalidInput)?) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let file = entry?.path();
        let number = file.extension().and_then(|number| number.to_str()?.parse().ok());
        if let Some(number) = number.filter(|_| file.file_stem() == path.file_name()) {
            files.push((number, file));
        }
    }
    files.sort_unstable();
    Ok(files)
}

#[cfg(test)]
mod tests;
