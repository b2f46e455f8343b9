//! The file that a blob is downloaded into, and the readers that follow it while it grows.
//!
//! A reader gets the bytes before they are verified, but reaches their end only if the whole blob has the right digest.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::executor::block_on;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::digest::Hasher;
use crate::error::{Result, StoreError, verify};
use crate::quota::Quota;
use crate::store::BlobFile;
use crate::stream::Section;
use crate::{Blob, Store};

/// Bytes that are gathered before a thread hashes and writes them.
const BATCH: usize = 512 << 10;
/// On a slow connection, a smaller batch is written after this time.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// How far a node is with a blob.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum BlobStage {
    /// A pull needs it, and has no source for it yet.
    #[default]
    Waiting,
    /// Another node is sending it.
    FromNeighbour,
    /// The registry is sending it.
    FromRegistry,
    /// It is whole, and had the right digest.
    Complete,
}

/// What the readers of a download see of it.
#[derive(Debug, Default)]
pub(super) struct Written {
    pub(super) stage: BlobStage,
    pub(super) file: Option<Arc<File>>,
    len: u64,
    /// How often the download has begun again, after wrong data from another node.
    pub(super) restarts: u32,
}

/// The bytes that a download has received since it last began.
#[derive(Debug, Default)]
pub(super) struct Received {
    pub(super) bytes: u64,
    /// The part of `bytes` that each other node has sent.
    pub(super) neighbours: BTreeMap<String, u64>,
}

/// How far a download is. It outlives the download without holding its disk space.
#[derive(Debug)]
pub(super) struct Meter {
    pub(super) blob: Blob,
    received: Mutex<Received>,
}

impl Meter {
    pub(super) fn new(blob: Blob) -> Self {
        Self { blob, received: Mutex::default() }
    }

    pub(super) fn received(&self) -> MutexGuard<'_, Received> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The writing end of a download. Dropping it before [`finish`](Self::finish) fails all readers.
pub(super) struct Spool {
    store: Store,
    pub(super) meter: Arc<Meter>,
    written: watch::Sender<Written>,
    /// The bytes that are not yet hashed or written.
    batch: Vec<u8>,
    flushed_at: Instant,
    /// It is away while a thread uses it.
    writer: Option<Writer>,
}

struct Writer {
    file: Arc<File>,
    hasher: Hasher,
    quota: Quota,
}

impl Spool {
    pub(super) fn new(store: Store, meter: Arc<Meter>, written: watch::Sender<Written>) -> Self {
        Self { store, meter, written, batch: Vec::new(), flushed_at: Instant::now(), writer: None }
    }

    /// Begins with an empty file. It fails at once if the blob cannot fit.
    pub(super) fn begin(&mut self) -> Result<()> {
        let (store, Blob { digest, size }) = (&self.store, self.meter.blob);
        let file = Arc::new(store.spool_file()?);
        self.written.send_modify(|written| {
            let restarts = written.restarts + u32::from(written.file.is_some());
            *written = Written { file: Some(Arc::clone(&file)), restarts, ..Written::default() };
        });
        *self.meter.received() = Received::default();
        let quota = Quota::new(store.dir(), store.limits, size, CancellationToken::new());
        quota.expect(size)?;
        self.writer = Some(Writer { file, hasher: digest.hasher(), quota });
        Ok(())
    }

    pub(super) fn set_stage(&self, stage: BlobStage) {
        self.written.send_modify(|written| written.stage = stage);
    }

    pub(super) fn len(&self) -> u64 {
        self.meter.received().bytes
    }

    /// The number of bytes that are still to come.
    pub(super) fn missing(&self) -> u64 {
        self.meter.blob.size - self.len()
    }

    /// Adds the next bytes, from the node `neighbour` or from the registry. Bytes beyond the blob's size are refused as
    /// [`StoreError::Invalid`].
    pub(super) async fn append(&mut self, bytes: &[u8], neighbour: Option<&str>) -> Result<()> {
        let len = bytes.len() as u64;
        if len > self.missing() {
            let Blob { digest, size } = self.meter.blob;
            return Err(StoreError::Invalid(format!(
                "blob {digest} is larger than the {size} bytes announced"
            )));
        }
        {
            let mut received = self.meter.received();
            received.bytes += len;
            if let Some(node) = neighbour {
                *received.neighbours.entry(node.to_owned()).or_default() += len;
            }
        }
        self.batch.extend_from_slice(bytes);
        if self.batch.len() >= BATCH || self.flushed_at.elapsed() >= BATCH_TIME {
            self.flush().await?;
        }
        Ok(())
    }

    /// Lets the readers reach the end, or fails with [`StoreError::Invalid`] if the digest is wrong.
    pub(super) async fn finish(&mut self) -> Result<()> {
        self.flush().await?;
        let writer = self.writer.take().ok_or(StoreError::Cancelled)?;
        verify(writer.hasher.finish(), self.meter.blob.digest).map_err(|error| error.within("blob"))?;
        self.set_stage(BlobStage::Complete);
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        let mut writer = self.writer.take().ok_or(StoreError::Cancelled)?;
        let (mut batch, len) = (std::mem::take(&mut self.batch), self.len());
        let write = move |store: &Store| {
            writer.quota.charge(batch.len() as u64)?;
            writer.hasher.update(&batch);
            let written = writer.file.write_all_at(&batch, len - batch.len() as u64);
            written.map_err(|error| StoreError::io("write to", store.dir(), error))?;
            batch.clear();
            Ok((writer, batch))
        };
        let (writer, batch) = self.store.blocking(write).await?;
        (self.writer, self.batch, self.flushed_at) = (Some(writer), batch, Instant::now());
        self.written.send_modify(|written| written.len = len);
        Ok(())
    }
}

/// Reads a blob that the node has, or is downloading. It does not keep a download going, and has no time limit.
#[derive(Debug)]
pub struct BlobReader {
    written: watch::Receiver<Written>,
    restarts: u32,
    size: u64,
    offset: u64,
}

impl BlobReader {
    pub(super) fn new(written: watch::Receiver<Written>, size: u64, offset: u64) -> Self {
        let restarts = written.borrow().restarts;
        Self { written, restarts, size, offset }
    }

    pub(super) fn of_file(BlobFile { blob, file }: BlobFile, offset: u64) -> Self {
        let written = Written { stage: BlobStage::Complete, file: Some(file), len: blob.size, restarts: 0 };
        Self::new(watch::channel(written).1, blob.size, offset)
    }

    /// The size of the whole blob.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// How far the node is with the blob by now.
    pub fn stage(&self) -> BlobStage {
        self.written.borrow().stage
    }

    /// The next bytes, or `None` at the end. It fails if the download fails, begins again or is given up.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let failed = |cause: String| StoreError::Io { action: "read a blob".into(), cause };
        let section = self.available().await.map_err(|error| failed(error.to_string()))?;
        let Some(Section { file, offset, len }) = section else { return Ok(None) };
        let read = tokio::task::spawn_blocking(move || {
            let mut bytes = vec![0; usize::try_from(len).unwrap_or(BATCH).min(BATCH)];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes)
        });
        let bytes =
            read.await.map_err(io::Error::other).flatten().map_err(|error| failed(error.to_string()))?;
        self.offset += bytes.len() as u64;
        Ok(Some(bytes))
    }

    /// A reader for a thread that may block.
    pub(super) fn blocking(self, cancel: CancellationToken) -> impl Read + Send {
        Blocking { reader: self, cancel }
    }

    /// Waits for unread bytes, and returns where they are. `None` is the end.
    async fn available(&mut self) -> io::Result<Option<Section>> {
        let (offset, restarts) = (self.offset, self.restarts);
        let has_news =
            |it: &Written| it.len > offset || it.stage == BlobStage::Complete || it.restarts != restarts;
        let written = self.written.wait_for(has_news).await.ok().filter(|it| it.restarts == restarts);
        let written = written.ok_or_else(|| io::Error::other("its download has failed"))?;
        let file = written.file.clone().filter(|_| written.len > offset);
        Ok(file.map(|file| Section { file, offset, len: written.len - offset }))
    }
}

struct Blocking {
    reader: BlobReader,
    cancel: CancellationToken,
}

impl Read for Blocking {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = block_on(self.cancel.run_until_cancelled(self.reader.available()));
        let Some(mut section) = available.ok_or_else(|| io::Error::other(StoreError::Cancelled))?? else {
            return Ok(0);
        };
        let read = section.read(buffer)?;
        self.reader.offset += read as u64;
        Ok(read)
    }
}
