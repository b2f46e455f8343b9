//! Writes records into segments and makes each batch durable with one sync. Only the writer modifies segments.
//!
//! The first I/O error stops the writer for good: after a failed sync it is unknown what is on the disk. A transient
//! error, such as a full disk, does not. The step that failed is repeated as a whole, from its write on, and all later
//! operations wait behind it. On a copy-on-write file system (Btrfs, ZFS) every write can need new space.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::end::{End, Marker};
use super::index::Place;
use super::record::{self, Kind, Position, Record};
use super::spare::{INSTALMENT, Spare};
use super::vote::{Ballot, Votes};
use super::{Shared, segment};
use crate::disk::{DiskFile, is_full, is_transient};

/// Called once, when an operation is durable or has failed.
pub(crate) type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The operations of the log. The writer does them in order.
pub(crate) enum Operation {
    /// Entries, or a truncation as a record of its own.
    Append(Vec<Record>),
    Purge(Position),
    Vote(Ballot),
    /// Leaves a segment that is much larger than new ones are now, so that a purge can remove it.
    Shrink,
}

/// An operation and whom to tell its result.
pub(crate) type Request = (Operation, Done);

/// Whether the writer has finished its operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Finished,
    /// A transient error holds it up: call [`Writer::process`] again after a pause.
    Blocked,
}

/// A segment that is full.
pub(crate) struct Full {
    pub(crate) sequence: u64,
    pub(crate) size: usize,
    /// The highest index among its entries.
    pub(crate) last: Option<u64>,
}

/// The segment that is being written.
pub(crate) struct Active {
    pub(crate) file: Box<dyn DiskFile>,
    pub(crate) sequence: u64,
    pub(crate) size: usize,
    pub(crate) end: usize,
    pub(crate) last: Option<u64>,
}

pub(crate) struct Writer {
    shared: Arc<Shared>,
    full: VecDeque<Full>,
    active: Active,
    spare: Option<Spare>,
    marker: Marker,
    votes: Votes,
    /// The operations that are not in the batch yet, and how many records of the first one are.
    queue: VecDeque<Request>,
    staged: usize,
    /// The batch: its bytes, the places of its entries, and who waits for it.
    buffer: Vec<u8>,
    placed: Vec<(Position, Place)>,
    waiting: Vec<Done>,
}

impl Writer {
    pub(super) fn new(
        shared: Arc<Shared>,
        full: VecDeque<Full>,
        active: Active,
        end: Option<End>,
        votes: Votes,
    ) -> Self {
        let writer = Self {
            shared,
            full,
            active,
            spare: None,
            marker: Marker::new(end),
            votes,
            queue: VecDeque::new(),
            staged: 0,
            buffer: Vec::new(),
            placed: Vec::new(),
            waiting: Vec::new(),
        };
        writer.report_size();
        writer
    }

    /// Starts the time of a batch, unless it runs already.
    pub(crate) fn mark_busy(&self) {
        self.shared.set_busy(true);
    }

    /// Performs the operations in order, after those that were held up, and reports the result of each.
    pub(crate) fn process(&mut self, requests: Vec<Request>) -> Progress {
        self.queue.extend(requests);
        self.mark_busy();
        let mut result = self.shared.check().and_then(|()| self.work());
        while result.as_ref().is_err_and(is_full) && self.shared.reserve.release(self.shared.disk.as_ref()) {
            self.shared.changed.notify_one();
            result = self.work();
        }
        match result.and_then(|()| self.prepare()) {
            Ok(()) => {
                self.marker.follow(self.shared.disk.as_ref(), self.active.durable(), self.shared.clock.now())
            }
            Err(error) if is_transient(&error) && !self.shared.closing() => {
                self.shared.set_blocked(Some(error));
                return Progress::Blocked;
            }
            Err(error) => {
                self.shared.fail(&error);
                for done in self.waiting.drain(..).chain(self.queue.drain(..).map(|(_, done)| done)) {
                    done(Err(io::Error::new(error.kind(), error.to_string())));
                }
            }
        }
        self.report_size();
        self.shared.set_blocked(None);
        self.shared.set_busy(false);
        Progress::Finished
    }

    /// Records where the log ends, when no more operations come.
    pub(crate) fn close(&mut self) {
        if self.shared.check().is_ok() {
            self.marker.set(self.shared.disk.as_ref(), self.active.durable());
        }
    }

    /// Works off the queue. After an error it can be called again, and continues with the step that failed.
    fn work(&mut self) -> io::Result<()> {
        while let Some((operation, done)) = self.queue.pop_front() {
            if let Err(error) = self.perform(&operation) {
                self.queue.push_front((operation, done));
                return Err(error);
            }
            self.staged = 0;
            match operation {
                Operation::Append(_) => self.waiting.push(done),
                Operation::Purge(_) | Operation::Vote(_) | Operation::Shrink => done(Ok(())),
            }
        }
        self.flush()
    }

    fn perform(&mut self, operation: &Operation) -> io::Result<()> {
        match operation {
            Operation::Append(records) => self.stage_all(records),
            Operation::Purge(upto) => {
                // The purge record has to be durable before the segments are removed.
                self.stage_all(&[Record {
                    kind: Kind::Purge,
                    position: *upto,
                    payload: bytes::Bytes::new(),
                }])?;
                self.flush()?;
                self.drop_segments(upto.index)
            }
            Operation::Vote(ballot) => self.flush().and_then(|()| self.votes.save(*ballot)),
            Operation::Shrink => self.flush().and_then(|()| self.shrink()),
        }
    }

    fn stage_all(&mut self, records: &[Record]) -> io::Result<()> {
        while let Some(record) = records.get(self.staged) {
            self.stage(record)?;
            self.staged += 1;
        }
        Ok(())
    }

    /// Adds a record to the batch, and starts a new segment if the active one is full.
    fn stage(&mut self, record: &Record) -> io::Result<()> {
        if record.payload.len() > record::MAX_PAYLOAD {
            return Err(io::Error::other("an entry larger than a gibibyte"));
        }
        let footprint = record::footprint(record.payload.len());
        let is_closed = self.shared.close_segment.load(Ordering::SeqCst);
        if is_closed || self.active.end + self.buffer.len() + footprint > self.active.size {
            self.flush()?;
            let spare = self.filled_spare(segment::HEADER + footprint)?;
            self.roll(spare)?;
            if is_closed {
                self.shared.close_segment.store(false, Ordering::SeqCst);
            }
        }
        let start = self.active.end + self.buffer.len();
        let batch = u32::try_from(self.active.end).map_err(io::Error::other)?;
        record::encode(&mut self.buffer, record, self.active.sequence, batch);
        if record.kind.is_entry() {
            self.active.last = self.active.last.max(Some(record.position.index));
            let place = Place { sequence: self.active.sequence, offset: start + record::HEADER };
            self.placed.push((record.position, place));
        }
        Ok(())
    }

    /// Makes the batch durable and calls `done` for its operations.
    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            let begin = self.shared.clock.now();
            self.active.file.write_at(self.active.end as u64, &self.buffer)?;
            self.active.file.sync()?;
            self.shared.syncs.record(self.shared.clock.now().saturating_sub(begin));
            self.active.end += self.buffer.len();
            self.buffer.clear();
            self.buffer.shrink_to(INSTALMENT);
            let mut index = self.shared.index();
            for (position, place) in self.placed.drain(..) {
                index.place(position, place);
            }
        }
        // Before the answers, so that nobody who has one finds the disk full.
        if !self.waiting.is_empty() {
            self.shared.set_blocked(None);
        }
        // The newest operation is reported first: it implies all earlier ones, so that their entries are committed and
        // applied together.
        for done in self.waiting.drain(..).rev() {
            done(Ok(()));
        }
        Ok(())
    }

    fn take_spare(&mut self) -> io::Result<Spare> {
        self.spare.take().map_or_else(|| Spare::create(self.shared.disk.as_ref()), Ok)
    }

    /// The next segment, with room for at least `needed` bytes. After an error it is started from scratch, because some
    /// file systems report a full disk only at the sync.
    fn filled_spare(&mut self, needed: usize) -> io::Result<Spare> {
        let mut spare = self.take_spare()?;
        spare.fill(self.shared.segment_size(), needed)?;
        Ok(spare)
    }

    fn roll(&mut self, spare: Spare) -> io::Result<()> {
        let active = spare.begin(self.shared.disk.as_ref(), self.active.sequence + 1)?;
        let Active { sequence, size, last, .. } = std::mem::replace(&mut self.active, active);
        self.full.push_back(Full { sequence, size, last });
        Ok(())
    }

    /// Preallocates a piece of the next segment, so that starting it later takes little time.
    fn prepare(&mut self) -> io::Result<()> {
        if self.active.end < self.active.size / 2 {
            return Ok(());
        }
        let prepared = self.take_spare().and_then(|mut spare| {
            spare.prepare(self.shared.segment_size())?;
            self.spare = Some(spare);
            Ok(())
        });
        // The active segment still has room.
        prepared.or_else(|error| if is_transient(&error) { Ok(()) } else { Err(error) })
    }

    fn shrink(&mut self) -> io::Result<()> {
        let large = self.shared.segment_size() * 2;
        if let Some(spare) = self.spare.take_if(|spare| spare.filled > large) {
            spare.discard(self.shared.disk.as_ref())?;
        }
        if self.active.size <= large {
            return Ok(());
        }
        match self.filled_spare(self.shared.segment_size()) {
            Ok(spare) => self.roll(spare),
            // No write has to wait for this.
            Err(error) if is_transient(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn drop_segments(&mut self, upto: u64) -> io::Result<()> {
        let mut dropped = false;
        while let Some(full) = self.full.front()
            && full.last.is_none_or(|last| last <= upto)
        {
            let name = segment::name(full.sequence);
            // Its entries are purged already. A file that remains only takes space until the next purge.
            if let Err(error) = self.shared.disk.remove(&name) {
                tracing::warn!(name, %error, retry = true, "failed to remove an old log segment, retrying");
                break;
            }
            self.full.pop_front();
            dropped = true;
        }
        if dropped {
            self.report_size();
            self.shared.disk.sync_directory()?;
        }
        Ok(())
    }

    fn report_size(&self) {
        let full: usize = self.full.iter().map(|full| full.size).sum();
        let size = full + self.active.size + self.spare.as_ref().map_or(0, |spare| spare.filled);
        self.shared.size.store(size as u64, Ordering::Relaxed);
    }
}

impl Active {
    /// How far the log is durable.
    fn durable(&self) -> End {
        End { sequence: self.sequence, offset: self.end }
    }
}
