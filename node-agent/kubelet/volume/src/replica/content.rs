//! Compares one regular file with its hashes in the index, and sends the blocks that differ. It reads only the chunks that have
//! data, or had some. What the file gains beyond the given size is left to the next pass.

use std::fs::File;
use std::io;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use super::blocks::{CHUNK, Key, Reader, next_data};
use super::index::{Id, Index};
use super::record::{Chunk, Entry, Open, Record};

/// The chunks whose old hashes are in memory at once.
const BATCH: usize = 1024;
/// Fewer chunks are not worth a thread.
const MIN_SHARE: usize = 16;
/// More would wait for the memory, or make a disk seek.
const MAX_THREADS: usize = 8;
/// How often the sink hears from threads that find no change.
const ADVANCE_INTERVAL: Duration = Duration::from_millis(50);

/// Where a pass puts what it finds.
pub(super) trait Sink {
    fn put(&mut self, change: Record) -> io::Result<()>;

    /// Called often, with the content that was read or found unchanged since.
    fn advance(&mut self, bytes: u64) -> io::Result<()>;
}

/// How many threads read a large file while an application waits for that.
pub(super) fn threads() -> usize {
    thread::available_parallelism().map_or(1, NonZeroUsize::get).min(MAX_THREADS)
}

pub(super) struct Content<'c> {
    pub(super) index: &'c mut Index,
    pub(super) sink: &'c mut dyn Sink,
    pub(super) key: &'c Key,
    pub(super) id: Id,
    pub(super) file: &'c File,
    pub(super) threads: usize,
}

impl Content<'_> {
    /// Gives the target the file's content, and then the metadata of `entry`.
    pub(super) fn send(mut self, entry: Entry) -> io::Result<()> {
        let (size, mut inode) = (entry.metadata.size, self.index.get(self.id)?);
        // Until the first change has been found.
        let mut open = Some(Open { place: entry.place.clone(), size });
        if inode.size != size {
            self.open(&mut open)?;
            self.index.truncate(self.id, size)?;
            inode.size = size;
        }
        if let Err(error) = self.compare_all(size, &mut open) {
            inode.invalidate();
            return self.index.set(self.id, &inode).and(Err(error));
        }
        if inode.set_metadata(&entry.metadata) || open.is_none() {
            self.sink.put(Record::Metadata(entry))?;
            self.index.set(self.id, &inode)?;
        }
        Ok(())
    }

    fn compare_all(&mut self, size: u64, open: &mut Option<Open>) -> io::Result<()> {
        let mut offset = 0;
        while offset < size {
            let batch = self.plan(&mut offset, size)?;
            match self.threads.min(batch.len() / MIN_SHARE) {
                0 | 1 => self.compare(&batch, size, open)?,
                threads => self.compare_in_threads(&batch, size, threads, open)?,
            }
        }
        Ok(())
    }

    /// The next chunks to read, with their old hashes.
    fn plan(&mut self, offset: &mut u64, size: u64) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let (mut batch, mut data) = (Vec::new(), if size <= CHUNK { 0..size } else { 0..0 });
        let mut old = self.index.hashes_from(self.id, *offset)?;
        while batch.len() < BATCH && *offset < size {
            if *offset >= data.end {
                data = next_data(self.file, *offset)?;
            }
            let next =
                (data.start / CHUNK * CHUNK).max(*offset).min(old.as_ref().map_or(u64::MAX, |it| it.0));
            *offset = next.saturating_add(CHUNK);
            if next >= size {
                break;
            }
            let hashes = old.take_if(|it| it.0 == next);
            if hashes.is_some() {
                old = self.index.hashes_from(self.id, *offset)?;
            }
            batch.push((next, hashes.unwrap_or_default().1));
        }
        Ok(batch)
    }

    fn compare(&mut self, batch: &[(u64, Vec<u8>)], size: u64, open: &mut Option<Open>) -> io::Result<()> {
        let mut reader = Reader::new(self.key, self.file, size);
        for (offset, old) in batch {
            if let Some(chunk) = reader.changes(*offset, old)? {
                self.put(chunk, open)?;
            }
            self.sink.advance(CHUNK.min(size - offset))?;
        }
        Ok(())
    }

    fn compare_in_threads(
        &mut self,
        batch: &[(u64, Vec<u8>)],
        size: u64,
        threads: usize,
        open: &mut Option<Open>,
    ) -> io::Result<()> {
        let (key, file, next) = (self.key, self.file, &AtomicUsize::new(0));
        thread::scope(|scope| {
            let (sender, changes) = sync_channel(2 * threads);
            for sender in std::iter::repeat_n(sender, threads) {
                thread::Builder::new().spawn_scoped(scope, move || {
                    let mut reader = Reader::new(key, file, size);
                    std::iter::from_fn(|| batch.get(next.fetch_add(1, Ordering::Relaxed)))
                        .filter_map(|(offset, old)| reader.changes(*offset, old).transpose())
                        .try_for_each(|chunk| sender.send(chunk).ok())
                })?;
            }
            loop {
                let result = match changes.recv_timeout(ADVANCE_INTERVAL) {
                    Ok(chunk) => chunk.and_then(|chunk| self.put(chunk, open)),
                    Err(RecvTimeoutError::Timeout) => Ok(()),
                    Err(RecvTimeoutError::Disconnected) => {
                        return self.sink.advance(batch.len() as u64 * CHUNK);
                    }
                };
                // The threads then find no more work.
                result
                    .and_then(|()| self.sink.advance(0))
                    .inspect_err(|_| next.store(batch.len(), Ordering::Relaxed))?;
            }
        })
    }

    fn put(&mut self, chunk: Chunk, open: &mut Option<Open>) -> io::Result<()> {
        self.open(open)?;
        self.index.set_hashes(self.id, chunk.offset, &chunk.hashes)?;
        self.sink.put(Record::Chunk(chunk))
    }

    fn open(&mut self, open: &mut Option<Open>) -> io::Result<()> {
        open.take().map_or(Ok(()), |open| self.sink.put(Record::Open(open)))
    }
}
