//! Downloads of layers, from other nodes and from the registry. Pulls that need the same blob from the same host share
//! one download, which ends with the last of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, StreamExt};
use reqwest::StatusCode;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::Failure;
use super::neighbours::{FailedOffer, Neighbours, Offer};
use super::session::{MAX_RETRIES, Session};
use super::spool::{BlobReader, BlobStage, Meter, Spool, Written};
use super::transport::network;
use crate::error::{StoreError, excerpt};
use crate::manifest::Descriptor;
use crate::store::BlobFile;
use crate::{Blob, Digest, Store};

/// For how many of the session's retry delays a partial download is kept without progress: two minutes by default.
const OUTAGE_DELAYS: u32 = 120;
/// After this many failed offers, a download asks no more neighbours.
const MAX_FAILED_OFFERS: usize = 8;

/// Where a pull gets its blobs.
#[derive(Clone)]
pub(super) struct Sources {
    /// They are asked first.
    pub(super) neighbours: Option<Arc<dyn Neighbours>>,
    pub(super) registry: Option<Arc<Session>>,
}

/// Host, digest, announced size and foreign URLs. With the sources in it, one that crawls does not hold up the same layer
/// from another.
type Key = (Option<String>, Digest, u64, Vec<String>);

/// The downloads of a process.
#[derive(Debug, Default)]
pub(crate) struct Transfers(Mutex<BTreeMap<Key, Weak<Download>>>);

impl Transfers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Weak<Download>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the download of `digest` that is furthest along.
    fn follow(&self, digest: Digest, offset: u64) -> Option<BlobReader> {
        let downloads = self.lock();
        let matching = downloads.iter().filter(|(key, _)| key.1 == digest).filter_map(|(_, it)| it.upgrade());
        matching.filter(|it| !it.has_failed()).map(|it| it.reader(offset)).max_by_key(BlobReader::stage)
    }
}

impl Store {
    /// Reads a blob from `offset` on, if the node has it or is pulling it. The caller decides who may have it.
    pub async fn open_blob(&self, digest: Digest, offset: u64) -> Option<BlobReader> {
        // A download ends only after its blob is kept, so in this order neither is missed.
        let download = self.transfers.follow(digest, offset);
        let kept = self.blocking(move |store| store.blob(digest)).await.inspect_err(
            |error| tracing::warn!(%error, "failed to read image store, treating the blob as absent"),
        );
        kept.ok().flatten().map(|file| BlobReader::of_file(file, offset)).or(download)
    }
}

/// A blob on its way. Dropping it ends the download and frees its disk space.
pub(super) struct Download {
    pub(super) meter: Arc<Meter>,
    written: watch::Receiver<Written>,
    result: Shared<BoxFuture<'static, Result<(), Failure>>>,
}

impl Download {
    /// Joins the download of `blob`. It does not start yet.
    pub(super) fn join(store: &Store, sources: &Sources, blob: &Descriptor) -> Arc<Self> {
        let host = sources.registry.as_ref().map(|session| session.endpoint.host.clone());
        let key = (host, blob.digest, blob.size, blob.urls.clone());
        let mut downloads = store.transfers.lock();
        downloads.retain(|_, download| download.strong_count() > 0);
        if let Some(download) = downloads.get(&key).and_then(Weak::upgrade).filter(|it| !it.has_failed()) {
            return download;
        }
        let meter = Arc::new(Meter::new(Blob { digest: blob.digest, size: blob.size }));
        let (writer, written) = watch::channel(Written::default());
        let work =
            download(sources.clone(), blob.clone(), Spool::new(store.clone(), Arc::clone(&meter), writer));
        let result = async move {
            let joined = AbortOnDropHandle::new(tokio::spawn(work)).await;
            joined.map_err(|error| Failure::Protocol(error.to_string()))?
        };
        let download = Arc::new(Self { meter, written, result: result.boxed().shared() });
        downloads.insert(key, Arc::downgrade(&download));
        download
    }

    /// Starts the download, unless it has started.
    pub(super) fn start(&self) {
        drop(self.result.clone().now_or_never());
    }

    /// Starts the download, and waits until the blob is whole and has the right digest.
    pub(super) async fn finished(&self) -> Result<(), Failure> {
        self.result.clone().await
    }

    pub(super) fn reader(&self, offset: u64) -> BlobReader {
        BlobReader::new(self.written.clone(), self.meter.blob.size, offset)
    }

    /// The blob, once it is complete.
    pub(super) fn file(&self) -> Option<BlobFile> {
        let written = self.written.borrow();
        let file = written.file.clone().filter(|_| written.stage == BlobStage::Complete)?;
        Some(BlobFile { blob: self.meter.blob, file })
    }

    /// Whether the download has dropped what it had, because another node sent wrong data.
    pub(super) fn has_restarted(&self) -> bool {
        self.written.borrow().restarts > 0
    }

    /// Whether a reader may have seen bytes from another node.
    pub(super) fn has_used_neighbours(&self) -> bool {
        !self.meter.received().neighbours.is_empty() || self.has_restarted()
    }

    fn has_failed(&self) -> bool {
        matches!(self.result.peek(), Some(Err(_)))
    }
}

/// Takes what the neighbours offer, and the rest from the registry. A wrong digest cannot be blamed on one sender, so all
/// neighbours that have sent a part count as failed, and the download begins again.
async fn download(sources: Sources, blob: Descriptor, mut spool: Spool) -> Result<(), Failure> {
    let mut failed = Vec::new();
    loop {
        spool.begin()?;
        if let Some(neighbours) = &sources.neighbours {
            from_neighbours(neighbours.as_ref(), &mut spool, &mut failed).await?;
        }
        if spool.missing() > 0 {
            let Some(session) = &sources.registry else { return Err(not_offered(blob.digest, &failed)) };
            spool.set_stage(BlobStage::FromRegistry);
            from_registry(session, &blob, &mut spool).await?;
        }
        let senders: Vec<_> = spool.meter.received().neighbours.keys().cloned().collect();
        match spool.finish().await {
            Err(StoreError::Invalid(cause)) if !senders.is_empty() => {
                tracing::warn!(nodes = ?senders, cause, "failed to verify a layer from other nodes, downloading it again");
                failed.extend(senders.into_iter().map(|node| FailedOffer { node, cause: cause.clone() }));
            }
            result => return Ok(result?),
        }
    }
}

fn not_offered(digest: Digest, failed: &[FailedOffer]) -> Failure {
    let causes = failed.iter().map(|FailedOffer { node, cause }| format!("; {node}: {}", excerpt(cause)));
    Failure::Network(format!("no other node sent blob {digest}{}", causes.collect::<String>()))
}

/// Takes one offer after the other, until the blob is whole or none is left. Only a fault of this node is an error.
async fn from_neighbours(
    neighbours: &dyn Neighbours,
    spool: &mut Spool,
    failed: &mut Vec<FailedOffer>,
) -> Result<(), StoreError> {
    while spool.missing() > 0 && failed.len() < MAX_FAILED_OFFERS {
        spool.set_stage(BlobStage::Waiting);
        let Some(mut offer) = neighbours.offer(spool.meter.blob, spool.len(), failed).await else { break };
        spool.set_stage(BlobStage::FromNeighbour);
        match accept(&mut offer, spool).await {
            Err(StoreError::Invalid(cause)) => {
                tracing::warn!(
                    node = offer.node,
                    cause,
                    "failed to get a layer from another node, trying the next source"
                );
                failed.push(FailedOffer { node: offer.node, cause });
            }
            result => result?,
        }
    }
    Ok(())
}

/// Appends what one offer delivers. The sender's faults are [`StoreError::Invalid`].
async fn accept(offer: &mut Offer, spool: &mut Spool) -> Result<(), StoreError> {
    while spool.missing() > 0 {
        let bytes = offer.bytes.next().await.unwrap_or_else(|| Err("it sent only a part of the blob".into()));
        spool.append(&bytes.map_err(StoreError::Invalid)?, Some(&offer.node)).await?;
    }
    Ok(())
}

/// Downloads the rest of a blob, and resumes where a connection broke or stalled, for as long as that gets further.
async fn from_registry(session: &Session, blob: &Descriptor, spool: &mut Spool) -> Result<(), Failure> {
    let (mut retries, mut progressed) = (0, None);
    loop {
        let before = spool.len();
        let received = receive(session, blob, spool).await;
        retries = if spool.len() > before { 0 } else { retries + 1 };
        progressed = (spool.len() > before).then(Instant::now).or(progressed);
        let is_worth_waiting =
            progressed.is_some_and(|at| at.elapsed() < session.retry_delay * OUTAGE_DELAYS);
        match received.map_err(Failure::into_network) {
            Err(Failure::Network(_)) if retries < MAX_RETRIES || is_worth_waiting => {
                tokio::time::sleep(session.retry_delay * retries.min(MAX_RETRIES)).await
            }
            Err(Failure::Network(cause)) => {
                let (Descriptor { digest, size, .. }, len) = (blob, spool.len());
                return Err(Failure::Network(format!(
                    "blob {digest} stopped at {len} of {size} bytes: {cause}"
                )));
            }
            result => return result,
        }
    }
}

/// Appends what one request delivers.
async fn receive(session: &Session, blob: &Descriptor, spool: &mut Spool) -> Result<(), Failure> {
    let mut response = session.blob(blob, spool.len()).await?;
    // A server that knows no ranges starts again.
    let mut skip = if response.status() == StatusCode::PARTIAL_CONTENT { 0 } else { spool.len() };
    while spool.missing() > 0 {
        let chunk = response.chunk().await.map_err(network)?;
        let chunk =
            chunk.ok_or_else(|| Failure::Network("the registry sent less than it announced".into()))?;
        let known = chunk.len().min(usize::try_from(skip).unwrap_or(usize::MAX));
        skip -= known as u64;
        spool.append(&chunk[known..], None).await?;
    }
    Ok(())
}
