//! Downloads of layers. Pulls that need the same blob from the same host share one download, which ends with the last
//! of them. A blob is checked against its digest before anything unpacks it.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use reqwest::StatusCode;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Failure;
use super::session::{MAX_RETRIES, Session};
use super::transport::network;
use crate::digest::Hasher;
use crate::error::{StoreError, verify};
use crate::manifest::Descriptor;
use crate::quota::Quota;
use crate::stream::Section;
use crate::{Digest, Store};

/// Bytes that are gathered before a thread hashes and writes them.
const BATCH: usize = 256 << 10;
/// For how many of the session's retry delays a partial download is kept without progress: two minutes by default.
const OUTAGE_DELAYS: u32 = 120;

/// Host, digest, announced size and foreign URLs. With the sources in it, one that crawls does not hold up the same layer
/// from another.
type Key = (String, Digest, u64, Vec<String>);

/// The downloads of a process.
#[derive(Debug, Default)]
pub(crate) struct Transfers(Mutex<BTreeMap<Key, Weak<Download>>>);

/// A blob on its way. Dropping it ends the download and frees its disk space.
pub(super) struct Download {
    meter: Arc<Meter>,
    result: Shared<BoxFuture<'static, Result<Section, Failure>>>,
    /// Held by the pull that unpacks the blob.
    pub(super) unpacking: Arc<tokio::sync::Mutex<()>>,
}

/// How far a download is.
pub(super) struct Meter {
    pub(super) size: u64,
    received: AtomicU64,
}

impl Meter {
    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }
}

impl Download {
    /// Joins the download of `blob`. It starts when the first of those who have joined waits for it.
    pub(super) fn join(store: &Store, session: &Arc<Session>, blob: &Descriptor) -> Arc<Self> {
        let key = (session.endpoint.host.clone(), blob.digest, blob.size, blob.urls.clone());
        let mut downloads = store.transfers.0.lock().unwrap_or_else(PoisonError::into_inner);
        downloads.retain(|_, download| download.strong_count() > 0);
        let has_failed = |download: &Arc<Self>| matches!(download.result.peek(), Some(Err(_)));
        if let Some(download) = downloads.get(&key).and_then(Weak::upgrade).filter(|it| !has_failed(it)) {
            return download;
        }
        let meter = Arc::new(Meter { size: blob.size, received: AtomicU64::new(0) });
        let work = download(store.clone(), Arc::clone(session), blob.clone(), Arc::clone(&meter));
        let result = async move {
            let joined = AbortOnDropHandle::new(tokio::spawn(work)).await;
            joined.map_err(|error| Failure::Protocol(error.to_string()))?
        };
        let download = Arc::new(Self { meter, result: result.boxed().shared(), unpacking: Arc::default() });
        downloads.insert(key, Arc::downgrade(&download));
        download
    }

    pub(super) fn meter(&self) -> Arc<Meter> {
        Arc::clone(&self.meter)
    }

    pub(super) async fn finished(&self) -> Result<Section, Failure> {
        self.result.clone().await
    }
}

/// Downloads a blob, and resumes where a connection broke or stalled, for as long as that gets further.
async fn download(
    store: Store,
    session: Arc<Session>,
    blob: Descriptor,
    meter: Arc<Meter>,
) -> Result<Section, Failure> {
    let digest = blob.digest;
    let quota = Quota::new(store.dir(), store.limits, meter.size, CancellationToken::new());
    quota.expect(meter.size)?;
    let file = Arc::new(store.spool_file()?);
    let mut spool = Spool { store, file, len: 0, batch: Vec::new(), writer: Some((digest.hasher(), quota)) };
    let (mut retries, mut progressed) = (0, None);
    loop {
        let before = spool.len;
        let received = receive(&session, &blob, &mut spool, &meter).await;
        retries = if spool.len > before { 0 } else { retries + 1 };
        progressed = (spool.len > before).then(Instant::now).or(progressed);
        let is_worth_waiting =
            progressed.is_some_and(|at| at.elapsed() < session.retry_delay * OUTAGE_DELAYS);
        match received {
            Ok(()) => break,
            Err(Failure::Network(_)) if retries < MAX_RETRIES || is_worth_waiting => {
                tokio::time::sleep(session.retry_delay * retries.min(MAX_RETRIES)).await
            }
            Err(Failure::Network(cause)) => {
                let (len, size) = (spool.len, meter.size);
                return Err(Failure::Network(format!(
                    "blob {digest} stopped at {len} of {size} bytes: {cause}"
                )));
            }
            Err(failure) => return Err(failure),
        }
    }
    spool.flush().await?;
    let (hasher, _) = spool.writer.ok_or(StoreError::Cancelled)?;
    verify(hasher.finish(), digest).map_err(|error| error.within("blob"))?;
    Ok(Section { file: spool.file, offset: 0, len: spool.len })
}

/// Appends what one request delivers.
async fn receive(
    session: &Session,
    blob: &Descriptor,
    spool: &mut Spool,
    meter: &Meter,
) -> Result<(), Failure> {
    let mut response = session.blob(blob, spool.len).await?;
    // A server that knows no ranges starts again.
    let mut skip = if response.status() == StatusCode::PARTIAL_CONTENT { 0 } else { spool.len };
    while spool.len < meter.size {
        let chunk = response.chunk().await.map_err(network)?;
        let chunk =
            chunk.ok_or_else(|| Failure::Network("the registry sent less than it announced".into()))?;
        let known = chunk.len().min(usize::try_from(skip).unwrap_or(usize::MAX));
        skip -= known as u64;
        spool.len += (chunk.len() - known) as u64;
        if spool.len > meter.size {
            let Descriptor { digest, size, .. } = blob;
            return Err(StoreError::Invalid(format!(
                "blob {digest} is larger than the {size} bytes announced"
            ))
            .into());
        }
        meter.received.store(spool.len, Ordering::Relaxed);
        spool.batch.extend_from_slice(&chunk[known..]);
        if spool.batch.len() >= BATCH {
            spool.flush().await?;
        }
    }
    Ok(())
}

/// The part of a blob that has arrived.
struct Spool {
    store: Store,
    file: Arc<File>,
    /// Including `batch`.
    len: u64,
    /// Not yet hashed or written.
    batch: Vec<u8>,
    /// Away while a thread uses it.
    writer: Option<(Hasher, Quota)>,
}

impl Spool {
    async fn flush(&mut self) -> Result<(), StoreError> {
        let (mut hasher, mut quota) = self.writer.take().ok_or(StoreError::Cancelled)?;
        let (batch, file) = (std::mem::take(&mut self.batch), Arc::clone(&self.file));
        let offset = self.len - batch.len() as u64;
        let write = move |store: &Store| {
            quota.charge(batch.len() as u64)?;
            hasher.update(&batch);
            file.write_all_at(&batch, offset)
                .map_err(|error| StoreError::io("write to", store.dir(), error))?;
            Ok((hasher, quota))
        };
        self.writer = Some(self.store.blocking(write).await?);
        Ok(())
    }
}
