//! Gets the layers of one image into the store. Several are downloaded and unpacked at a time, each while it arrives.
//!
//! A layer enters the store only when both its blob and its content had the right digest, and all below it are there.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::executor::block_on;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::Failure;
use super::download::{Download, Sources};
use super::spool::Meter;
use crate::error::StoreError;
use crate::manifest::Descriptor;
use crate::store::{BlobFile, Layer, LayerId};
use crate::{Digest, Progress, Store};

/// How many layers of one image are downloaded at a time, as in containerd. As many are decompressed at a time.
const CONCURRENCY: usize = 3;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// A chain ID, and the address of the download that is unpacked, if it is one. So a pull never waits for another that
/// has a slower source.
type TurnKey = (Digest, Option<usize>);

/// The layers that this process is unpacking. Whoever comes second waits, and then finds the layer there.
#[derive(Debug, Default)]
pub(crate) struct Turns(Mutex<BTreeMap<TurnKey, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    fn take(&self, key: TurnKey) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        let mut turns = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(key, Arc::downgrade(&turn));
        turn.lock_owned()
    }
}

/// What the node has of a layer when the pull begins.
enum Start {
    Unpacked(Layer),
    Blob(BlobFile),
    Nothing(Arc<Download>),
}

/// A blob with one of its image's slots for decompression. The slot is free again once the blob has been read, so a layer
/// that only waits for those below does not hold up those above.
struct Slotted<R> {
    blob: R,
    _slot: Option<OwnedSemaphorePermit>,
}

impl<R: Read> Read for Slotted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.blob.read(buffer)
    }
}

/// The work on the layers of one image.
struct Assembly<'a> {
    store: &'a Store,
    sources: &'a Sources,
    /// The folders of the finished layers, lowest first.
    finished: watch::Sender<Vec<PathBuf>>,
    /// Layers get them lowest first, and a second attempt takes none. So a layer never waits for one that a higher layer
    /// holds while it waits in turn.
    slots: Arc<Semaphore>,
    meters: Mutex<Vec<Arc<Meter>>>,
    cancel: CancellationToken,
}

impl Store {
    /// Returns the layers, lowest first. `progress` gets a last report before a success.
    pub(super) async fn pull_layers(
        &self,
        sources: &Sources,
        blobs: &[Descriptor],
        diff_ids: &[Digest],
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Vec<Layer>, Failure> {
        let (finished, cancel) = (watch::Sender::default(), CancellationToken::new());
        let _cancel_on_drop = cancel.clone().drop_guard();
        let slots = Arc::new(Semaphore::new(CONCURRENCY));
        let assembly = Assembly { store: self, sources, finished, slots, meters: Mutex::default(), cancel };
        let ids = LayerId::of_image(diff_ids);
        let starts = assembly.look_up(ids.clone(), blobs).await?;
        let mut downloads = Vec::new();
        let mut steps = Vec::new();
        for ((id, blob), start) in ids.into_iter().zip(blobs).zip(starts) {
            if let Start::Nothing(download) = &start {
                let download = Arc::clone(download);
                // The layer's step reports a failure.
                downloads.push(async move { drop(download.finished().await) });
            }
            steps.push(assembly.add(id, blob, start));
        }
        let mut download =
            pin!(futures::stream::iter(downloads).buffer_unordered(CONCURRENCY).count().fuse());
        let mut stack = pin!(assembly.stack(steps));
        let report = || progress(assembly.progress(blobs.len()));
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        loop {
            tokio::select! {
                layers = &mut stack => return layers.inspect(|_| report()),
                _ = &mut download => {}
                _ = ticks.tick() => report(),
            }
        }
    }
}

impl Assembly<'_> {
    async fn look_up(&self, ids: Vec<LayerId>, blobs: &[Descriptor]) -> Result<Vec<Start>, StoreError> {
        let find = move |store: &Store| {
            let layers: Vec<_> = ids.iter().map(|id| store.layer(id.chain_id)).collect::<Result<_, _>>()?;
            let missing = ids.iter().zip(&layers).filter(|(_, layer)| layer.is_none());
            let kept = store.blobs_of(&missing.map(|(id, _)| id.diff_id).collect::<Vec<_>>())?;
            let start = |(id, layer): (&LayerId, Option<Layer>)| {
                layer.map(Start::Unpacked).or_else(|| kept.get(&id.diff_id).cloned().map(Start::Blob))
            };
            Ok(ids.iter().zip(layers).map(start).collect::<Vec<_>>())
        };
        let found = self.store.blocking(find).await?.into_iter().zip(blobs);
        Ok(found.map(|(start, blob)| start.unwrap_or_else(|| Start::Nothing(self.join(blob)))).collect())
    }

    fn join(&self, blob: &Descriptor) -> Arc<Download> {
        let download = Download::join(self.store, self.sources, blob);
        self.meters.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&download.meter));
        download
    }

    /// Takes the results in order, so that the layers below a failed one are kept for the next attempt. The steps above it
    /// are cancelled, and have deleted their files when this returns.
    async fn stack(
        &self,
        steps: Vec<impl Future<Output = Result<Layer, Failure>>>,
    ) -> Result<Vec<Layer>, Failure> {
        let (mut steps, mut layers) = (FuturesOrdered::from_iter(steps), Vec::new());
        while let Some(result) = steps.next().await {
            match result {
                Ok(layer) => {
                    self.finished.send_modify(|finished| finished.push(layer.fs.clone()));
                    layers.push(layer);
                }
                Err(failure) => {
                    self.cancel.cancel();
                    steps.count().await;
                    return Err(failure);
                }
            }
        }
        Ok(layers)
    }

    async fn add(&self, id: LayerId, blob: &Descriptor, start: Start) -> Result<Layer, Failure> {
        let (download, slot) = match start {
            Start::Unpacked(layer) => return Ok(layer),
            Start::Nothing(download) => (download, self.slot().await?),
            Start::Blob(kept) => {
                let slot = self.slot().await?;
                let _turn = self.unless_cancelled(self.store.turns.take((id.chain_id, None))).await?;
                match self.unpack(id, Slotted { blob: kept.section(), _slot: slot }, kept.blob.size).await {
                    Ok(layer) => return Ok(self.keep(layer, id, Some(kept)).await?),
                    Err(StoreError::Invalid(cause)) if !self.cancel.is_cancelled() => {
                        tracing::warn!(cause, "failed to unpack a layer from its kept blob, downloading it");
                        (self.join(blob), None)
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        };
        let turn = self.store.turns.take((id.chain_id, Some(Arc::as_ptr(&download).addr())));
        let _turn = self.unless_cancelled(turn).await?;
        let layer = self.unpack_download(id, &download, slot).await?;
        Ok(self.keep(layer, id, download.file()).await?)
    }

    async fn unpack_download(
        &self,
        id: LayerId,
        download: &Download,
        slot: Option<OwnedSemaphorePermit>,
    ) -> Result<Layer, Failure> {
        download.start();
        let size = download.meter.blob.size;
        let attempt = |slot| {
            self.unpack(
                id,
                Slotted { blob: download.reader(0).blocking(self.cancel.clone()), _slot: slot },
                size,
            )
        };
        let error = match attempt(slot).await {
            Ok(layer) => return Ok(layer),
            Err(error) => error,
        };
        // Only the download's end tells whether the layer is bad or was garbled on its way. Garbage can also fill the disk.
        if matches!(error, StoreError::Invalid(_)) || download.has_used_neighbours() {
            self.unless_cancelled(download.finished()).await??;
        }
        let result = if download.has_restarted() { attempt(None).await } else { Err(error) };
        Ok(result?)
    }

    /// It has a thread of its own. In tokio's pool, many such threads could leave none for the downloads that they wait for.
    async fn unpack(
        &self,
        id: LayerId,
        blob: impl Read + Send + 'static,
        size: u64,
    ) -> Result<Layer, StoreError> {
        let (finished, cancel) = (self.finished.subscribe(), self.cancel.clone());
        let (store, (sender, result)) = (self.store.clone(), oneshot::channel());
        let unpack = move || {
            let lower = || {
                let mut finished = finished.clone();
                let wait = finished.wait_for(|finished| finished.len() >= id.position);
                let finished = block_on(cancel.run_until_cancelled(wait)).and_then(Result::ok);
                finished.map(|finished| finished[..id.position].to_vec()).ok_or(StoreError::Cancelled)
            };
            // Nobody waits for the layer of a pull that was dropped.
            let _ = sender.send(store.add_layer(id, blob, size, &lower, &cancel));
        };
        std::thread::Builder::new().name("unpack".into()).spawn(unpack).map_err(StoreError::thread)?;
        result.await.map_err(|_| StoreError::thread("it panicked"))?
    }

    /// Without a `blob`, another pull has added the layer before this one's download was complete.
    async fn keep(&self, mut layer: Layer, id: LayerId, blob: Option<BlobFile>) -> Result<Layer, StoreError> {
        let Some(blob) = blob else { return Ok(layer) };
        let keep = move |store: &Store| {
            store.keep_blob(&mut layer, id.diff_id, || Ok(blob));
            Ok(layer)
        };
        self.store.blocking(keep).await
    }

    async fn slot(&self) -> Result<Option<OwnedSemaphorePermit>, StoreError> {
        // Tokio's budget could put off the request of a lower layer, and let a higher one go first.
        let request = tokio::task::coop::unconstrained(Arc::clone(&self.slots).acquire_owned());
        Ok(self.unless_cancelled(request).await?.ok())
    }

    async fn unless_cancelled<T>(&self, work: impl Future<Output = T>) -> Result<T, StoreError> {
        self.cancel.run_until_cancelled(work).await.ok_or(StoreError::Cancelled)
    }

    fn progress(&self, total_layers: usize) -> Progress {
        let mut progress =
            Progress { layers: self.finished.borrow().len(), total_layers, ..Progress::default() };
        for meter in self.meters.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            let received = meter.received();
            progress.bytes += received.bytes;
            progress.total_bytes = progress.total_bytes.saturating_add(meter.blob.size);
            for (node, bytes) in &received.neighbours {
                *progress.neighbours.entry(node.clone()).or_default() += bytes;
            }
        }
        progress
    }
}
