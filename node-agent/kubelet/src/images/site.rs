//! Shares images among the nodes of one site.
//!
//! ```text
//! a pull ─► layers ─► election ─┐                 ┌─► serve ─► the server's review ─► the store
//!                               ├─► link ═ TLS ═══┘
//! no registry ─► copy ──────────┘
//! ```
//!
//! The registry decides what a tag means and who may have it, and a layer is then checked against its digest. Only where
//! the registry delivers nothing does a node believe a neighbour about a tag ([`copy`]).
//!
//! No node coordinates the others, and nothing is stored or sent while no pod needs an image.

mod cluster;
mod copy;
mod election;
mod layers;
mod link;
mod members;
mod question;
mod serve;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use litek8s_image::Reference;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(super) use cluster::Agents;
use cluster::Cluster;
pub(super) use copy::{Found, Origins};
use layers::SharedPull;
use link::Link;
use question::Question;
pub(crate) use question::is_about_images;

/// How long an import on a neighbour counts as news. The waiting pods look at once.
const NEWS_LIFE: Duration = Duration::from_secs(5);
const MAX_NEWS: usize = 1000;
/// The most layers that a node sends at a time. It leaves half of the kubelet port's connections to other clients.
const MAX_UPLOADS: usize = 32;

/// This node's view of its neighbours, and theirs of it.
pub(super) struct Site {
    cluster: Arc<dyn Cluster>,
    links: Mutex<BTreeMap<String, Arc<Link>>>,
    /// The pulls from a registry that are under way.
    pulls: Mutex<Vec<Weak<SharedPull>>>,
    uploads: Arc<Semaphore>,
    /// When a server last confirmed that a node needs an image.
    reviews: Mutex<BTreeMap<(String, String), Instant>>,
    /// When a neighbour announced that it has imported an image.
    news: Mutex<BTreeMap<Reference, Instant>>,
}

impl Site {
    pub(super) fn new(cluster: Arc<dyn Cluster>) -> Self {
        Self {
            cluster,
            links: Mutex::default(),
            pulls: Mutex::default(),
            uploads: Arc::new(Semaphore::new(MAX_UPLOADS)),
            reviews: Mutex::default(),
            news: Mutex::default(),
        }
    }

    /// Tells the neighbours of an import, so that their pods need not wait for the end of a back-off.
    pub(super) async fn announce(&self, image: &str) {
        let tell = |link: Arc<Link>| async move {
            let told = tokio::time::timeout(NEWS_LIFE, link.ask::<()>(image, Question::Imported)).await;
            if !matches!(told, Ok(Ok(()))) {
                tracing::debug!(node = link.node, image, "failed to announce an import, skipping the node");
            }
        };
        futures::future::join_all(self.neighbours().into_iter().map(tell)).await;
    }

    /// Whether a neighbour has just announced this image.
    pub(super) fn is_announced(&self, reference: &Reference) -> bool {
        lock(&self.news).get(reference).is_some_and(|at| at.elapsed() < NEWS_LIFE)
    }

    fn record_news(&self, reference: Reference) {
        let mut news = lock(&self.news);
        news.retain(|_, at| at.elapsed() < NEWS_LIFE);
        if news.len() < MAX_NEWS {
            news.insert(reference, Instant::now());
        }
    }

    fn neighbours(&self) -> Vec<Arc<Link>> {
        let names = self.cluster.neighbours();
        lock(&self.links).retain(|name, _| names.contains(name));
        names.iter().map(|name| self.link(name)).collect()
    }

    fn link(&self, node: &str) -> Arc<Link> {
        let new = || Arc::new(Link::new(self.cluster.clone(), node));
        lock(&self.links).entry(node.to_owned()).or_insert_with(new).clone()
    }

    /// The running pulls from the repository of `reference`.
    fn pulls_of(&self, reference: &Reference) -> Vec<Arc<SharedPull>> {
        let pulls = lock(&self.pulls);
        pulls
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|pull| pull.reference.is_in_repository_of(reference))
            .collect()
    }
}

impl fmt::Debug for Site {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Site").finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
