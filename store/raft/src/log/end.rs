//! The end marker: an empty file whose name says how far the log was durable at least.
//!
//! The segments alone cannot tell that the newest of them is missing or is an older copy, or that its last write was
//! damaged after it had been acknowledged. The marker is moved by a rename, which needs neither space nor a file
//! descriptor, and is never synced: a marker that is behind, or absent, only proves less.

use std::io;
use std::time::Duration;

use super::{LogError, segment};
use crate::disk::Disk;

/// How often the marker is moved within a segment, at most.
const INTERVAL: Duration = Duration::from_secs(1);

/// A place in the log: a segment's sequence number and an offset in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct End {
    pub(super) sequence: u64,
    pub(super) offset: usize,
}

impl End {
    fn name(self) -> String {
        format!("end-{:016x}-{:08x}", self.sequence, self.offset)
    }

    /// Parses the name of a marker.
    pub(super) fn of(name: &str) -> Option<Self> {
        let (sequence, offset) = name.strip_prefix("end-")?.split_once('-')?;
        Some(Self {
            sequence: u64::from_str_radix(sequence, 16).ok()?,
            offset: usize::from_str_radix(offset, 16).ok()?,
        })
    }

    /// Refuses a log that ends at `found`, before this marker; `None` is a log without segments.
    pub(super) fn check(self, found: Option<Self>) -> Result<(), LogError> {
        let (offset, what) = match found {
            Some(found) if found >= self => return Ok(()),
            Some(found) if found.sequence == self.sequence => {
                (found.offset, format!("lost writes (recorded in the file {})", self.name()))
            }
            Some(_) | None => (0, "a missing segment".to_owned()),
        };
        Err(LogError::Corrupt { file: segment::name(self.sequence), offset, what })
    }
}

/// The marker of an open log.
pub(super) struct Marker {
    at: Option<End>,
    /// When it was last moved in this run.
    moved: Option<Duration>,
}

impl Marker {
    pub(super) fn new(at: Option<End>) -> Self {
        Self { at, moved: None }
    }

    /// Moves the marker to the durable `end` if that is in a new segment, or the marker was not moved for a while.
    pub(super) fn follow(&mut self, disk: &dyn Disk, end: End, now: Duration) {
        let recent = self.moved.is_some_and(|moved| now.abs_diff(moved) < INTERVAL);
        if !recent || self.at.is_some_and(|at| at.sequence != end.sequence) {
            self.moved = Some(now);
            self.set(disk, end);
        }
    }

    /// Moves the marker to the durable `end`. After a failure it stays behind until the next call.
    pub(super) fn set(&mut self, disk: &dyn Disk, end: End) {
        let moved = match self.at {
            Some(at) if at == end => return,
            Some(at) => disk.rename(&at.name(), &end.name()),
            None => disk.create(&end.name()).map(drop),
        };
        match moved {
            Ok(()) => self.at = Some(end),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.at = None,
            Err(error) => tracing::debug!(%error, "failed to move the end marker of the log"),
        }
    }
}
