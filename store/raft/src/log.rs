//! The Raft log and the vote on the disk. The log consists of segments in our own format, written by a single flusher
//! with group commit. This module stores records; [`crate::storage`] translates between them and openraft's entries.

mod end;
mod flusher;
mod index;
mod record;
mod recovery;
mod reserve;
mod segment;
mod spare;
mod vote;
mod writer;

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::sync::{Notify, oneshot};

pub(crate) use record::{Kind, Position, Record};
pub(crate) use reserve::PIECES;
pub use reserve::{release_reserve_file, release_reserved_space};
pub(crate) use vote::Ballot;
pub(crate) use writer::Done;

use crate::config::{Clock, Flushing};
use crate::disk::{Disk, RETRY, is_full, is_transient};
use crate::latency::Latency;
use crate::runtime::reading;
use flusher::Flusher;
use index::{Index, Located};
use reserve::Reserve;
use vote::Votes;
use writer::{Operation, Writer};

/// Why the log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The disk failed.
    #[error("{file}")]
    Io {
        /// The file.
        file: String,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
    /// A version of this program with another format wrote the file. Nothing was changed.
    #[error("{file} was written by another version of litek8s: use that version to read it")]
    Version {
        /// The file.
        file: String,
    },
    /// Bytes that had been durable are damaged. Nothing was changed.
    #[error("{what} at byte {offset} of {file}: the log is damaged and nothing was changed")]
    Corrupt {
        /// The file.
        file: String,
        /// The offset of the damage in bytes.
        offset: usize,
        /// What is wrong.
        what: String,
    },
}

/// The options of a log.
pub(crate) struct LogOptions {
    pub(crate) segment_size: usize,
    /// Bytes of payloads held in memory.
    pub(crate) cache: usize,
    pub(crate) flushing: Flushing,
}

/// When the newest segment was last modified, by this machine's clock.
pub(crate) fn last_written(disk: &dyn Disk) -> Option<SystemTime> {
    let names = disk.list().ok()?;
    let segments = names.iter().filter(|name| segment::sequence(name).is_some());
    segments.filter_map(|name| disk.written(name)).max()
}

/// Refuses a directory without the vote or without any segment, where a log was created before.
pub(crate) fn check_present(disk: &dyn Disk) -> Result<(), LogError> {
    let names = disk.list().map_err(|source| LogError::Io { file: ".".to_owned(), source })?;
    let missing = |file: &str, what: &str| LogError::Corrupt {
        file: file.to_owned(),
        offset: 0,
        what: what.to_owned(),
    };
    if !names.iter().any(|name| segment::sequence(name).is_some()) {
        return Err(missing("log-*.seg", "a missing segment"));
    }
    if !names.iter().any(|name| name == vote::FILE) {
        return Err(missing(vote::FILE, "a missing vote"));
    }
    Ok(())
}

/// Starts an operation on the log and waits until its result is durable.
pub(crate) async fn durably(start: impl FnOnce(Done)) -> io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    start(Box::new(move |result| {
        // The receiver is only gone when the replica has stopped.
        let _ = sender.send(result);
    }));
    receiver.await.map_err(io::Error::other)?
}

/// The state that the log, its readers and its writer share.
pub(crate) struct Shared {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) syncs: Latency,
    pub(crate) reserve: Reserve,
    /// Notified when the free space may have changed much: the log has grown, or the reserve is in use.
    pub(crate) changed: Notify,
    /// The bytes of a new segment: the configured size, or less on a disk with little space.
    segment_size: AtomicUsize,
    /// The bytes of all segments.
    size: AtomicU64,
    index: Mutex<Index>,
    vote: Mutex<Option<Ballot>>,
    failure: OnceLock<String>,
    /// Bytes of entries appended since the last snapshot request.
    grown: AtomicU64,
    /// The transient error whose end the writer waits for.
    blocked: Mutex<Option<io::Error>>,
    /// Set when the log closes: operations then fail at a transient error, where they would wait otherwise.
    closing: AtomicBool,
    /// Whether the next record starts a new segment.
    close_segment: AtomicBool,
    /// When the writer started its current batch, in milliseconds of the clock plus one; 0 while it is idle.
    busy: AtomicU64,
}

impl Shared {
    pub(crate) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the first error. The log refuses all later writes.
    pub(crate) fn fail(&self, error: &io::Error) {
        if self.failure.set(error.to_string()).is_ok() {
            tracing::error!(%error, "failed to write the Raft log; this server stops writing");
        }
    }

    /// Records when the writer starts or ends a batch. One that continues after a transient error keeps its start.
    fn set_busy(&self, busy: bool) {
        if !busy || self.busy.load(Ordering::Relaxed) == 0 {
            self.busy.store(if busy { self.millis() + 1 } else { 0 }, Ordering::Relaxed);
        }
    }

    fn blocked(&self) -> MutexGuard<'_, Option<io::Error>> {
        self.blocked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_blocked(&self, error: Option<io::Error>) {
        let mut blocked = self.blocked();
        match (&*blocked, &error) {
            (None, Some(error)) => {
                tracing::error!(
                    %error,
                    retry = true,
                    "failed to write the Raft log, retrying; writes are blocked until it succeeds"
                )
            }
            (Some(_), None) if self.failure.get().is_none() => {
                tracing::info!("the raft log is written again")
            }
            _ => {}
        }
        *blocked = error;
    }

    fn segment_size(&self) -> usize {
        self.segment_size.load(Ordering::Relaxed)
    }

    fn millis(&self) -> u64 {
        u64::try_from(self.clock.now().as_millis()).unwrap_or(u64::MAX - 1)
    }

    fn closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    pub(crate) fn check(&self) -> io::Result<()> {
        match self.failure.get() {
            None => Ok(()),
            Some(failure) => Err(io::Error::other(failure.clone())),
        }
    }
}

/// The log. Clones share it.
#[derive(Clone)]
pub(crate) struct Log {
    shared: Arc<Shared>,
    flusher: Arc<Flusher>,
}

impl Log {
    /// Recovers the log on `disk`, or creates an empty one.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        options: &LogOptions,
    ) -> Result<Self, LogError> {
        let (votes, vote) = Votes::open(disk.as_ref())?;
        let shared = Arc::new(Shared {
            reserve: Reserve::open(disk.as_ref()),
            changed: Notify::new(),
            segment_size: AtomicUsize::new(options.segment_size),
            size: AtomicU64::new(0),
            disk,
            clock,
            syncs: Latency::default(),
            index: Mutex::default(),
            vote: Mutex::new(vote),
            failure: OnceLock::new(),
            grown: AtomicU64::new(0),
            blocked: Mutex::default(),
            closing: AtomicBool::new(false),
            close_segment: AtomicBool::new(false),
            busy: AtomicU64::new(0),
        });
        let found = recovery::recover(&shared, options.cache, options.segment_size)?;
        // The recovered entries may be newer than the last snapshot, so all of them count.
        shared.grown.store(found.index.bytes(), Ordering::Relaxed);
        *shared.index() = found.index;
        let writer = Writer::new(shared.clone(), found.full, found.active, found.end, votes);
        let flusher = match options.flushing {
            Flushing::Inline => Flusher::inline(writer),
            Flushing::Task => Flusher::task(writer, shared.disk.clone()),
            Flushing::Thread => Flusher::thread(writer)
                .map_err(|source| LogError::Io { file: "thread of the log".to_owned(), source })?,
        };
        Ok(Self { shared, flusher: Arc::new(flusher) })
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// The position of the last purged entry and that of the last entry.
    pub(crate) fn bounds(&self) -> (Option<Position>, Option<Position>) {
        let index = self.shared.index();
        (index.purged(), index.last())
    }

    /// Why the log can no longer be written.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.shared.failure.get().map(String::as_str)
    }

    /// Whether writes wait because the disk is full.
    pub(crate) fn is_full(&self) -> bool {
        self.shared.blocked().as_ref().is_some_and(is_full)
    }

    /// The transient error whose end writes wait for.
    pub(crate) fn blocked(&self) -> Option<String> {
        self.shared.blocked().as_ref().map(ToString::to_string)
    }

    /// The bytes of all segments, with what is preallocated.
    pub(crate) fn size(&self) -> u64 {
        self.shared.size.load(Ordering::Relaxed)
    }

    /// Sets the bytes of the segments that are started from now on.
    pub(crate) fn set_segment_size(&self, size: usize) {
        self.shared.segment_size.store(size, Ordering::Relaxed);
    }

    /// Starts a new segment if the active one is much larger than new ones are, so that a purge can remove it.
    pub(crate) fn shrink(&self, done: Done) {
        self.flusher.submit(Operation::Shrink, done);
    }

    /// How long the writer has worked on its current batch; `None` while it is idle.
    pub(crate) fn busy(&self) -> Option<Duration> {
        let since = self.shared.busy.load(Ordering::Relaxed).checked_sub(1)?;
        Some(Duration::from_millis(self.shared.millis().saturating_sub(since)))
    }

    /// Appends entries. They can be read at once, and are durable when `done` is called without an error.
    pub(crate) fn append(&self, mut entries: Vec<Record>, done: Done) -> io::Result<()> {
        let unsealed: Vec<_> = entries.iter().map(|entry| entry.payload.clone()).collect();
        for entry in entries.iter_mut().filter(|entry| entry.kind == Kind::Command) {
            entry.payload = self.shared.disk.seal(std::mem::take(&mut entry.payload))?;
        }
        let mut index = self.shared.index();
        for (entry, unsealed) in entries.iter().zip(unsealed) {
            if !index.push_cached_as(entry, None, unsealed) {
                let last = index.last();
                let message = format!("entry {:?} cannot follow {last:?}", entry.position);
                return Err(io::Error::other(message));
            }
        }
        drop(index);
        let bytes: usize = entries.iter().map(|entry| record::footprint(entry.payload.len())).sum();
        let before = self.shared.grown.fetch_add(bytes as u64, Ordering::Relaxed);
        let step = (self.shared.segment_size() as u64 / 4).max(1);
        if before / step != (before + bytes as u64) / step {
            self.shared.changed.notify_one();
        }
        self.flusher.submit(Operation::Append(entries), done);
        Ok(())
    }

    /// Truncates the log after `last`, or removes all entries if `last` is `None`.
    pub(crate) fn truncate_after(&self, last: Option<Position>, done: Done) {
        self.shared.index().truncate_after(last.map(|last| last.index));
        let mark = Record {
            kind: last.map_or(Kind::TruncateAll, |_| Kind::Truncate),
            position: last.unwrap_or(Position { term: 0, index: 0 }),
            payload: bytes::Bytes::new(),
        };
        self.flusher.submit(Operation::Append(vec![mark]), done);
    }

    /// Purges the entries up to and including `upto`, which a durable snapshot must cover.
    pub(crate) fn purge(&self, upto: Position, done: Done) {
        self.shared.index().purge(upto);
        self.flusher.submit(Operation::Purge(upto), done);
    }

    /// The index up to which the log has to be purged so that at most `most` bytes of entries remain; `None` when it
    /// has no more than that.
    pub(crate) fn beyond(&self, most: u64) -> Option<u64> {
        self.shared.index().beyond(most)
    }

    /// Bytes of payloads that are in memory beyond the cache limit, because they wait for the disk.
    pub(crate) fn unwritten(&self) -> u64 {
        self.shared.index().unwritten() as u64
    }

    /// Whether the log has grown by more than `limit` bytes since this last returned true.
    pub(crate) fn take_grown(&self, limit: u64) -> bool {
        let grown = &self.shared.grown;
        let more = |bytes| (bytes > limit).then_some(0);
        grown.try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
    }

    pub(crate) fn vote(&self) -> Option<Ballot> {
        *self.shared.vote.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn save_vote(&self, vote: Ballot, done: Done) {
        *self.shared.vote.lock().unwrap_or_else(PoisonError::into_inner) = Some(vote);
        self.flusher.submit(Operation::Vote(vote), done);
    }

    /// Reads the entries of `range` that the log has, from memory or from the disk.
    pub(crate) fn read(&self, range: Range<u64>) -> io::Result<Vec<Record>> {
        let located = self.shared.index().locate(range);
        let mut records = match located.iter().any(|entry| matches!(entry, Located::OnDisk { .. })) {
            true => reading(|| self.fetch(located)),
            false => self.fetch(located),
        }?;
        for record in records.iter_mut().filter(|record| record.kind == Kind::Command) {
            record.payload = self.shared.disk.unseal(std::mem::take(&mut record.payload))?;
        }
        Ok(records)
    }

    /// Like [`Log::read`], but waits for the end of a transient error: openraft would shut down on it.
    pub(crate) async fn read_retrying(&self, range: Range<u64>) -> io::Result<Vec<Record>> {
        loop {
            match self.read(range.clone()) {
                Err(error) if is_transient(&error) && !self.shared.closing() => {
                    tracing::warn!(%error, retry = true, "failed to read the Raft log, retrying");
                    tokio::time::sleep(RETRY).await;
                }
                read => return read,
            }
        }
    }

    fn fetch(&self, located: Vec<Located>) -> io::Result<Vec<Record>> {
        let mut open = None;
        located
            .into_iter()
            .map(|entry| match entry {
                Located::Here(record) => Ok(record),
                Located::OnDisk { kind, position, place, length } => {
                    let file = match open.take() {
                        Some((sequence, file)) if sequence == place.sequence => file,
                        _ => self.shared.disk.open(&segment::name(place.sequence))?,
                    };
                    let mut payload = vec![0; length];
                    file.read_at(place.offset as u64, &mut payload)?;
                    open = Some((place.sequence, file));
                    Ok(Record { kind, position, payload: payload.into() })
                }
            })
            .collect()
    }

    /// Makes the next record start a new segment. Returns the names of the segments that hold all earlier records.
    pub(crate) async fn close_segment(&self) -> io::Result<Vec<String>> {
        let (sender, flushed) = tokio::sync::oneshot::channel();
        self.append(Vec::new(), Box::new(move |result| drop(sender.send(result))))?;
        flushed.await.map_err(io::Error::other)??;
        let mut names = self.shared.disk.list()?;
        names.retain(|name| segment::sequence(name).is_some());
        self.shared.close_segment.store(true, Ordering::SeqCst);
        Ok(names)
    }

    /// From now on, a transient error fails an operation instead of holding it up.
    pub(crate) fn stop_waiting(&self) {
        self.shared.closing.store(true, Ordering::Relaxed);
    }

    /// Completes the submitted operations and closes the log.
    pub(crate) fn stop(&self) {
        self.stop_waiting();
        self.flusher.stop();
    }
}

#[cfg(test)]
mod tests;
