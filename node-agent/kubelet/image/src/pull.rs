//! Pulls an image: tries each endpoint of its registry with each credential, until one has it.
//!
//! Pulls wait for each other only where they need the same manifest or layer, so a slow one delays no other image.

mod auth;
mod download;
mod layers;
mod neighbours;
mod registries;
mod resolve;
mod session;
mod spool;
mod tls;
mod transport;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::error::StoreError;
use crate::manifest::{Configuration, Descriptor, Manifests};
use crate::store::Origin;
use crate::{Contents, Credential, Digest, Image, Progress, Reference, Store};
use download::Sources;
pub(crate) use download::Transfers;
pub(crate) use layers::Turns;
pub use neighbours::{FailedOffer, Neighbours, Offer};
use registries::Registries;
pub(crate) use resolve::Resolver;
use resolve::current_digest;
use session::Session;
pub use spool::{BlobReader, BlobStage};
use transport::Transport;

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
    /// The nodes that are asked for each layer before the registry.
    pub neighbours: Option<Arc<dyn Neighbours>>,
    /// The pull sets it when an endpoint refuses, for a caller that will not wait for the other endpoints.
    pub is_refused: Arc<AtomicBool>,
}

impl Default for RegistryOptions {
    fn default() -> Self {
        let (stall_timeout, retry_delay) = (Duration::from_secs(30), Duration::from_secs(1));
        Self {
            file: None,
            default_endpoint: true,
            stall_timeout,
            retry_delay,
            neighbours: None,
            is_refused: Arc::default(),
        }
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
    /// No endpoint has said anything about the image, because each was unreachable, overloaded or out of order.
    #[error("{}", .0.join("; "))]
    Unavailable(Vec<String>),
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
    /// The server accepted the connection, and closed it before its answer was complete.
    #[error("{0}")]
    Closed(String),
    /// The server accepted the connection, and then was silent.
    #[error("{0}")]
    TimedOut(String),
    /// Any other answer that is of no use.
    #[error("{0}")]
    Protocol(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Failure {
    /// Only a session tells the kinds of network failures apart, to decide whether it repeats a request.
    fn into_network(self) -> Self {
        if let Self::Closed(message) | Self::TimedOut(message) = self { Self::Network(message) } else { self }
    }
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
        let (count, mut has_answered) = (endpoints.len(), false);
        for (position, endpoint) in endpoints.into_iter().enumerate() {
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
                let is_last = position + 1 == count;
                let session =
                    Arc::new(Session::new(transport.clone(), Arc::clone(&endpoint), login, options, is_last));
                let failure = match self.pull_from(&session, reference, credential, options, progress).await {
                    Ok(image) => return Ok(image),
                    Err(failure) => failure,
                };
                if let Failure::Store(error) = &failure {
                    self.sweep_after_failure().await;
                    if !matches!(error, StoreError::Invalid(_)) {
                        return Err(PullError::Store(error.clone()));
                    }
                }
                let is_refused = matches!(failure, Failure::Refused(_));
                options.is_refused.fetch_or(is_refused, Ordering::Relaxed);
                has_answered |= is_refused || matches!(failure, Failure::Store(_));
                let with = credential.filter(|_| is_refused).map(|it| format!(" with {}", it.source));
                failures.push(format!("{endpoint}{}: {failure}", with.unwrap_or_default()));
                if !is_refused {
                    break;
                }
            }
        }
        Err(if has_answered { PullError::Endpoints(failures) } else { PullError::Unavailable(failures) })
    }

    /// Gets an image from other nodes alone, as one of them has described it. The image gets no name.
    pub async fn pull_contents(
        &self,
        contents: &Contents,
        neighbours: Arc<dyn Neighbours>,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Image, PullError> {
        let blobs: Vec<Descriptor> = contents.blobs.iter().map(|&blob| blob.into()).collect();
        let configuration =
            Configuration::parse(&contents.configuration, blobs.len(), true).map_err(PullError::Store)?;
        let sources = Sources { neighbours: Some(neighbours), registry: None };
        match self.assemble(&sources, &blobs, configuration, progress).await {
            Ok(image) => Ok(image),
            Err(Failure::Store(error)) => {
                self.sweep_after_failure().await;
                Err(PullError::Store(error))
            }
            Err(failure) => Err(PullError::Endpoints(vec![failure.to_string()])),
        }
    }

    /// The good layers of a bad image are of no use, and a full disk needs the room.
    async fn sweep_after_failure(&self) {
        if let Err(error) = self.blocking(|store| store.sweep(Duration::ZERO)).await {
            tracing::warn!(%error, "failed to delete the layers of a failed pull, leaving them to garbage collection");
        }
    }

    async fn pull_from(
        &self,
        session: &Arc<Session>,
        reference: &Reference,
        credential: Option<&Credential>,
        options: &RegistryOptions,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Image, Failure> {
        // Held until the image has its name, so that a pull that starts meanwhile finds the one or the other.
        let resolved;
        let (manifests, image) = match self.unchanged(session, reference).await? {
            Some((digest, image)) => (Manifests::new(digest, Vec::new()), image),
            None => {
                resolved = self.resolver.resolve(session, reference, credential).await?;
                let configuration = resolved.configuration.clone();
                let sources =
                    Sources { neighbours: options.neighbours.clone(), registry: Some(Arc::clone(session)) };
                (
                    resolved.manifests.clone(),
                    self.assemble(&sources, &resolved.layers, configuration, progress).await?,
                )
            }
        };
        let (reference, credential) =
            (reference.clone(), credential.filter(|_| session.has_logged_in()).cloned());
        let name = move |store: &Self| {
            store.add_name(image, &reference, Some(manifests), Origin::pull(credential.as_ref()))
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

    /// Gets the layers that are missing, and writes the image's record.
    async fn assemble(
        &self,
        sources: &Sources,
        blobs: &[Descriptor],
        configuration: Configuration,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Image, Failure> {
        let layers = self.pull_layers(sources, blobs, &configuration.diff_ids, progress).await?;
        Ok(self.blocking(move |store| store.add_record(configuration, &layers)).await?)
    }

    /// Runs disk work on a thread that may block.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.clone();
        tokio::task::spawn_blocking(move || work(&store)).await.map_err(StoreError::invalid)?
    }
}
