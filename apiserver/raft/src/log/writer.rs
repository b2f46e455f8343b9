//! Writes records into segments and makes each batch durable with one sync. Only the writer modifies segments.
//!
//! The first I/O error stops the writer for good: after a failed sync it is unknown what is on the disk. A full disk is
//! not such an error. The operation that needs space waits and is repeated as a whole, and all later operations wait
//! behind it. On a copy-on-write file system (Btrfs, ZFS) every write can need new space.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::index::Place;
use super::record::{self, Kind, Position, Record};
use super::vote::{Ballot, Votes};
use super::{Shared, segment};
use crate::disk::DiskFile;

/// Called once, when an operation is durable or has failed.
pub(crate) type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The operations of the log. The writer does them in order.
pub(crate) enum Operation {
    Append(Vec<Record>, Done),
    /// A truncation, written as a record of its own.
    Mark(Record, Done),
    Purge(Position, Done),
    Vote(Ballot, Done),
}

/// The next segment is preallocated in pieces of this many bytes, between batches.
const INSTALMENT: usize = 1 << 20;
const SPARE: &str = "spare.tmp";
/// How long to wait before an operation is repeated on a full disk.
const FULL: Duration = Duration::from_millis(500);

struct Spare {
    file: Box<dyn DiskFile>,
    filled: usize,
    size: usize,
    synced: bool,
}

/// A segment that is full.
pub(crate) struct Full {
    pub(crate) sequence: u64,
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
    segment_size: usize,
    full: VecDeque<Full>,
    active: Active,
    spare: Option<Spare>,
    buffer: Vec<u8>,
    placed: Vec<(Position, Place)>,
    waiting: Vec<Done>,
    votes: Votes,
    /// Whether this thread may block while the disk is full.
    patient: bool,
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        segment_size: usize,
        full: VecDeque<Full>,
        active: Active,
        votes: Votes,
        patient: bool,
    ) -> Self {
        Self {
            votes,
            patient,
            shared,
            segment_size,
            full,
            active,
            spare: None,
            buffer: Vec::new(),
            placed: Vec::new(),
            waiting: Vec::new(),
        }
    }

    /// Performs the operations in order and calls `done` for each.
    pub(crate) fn process(&mut self, operations: Vec<Operation>) {
        self.shared.set_busy(true);
        self.process_all(operations);
        self.shared.set_busy(false);
    }

    fn process_all(&mut self, operations: Vec<Operation>) {
        let mut result = self.shared.check();
        for operation in operations {
            result = match result {
                Ok(()) => self.start(operation),
                Err(error) => {
                    let (Operation::Append(_, done)
                    | Operation::Mark(_, done)
                    | Operation::Purge(_, done)
                    | Operation::Vote(_, done)) = operation;
                    self.waiting.push(done);
                    Err(error)
                }
            };
        }
        if let Err(error) = result.and_then(|()| self.flush()).and_then(|()| self.prepare()) {
            self.shared.fail(&error);
            for done in self.waiting.drain(..) {
                done(Err(io::Error::new(error.kind(), error.to_string())));
            }
        }
    }

    /// Starts one operation. On an error its `done` stays in `waiting`, so that it gets the error with the others.
    fn start(&mut self, operation: Operation) -> io::Result<()> {
        match operation {
            Operation::Append(records, done) => {
                let staged = records.iter().try_for_each(|record| self.stage(record));
                self.waiting.push(done);
                staged
            }
            Operation::Mark(mark, done) => {
                let staged = self.stage(&mark);
                self.waiting.push(done);
                staged
            }
            Operation::Purge(upto, done) => {
                let mark = Record { kind: Kind::Purge, position: upto, payload: bytes::Bytes::new() };
                // The purge record has to be durable before the segments are removed.
                let purged = self.stage(&mark).and_then(|()| self.flush());
                let purged = purged.and_then(|()| self.drop_segments(upto.index));
                self.finish(purged, done)
            }
            Operation::Vote(ballot, done) => {
                let saved = self.flush();
                let (votes, shared, patient) = (&mut self.votes, &self.shared, self.patient);
                let saved = saved.and_then(|()| with_room(shared, patient, || votes.save(ballot)));
                self.finish(saved, done)
            }
        }
    }

    fn finish(&mut self, result: io::Result<()>, done: Done) -> io::Result<()> {
        match result {
            Ok(()) => done(Ok(())),
            Err(_) => self.waiting.push(done),
        }
        result
    }

    /// Adds a record to the batch, and starts a new segment if the active one is full.
    fn stage(&mut self, record: &Record) -> io::Result<()> {
        if record.payload.len() > record::MAX_PAYLOAD {
            return Err(io::Error::other("an entry larger than a gibibyte"));
        }
        let footprint = record::footprint(record.payload.len());
        let is_closed = self.shared.close_segment.swap(false, Ordering::SeqCst);
        if is_closed || self.active.end + self.buffer.len() + footprint > self.active.size {
            self.flush()?;
            self.roll(segment::HEADER + footprint)?;
        }
        let start = self.active.end + self.buffer.len();
        let batch = u32::try_from(self.active.end).map_err(io::Error::other)?;
        record::encode(&mut self.buffer, record, self.active.sequence, batch);
        match record.kind {
            Kind::Blank | Kind::Command | Kind::Membership => {
                self.active.last = self.active.last.max(Some(record.position.index));
                let place = Place { sequence: self.active.sequence, offset: start + record::HEADER };
                self.placed.push((record.position, place));
            }
            Kind::Truncate | Kind::TruncateAll | Kind::Purge => {}
        }
        Ok(())
    }

    /// Makes the batch durable and calls `done` for its operations.
    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            let begin = self.shared.clock.now();
            let (active, buffer) = (&mut self.active, &self.buffer);
            with_room(&self.shared, self.patient, || {
                active.file.write_at(active.end as u64, buffer)?;
                active.file.sync()
            })?;
            self.shared.syncs.record(self.shared.clock.now().saturating_sub(begin));
            self.active.end += self.buffer.len();
            self.buffer.clear();
            self.buffer.shrink_to(INSTALMENT);
            let mut index = self.shared.index();
            for (position, place) in self.placed.drain(..) {
                index.place(position, place);
            }
        }
        // The newest operation is reported first: it implies all earlier ones, so that their entries are committed and
        // applied together.
        for done in self.waiting.drain(..).rev() {
            done(Ok(()));
        }
        Ok(())
    }

    /// Starts the next segment, with room for at least `needed` bytes.
    fn roll(&mut self, needed: usize) -> io::Result<()> {
        let mut fits = self.spare.take().filter(|spare| spare.size >= needed);
        let sequence = self.active.sequence + 1;
        let active = loop {
            let mut spare = match fits.take() {
                Some(spare) => spare,
                None => with_room(&self.shared, self.patient, || self.new_spare(needed))?,
            };
            with_room(&self.shared, self.patient, || spare.fill(usize::MAX))?;
            match begin(&self.shared, spare, sequence) {
                // Some file systems report a full disk only at the sync. What a failed sync has written is unknown, so
                // the segment is started anew.
                Err(error) if is_full(&error) && self.patient && !self.shared.closing() => {
                    self.shared.full.store(true, Ordering::Relaxed);
                    std::thread::sleep(FULL);
                }
                begun => break begun?,
            }
        };
        let full = std::mem::replace(&mut self.active, active);
        self.full.push_back(Full { sequence: full.sequence, last: full.last });
        Ok(())
    }

    fn new_spare(&self, needed: usize) -> io::Result<Spare> {
        Ok(Spare {
            file: self.shared.disk.create(SPARE)?,
            filled: 0,
            size: self.segment_size.max(needed),
            synced: false,
        })
    }

    /// Preallocates a piece of the next segment, so that starting it later takes little time.
    fn prepare(&mut self) -> io::Result<()> {
        if self.active.end < self.active.size / 2 {
            return Ok(());
        }
        match self.fill_spare() {
            // The active segment still has room.
            Err(error) if is_full(&error) && self.patient => Ok(()),
            filled => filled,
        }
    }

    fn fill_spare(&mut self) -> io::Result<()> {
        let mut spare = match self.spare.take() {
            Some(spare) => spare,
            None => self.new_spare(0)?,
        };
        let filled = spare.fill(INSTALMENT);
        if filled.is_ok() && spare.filled == spare.size && !spare.synced {
            spare.file.sync()?;
            spare.synced = true;
        }
        self.spare = Some(spare);
        filled
    }

    fn drop_segments(&mut self, upto: u64) -> io::Result<()> {
        let mut dropped = false;
        while let Some(full) = self.full.front()
            && full.last.is_none_or(|last| last <= upto)
        {
            let name = segment::name(full.sequence);
            // Its entries are purged already. A file that remains only takes space until the next purge.
            if let Err(error) = self.shared.disk.remove(&name) {
                tracing::warn!(name, %error, "an old segment of the log cannot be removed; it is tried again");
                break;
            }
            self.full.pop_front();
            dropped = true;
        }
        if dropped {
            self.shared.disk.sync_directory()?;
        }
        Ok(())
    }
}

impl Spare {
    fn fill(&mut self, most: usize) -> io::Result<()> {
        let piece = most.min(self.size - self.filled);
        if piece > 0 {
            self.file.write_at(self.filled as u64, &vec![0; piece])?;
            self.filled += piece;
        }
        Ok(())
    }
}

/// Repeats `work` while the disk is full. All later operations wait meanwhile, as they do behind a slow disk.
fn with_room<T>(shared: &Shared, patient: bool, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut told = false;
    loop {
        match work() {
            Err(error) if is_full(&error) && patient && !shared.closing() => {
                shared.full.store(true, Ordering::Relaxed);
                if !std::mem::replace(&mut told, true) {
                    tracing::error!(%error, "the disk is full: this server waits for room, and writes nothing");
                }
                std::thread::sleep(FULL);
            }
            done => {
                shared.full.store(false, Ordering::Relaxed);
                return done;
            }
        }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Turns a spare file into a segment. The header is written and synced before the rename, so every file with a
/// segment's name has a durable header.
fn begin(shared: &Shared, mut spare: Spare, sequence: u64) -> io::Result<Active> {
    spare.fill(usize::MAX)?;
    spare.file.write_at(0, &segment::header(sequence))?;
    spare.file.sync()?;
    shared.disk.rename(SPARE, &segment::name(sequence))?;
    shared.disk.sync_directory()?;
    Ok(Active { file: spare.file, sequence, size: spare.size, end: segment::HEADER, last: None })
}

/// Creates the first segment of a new log.
pub(crate) fn first(shared: &Shared, sequence: u64, size: usize) -> io::Result<Active> {
    let spare = Spare { file: shared.disk.create(SPARE)?, filled: 0, size, synced: false };
    begin(shared, spare, sequence)
}
