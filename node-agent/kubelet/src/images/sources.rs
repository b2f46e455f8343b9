//! The order in which a pull turns to the registry and to the neighbours, and the words for where an image came from.
//!
//! | the registry | a neighbour's image is taken if it was |
//! | --- | --- |
//! | delivers the manifest | never, although its layers are |
//! | refuses the pod, lacks the image, or is not asked (`Never`) | imported |
//! | is unavailable, or silent for [`PATIENCE`] | imported or pulled |

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use litek8s_command::output::describe_size;
use litek8s_image::{Credential, Image, Progress, PullError, Reference, RegistryOptions};

use super::Images;
use super::site::{Found, Origins};

/// How long a registry may take for a manifest before a neighbour's image will do. A firewall that drops packets would
/// otherwise delay every image by the timeouts of all endpoints.
const PATIENCE: Duration = Duration::from_secs(10);

/// An image, and a sentence on where it came from.
pub(super) struct Obtained {
    pub(super) image: Image,
    pub(super) origin: String,
}

/// What a pull has heard from the registry so far.
#[derive(Default)]
struct Heard {
    manifest: AtomicBool,
    /// A mirror may refuse, and the registry behind it then be silent.
    refusal: Arc<AtomicBool>,
}

impl Heard {
    /// Which images of the neighbours may stand in for a pull that is still waiting.
    fn fallback(&self) -> Option<Origins> {
        let origins = if self.refusal.load(Ordering::Relaxed) { Origins::Imported } else { Origins::Any };
        (!self.manifest.load(Ordering::Relaxed)).then_some(origins)
    }
}

/// The ways to get one image for one pod.
pub(super) struct Sources<'a> {
    pub(super) images: &'a Images,
    /// The name as the pod spells it.
    pub(super) image: &'a str,
    pub(super) reference: &'a Reference,
    pub(super) credentials: &'a [Credential],
    pub(super) progress: &'a (dyn Fn(Progress) + Sync),
}

impl Sources<'_> {
    /// Pulls what the registry has under the name. If the node has an image of that name, it probably needs no neighbour.
    pub(super) async fn registry(&self, is_present: bool) -> Result<Obtained, PullError> {
        self.pull(is_present, &Heard::default()).await
    }

    /// Copies an image that was imported on a neighbour, if there is one. It calls `begin` before it does.
    pub(super) async fn imported(&self, begin: impl Fn()) -> Option<Result<Obtained, PullError>> {
        let found = self.find(Origins::Imported).await;
        if found.is_empty() {
            return None;
        }
        begin();
        Some(self.copy(&found).await.map_err(PullError::Endpoints))
    }

    /// Tries the registry, and then the neighbours.
    pub(super) async fn any(&self) -> Result<Obtained, PullError> {
        let heard = Heard::default();
        let while_silent = async {
            tokio::time::sleep(PATIENCE).await;
            let Some(origins) = heard.fallback() else { return pending().await };
            let found = self.find(origins).await;
            if heard.fallback() == Some(origins) && !found.is_empty() { found } else { pending().await }
        };
        let error = tokio::select! {
            pulled = self.pull(false, &heard) => match pulled {
                Ok(obtained) => return Ok(obtained),
                Err(error) => error,
            },
            found = while_silent => {
                return match self.copy(&found).await {
                    Ok(obtained) => Ok(obtained),
                    Err(failures) => self.registry(false).await.map_err(|error| with_failures(&error, failures)),
                };
            }
        };
        let Some(origins) = fallback(&error) else { return Err(error) };
        self.copy(&self.find(origins).await).await.map_err(|failures| with_failures(&error, failures))
    }

    async fn pull(&self, is_present: bool, heard: &Heard) -> Result<Obtained, PullError> {
        let Images { store, site, args, .. } = self.images;
        let shared = site.share(self.image, self.reference);
        if !is_present {
            shared.prepare();
        }
        let options = RegistryOptions {
            neighbours: Some(shared),
            is_refused: heard.refusal.clone(),
            ..args.registry_options()
        };
        let last = Mutex::new(Progress::default());
        let progress = |progress: Progress| {
            heard.manifest.store(true, Ordering::Relaxed);
            last.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&progress);
            (self.progress)(progress);
        };
        let image = Box::pin(store.pull(self.reference, self.credentials, &options, &progress)).await?;
        Ok(Obtained {
            image,
            origin: describe_origin(&last.into_inner().unwrap_or_else(PoisonError::into_inner)),
        })
    }

    async fn find(&self, origins: Origins) -> Vec<Arc<Found>> {
        self.images.site.find((self.image, self.reference), self.credentials, origins).await
    }

    /// Takes the first image that can be copied. The error has one message for each attempt.
    async fn copy(&self, found: &[Arc<Found>]) -> Result<Obtained, Vec<String>> {
        let mut failures = Vec::new();
        for found in found {
            let senders = Mutex::new(Vec::new());
            let progress = |progress: Progress| {
                *senders.lock().unwrap_or_else(PoisonError::into_inner) =
                    Vec::from_iter(progress.neighbours.keys().cloned());
                (self.progress)(progress);
            };
            let copy = found.copy(&self.images.store, (self.reference, self.credentials), &progress);
            match Box::pin(copy).await {
                Ok(image) => {
                    let why = if found.is_imported() {
                        "as an imported image"
                    } else {
                        "because the registry is unavailable"
                    };
                    // If this node had all layers, only the description came, from the first node.
                    let senders = senders.lock().unwrap_or_else(PoisonError::into_inner);
                    let nodes = if senders.is_empty() {
                        found.nodes.first().cloned().unwrap_or_default()
                    } else {
                        senders.join(" and ")
                    };
                    return Ok(Obtained { image, origin: format!("It came from {nodes}, {why}.") });
                }
                Err(error) => {
                    failures.push(format!("failed to copy it from {}: {error}", found.nodes.join(" and ")))
                }
            }
        }
        Err(failures)
    }
}

/// Which images of the neighbours may stand in after a failed pull.
fn fallback(error: &PullError) -> Option<Origins> {
    match error {
        PullError::Unavailable(_) => Some(Origins::Any),
        PullError::Endpoints(_) | PullError::Config(_) => Some(Origins::Imported),
        PullError::Store(_) => None,
    }
}

fn with_failures(error: &PullError, failures: Vec<String>) -> PullError {
    PullError::Endpoints([error.to_string()].into_iter().chain(failures).collect())
}

fn describe_origin(progress: &Progress) -> String {
    let of_registry = progress.bytes.saturating_sub(progress.neighbours.values().sum());
    let nodes = progress.neighbours.iter().map(|(node, bytes)| (node.as_str(), *bytes));
    let shares = Vec::from_iter(nodes.chain([("the registry", of_registry)]).filter(|(_, bytes)| *bytes > 0));
    match shares.as_slice() {
        [] => "The node already had its layers.".to_owned(),
        [(source, _)] => format!("It came from {source}."),
        several => {
            let parts = several.iter().map(|(source, bytes)| format!("{source} ({})", describe_size(*bytes)));
            format!("It came from {}.", Vec::from_iter(parts).join(" and "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_event_names_every_source_that_sent_something() {
        let origin = |bytes: u64, nodes: &[(&str, u64)]| {
            let neighbours = nodes.iter().map(|(node, bytes)| ((*node).to_owned(), bytes << 20)).collect();
            describe_origin(&Progress { bytes: bytes << 20, neighbours, ..Progress::default() })
        };
        assert_eq!(origin(0, &[]), "The node already had its layers.");
        assert_eq!(origin(3, &[("a", 0)]), "It came from the registry.");
        assert_eq!(origin(3, &[("a", 3)]), "It came from a.");
        assert_eq!(origin(3, &[("a", 2)]), "It came from a (2.0 MiB) and the registry (1.0 MiB).");
    }
}
