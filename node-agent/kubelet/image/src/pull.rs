//! Pulls an image: tries each endpoint of its registry with each credential, until one has it.
//!
//! Pulls wait for each other only where they need the same manifest or layer, so a slow one delays no other image.

mod auth;
mod download;
mod registries;
mod resolve;
mod session;
mod tls;
mod transport;

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use tokio_util::sync::CancellationToken;

use crate::error::StoreError;
use crate::manifest::Descriptor;
use crate::store::{Layer, Origin};
use crate::{Credential, Digest, Image, Progress, Reference, Store};
use download::Download;
pub(crate) use download::Transfers;
use registries::Registries;
pub(crate) use resolve::Resolver;
use resolve::current_digest;
use session::Session;
use transport::Transport;

/// Of one image, as in containerd.
const MAX_CONCURRENT_DOWNLOADS: usize = 3;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// How registries are reached.
#[derive(Clone, Debug)]
pub struct RegistryOptions {
    /// A `registries.yaml` as k3s has it. It is read for each pull.
    pub file: Option<PathBuf>,
    /// Whether a registry that has mirrors is itself tried after them.
    pub default_endpoint: bool,
    /// A connection that delivers nothing for this long is given up.
    pub stall_timeout: Duration,
    /// The first pause before a request is repeated. It doubles.
    pub retry_delay: Duration,
}

impl Default for RegistryOptions {
    fn default() -> Self {
        let (stall_timeout, retry_delay) = (Duration::from_secs(30), Duration::from_secs(1));
        Self { file: None, default_endpoint: true, stall_timeout, retry_delay }
    }
}

/// Why a pull failed. No message holds a password or a token.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PullError {
    /// `registries.yaml` cannot be used.
    #[error("{0}")]
    Config(String),
    /// No endpoint delivered the image: one message for each attempt.
    #[error("{}", .0.join("; "))]
    Endpoints(Vec<String>),
    /// The node cannot store the image.
    #[error(transparent)]
    Store(StoreError),
}

/// Why one attempt failed.
#[derive(Clone, Debug, thiserror::Error)]
enum Failure {
    /// Another credential may do better. Registries also say "not found" of what they hide.
    #[error("{0}")]
    Refused(String),
    /// The connection failed or stalled.
    #[error("{0}")]
    Network(String),
    /// Any other answer that is of no use.
    #[error("{0}")]
    Protocol(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Store {
    /// Asks the registry what `reference` stands for, and downloads what is missing of it. Dropping the future ends the
    /// downloads that no other pull waits for.
    ///
    /// The matching `credentials` are tried first, then the node's. If it takes one of the former, then
    /// [`get_as`](Self::get_as) gives the image only to those who have it.
    pub async fn pull(
        &self,
        reference: &Reference,
        credentials: &[Credential],
        options: &RegistryOptions,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Image, PullError> {
        let registries = Registries::load(options.file.as_deref()).map_err(PullError::Config)?;
        let endpoints =
            registries.endpoints(reference, options.default_endpoint).map_err(PullError::Config)?;
        let mut failures = Vec::new();
        if let Some(problem) = registries.warning {
            tracing::warn!(%problem, "failed to understand a part of the registries' configuration, skipping it");
            failures.push(problem);
        }
        for problem in endpoints.iter().filter_map(|endpoint| endpoint.as_ref().err()) {
            tracing::warn!(%problem, "failed to use a registry endpoint, skipping it");
            failures.push(problem.clone());
        }
        let endpoints: Vec<_> = endpoints.into_iter().flatten().map(Arc::new).collect();
        if endpoints.is_empty() {
            return Err(PullError::Config(failures.join("; ")));
        }
        for endpoint in endpoints {
            let transport = match Transport::new(&endpoint, options).await {
                Ok(transport) => transport,
                Err(failure) => {
                    failures.push(format!("{endpoint}: {failure}"));
                    continue;
                }
            };
            let matching = Credential::matching(
                credentials,
                &[endpoint.host.as_str(), endpoint.host_and_port.as_str()],
                &endpoint.repository,
            );
            for credential in matching.into_iter().map(Some).chain([None]) {
                let login = credential.map(|it| it.login.clone()).or_else(|| endpoint.login.clone());
                let session =
                    Arc::new(Session::new(transport.clone(), Arc::clone(&endpoint), login, options));
                let failure = match self.pull_from(&session, reference, credential, progress).await {
                    Ok(image) => return Ok(image),
                    Err(failure) => failure,
                };
                if let Failure::Store(error) = &failure {
                    // The good layers of a bad image are of no use, and a full disk needs the room.
                    if let Err(error) = self.blocking(|store| store.sweep(Duration::ZERO)).await {
                        tracing::warn!(%error, "failed to delete the layers of a failed pull, leaving them to garbage collection");
                    }
                    if !matches!(error, StoreError::Invalid(_)) {
                        return Err(PullError::Store(error.clone()));
                    }
                }
                let is_refused = matches!(failure, Failure::Refused(_));
                let with = credential.filter(|_| is_refused).map(|it| format!(" with {}", it.source));
                failures.push(format!("{endpoint}{}: {failure}", with.unwrap_or_default()));
                if !is_refused {
                    break;
                }
            }
        }
        Err(PullError::Endpoints(failures))
    }

    async fn pull_from(
        &self,
        session: &Arc<Session>,
        reference: &Reference,
        credential: Option<&Credential>,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Image, Failure> {
        // Held until the image has its name, so that a pull that starts meanwhile finds the one or the other.
        let resolved;
        let (digest, image) = match self.unchanged(session, reference).await? {
            Some(found) => found,
            None => {
                resolved = self.resolver.resolve(session, reference, credential).await?;
                let configuration = resolved.configuration.clone();
                let layers =
                    self.pull_layers(session, &resolved.layers, &configuration.diff_ids, progress).await?;
                (resolved.digest, self.blocking(move |store| store.add_record(configuration, &layers)).await?)
            }
        };
        let (reference, credential) =
            (reference.clone(), credential.filter(|_| session.has_logged_in()).cloned());
        let name = move |store: &Self| {
            store.add_name(image, &reference, Some(digest), Origin::Pull(credential.as_ref()))
        };
        Ok(self.blocking(name).await?)
    }

    /// The image on this node, if a HEAD shows that the registry still has the same. Docker Hub does not count that as a
    /// pull.
    async fn unchanged(
        &self,
        session: &Session,
        reference: &Reference,
    ) -> Result<Option<(Digest, Image)>, Failure> {
        if self.get(reference).is_none() {
            return Ok(None);
        }
        let digest = current_digest(session, reference).await?;
        Ok(digest.and_then(|digest| Some((digest, self.get(&reference.with_digest(digest))?))))
    }

    /// Downloads the missing layers side by side, and unpacks them in order.
    async fn pull_layers(
        &self,
        session: &Arc<Session>,
        blobs: &[Descriptor],
        diff_ids: &[Digest],
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Vec<Layer>, Failure> {
        let chain = Digest::chain(diff_ids);
        let wanted = chain.clone();
        let present: Vec<_> =
            self.blocking(move |store| wanted.iter().map(|id| store.layer(*id)).collect()).await?;
        let join =
            |(layer, blob): (Option<Layer>, _)| layer.ok_or_else(|| Download::join(self, session, blob));
        let steps: Vec<Result<Layer, Arc<Download>>> = present.into_iter().zip(blobs).map(join).collect();
        let downloads: Vec<_> = steps.iter().filter_map(|step| step.as_ref().err().cloned()).collect();
        let meters: Vec<_> = downloads.iter().map(|download| download.meter()).collect();
        let unpacked = AtomicUsize::new(0);
        let report = || {
            progress(Progress {
                bytes: meters.iter().map(|meter| meter.received()).fold(0, u64::saturating_add),
                total_bytes: meters.iter().map(|meter| meter.size).fold(0, u64::saturating_add),
                layers: unpacked.load(Ordering::Relaxed),
                total_layers: blobs.len(),
            });
        };

        // A failure is noticed when its layer's turn comes, so that the layers below it are kept.
        let download = futures::stream::iter(downloads)
            .for_each_concurrent(MAX_CONCURRENT_DOWNLOADS, |download| async move {
                drop(download.finished().await)
            });
        let unpack = async {
            let mut layers: Vec<Layer> = Vec::new();
            for (index, step) in steps.into_iter().enumerate() {
                let lower = layers.iter().map(|layer| layer.fs.clone()).collect();
                layers.push(match step {
                    Ok(layer) => layer,
                    Err(download) => {
                        self.unpack_download(&download, (chain[index], diff_ids[index]), lower).await?
                    }
                });
                unpacked.store(layers.len(), Ordering::Relaxed);
            }
            Ok(layers)
        };
        let (mut download, mut unpack) = (pin!(download.fuse()), pin!(unpack));
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        loop {
            tokio::select! {
                layers = &mut unpack => return layers.inspect(|_| report()),
                () = &mut download => {}
                _ = ticks.tick() => report(),
            }
        }
    }

    async fn unpack_download(
        &self,
        download: &Download,
        ids: (Digest, Digest),
        lower: Vec<PathBuf>,
    ) -> Result<Layer, Failure> {
        let blob = download.finished().await?;
        // Whoever comes second finds the layer there.
        let turn = download.unpacking.clone().lock_owned().await;
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let unpack = move |store: &Self| {
            let _turn = turn;
            store.add_layer(ids, blob, &lower, &cancel)
        };
        Ok(self.blocking(unpack).await?)
    }

    /// Runs disk work on a thread that may block.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.clone();
        tokio::task::spawn_blocking(move || work(&store)).await.map_err(StoreError::invalid)?
    }
}
