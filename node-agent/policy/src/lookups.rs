//! Egress rules for domain names: the addresses that the node's DNS server has given to each pod.
//!
//! ```text
//! DNS answer ─► Lookups::record ─► Book ─► pass: sets of (pod, address) ─► the answer is sent
//! ```
//!
//! An address is allowed only for the pod that has looked it up, and only while that pod may have it in its cache.

use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use litek8s_daemon::checkpoint::Checkpoint;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::book::Book;
use crate::view::View;

const FILE: &str = "domain-addresses.json";
/// How long an answer waits for the kernel. After that it is sent anyway, and the pod's TCP tries again.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the node's DNS server reports its answers.
#[derive(Debug, Clone, Default)]
pub struct Lookups(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The newest view, which tells the names that matter for each pod.
    views: watch::Sender<Arc<View>>,
    book: Mutex<Book>,
    added: Notify,
    /// The [`Book::generation`] that is in the kernel.
    applied: watch::Sender<u64>,
}

impl Lookups {
    /// Whether the policies of the pod with this address have domain names.
    pub fn follows(&self, client: IpAddr) -> bool {
        self.0.views.borrow().domain_names_of(client).next().is_some()
    }

    /// Records that `client` is about to be told these `addresses` for `names`, which are the name that it asked for and
    /// its aliases. If the kernel has to learn them first, returns a future that ends when the answer may be sent.
    pub fn record(
        &self,
        client: IpAddr,
        names: &[String],
        addresses: &[IpAddr],
        ttl: u32,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let view = self.0.views.borrow().clone();
        let pod = &view.subjects.get(&client)?.uid;
        let listed =
            names.iter().filter(|name| view.domain_names_of(client).any(|listed| listed.matches(name)));
        let (mut book, now) = (self.book(), seconds());
        let pairs = listed.flat_map(|name| addresses.iter().map(move |address| (name, *address)));
        let generation = pairs.map(|(name, address)| book.insert(pod, name, address, now, ttl)).max()?;
        let mut applied = self.0.applied.subscribe();
        let is_pending = *applied.borrow() < generation;
        is_pending.then(|| {
            self.0.added.notify_one();
            async move { drop(timeout(APPLY_TIMEOUT, applied.wait_for(|applied| *applied >= generation)).await) }
        })
    }

    pub(crate) fn views(&self) -> &watch::Sender<Arc<View>> {
        &self.0.views
    }

    pub(crate) fn book(&self) -> MutexGuard<'_, Book> {
        self.0.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until an answer waits for the kernel. Cancel-safe.
    pub(crate) async fn added(&self) {
        self.0.added.notified().await;
    }

    /// Releases the answers that have waited for this generation of the book.
    pub(crate) fn set_applied(&self, generation: u64) {
        self.0.applied.send_replace(generation);
    }

    /// Reads what an earlier agent has saved, and returns whether there was anything.
    pub(crate) fn load(&self, state_dir: &Path) -> bool {
        let saved = checkpoint(state_dir).load::<Book>().inspect_err(|error| {
            tracing::warn!(%error, "failed to load the addresses of domain names; pods have to look them up again");
        });
        saved.ok().flatten().map(|saved| *self.book() = saved.restored()).is_some()
    }
}

pub(crate) fn checkpoint(state_dir: &Path) -> Checkpoint {
    Checkpoint::new(state_dir, FILE)
}

/// The time in seconds since 1970, which means the same to the next agent.
pub(crate) fn seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
