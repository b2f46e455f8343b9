//! Egress rules for domain names: the addresses that the node's DNS server has given to each pod.
//!
//! ```text
//! DNS answer ─► Lookups::record ─► Book ─► elements (pod, address) of the kernel's sets ─► the answer is sent
//! ```
//!
//! An address is allowed only for the pod that has looked it up, and only while that pod may have it in its cache.

use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use litek8s_daemon::checkpoint::Checkpoint;
use serde::{Serialize, Serializer};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::book::{Book, SavedBook, Snapshot};
use crate::view::View;

const FILE: &str = "domain-addresses.json";
/// How long an answer waits for the kernel. After that it is sent anyway, and the pod's TCP tries again.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the node's DNS server reports its answers. It serializes as the book of that moment.
#[derive(Debug, Clone, Default)]
pub struct Lookups(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The newest view, which tells the names that matter for each pod.
    views: watch::Sender<Arc<View>>,
    book: Mutex<Book>,
    added: Notify,
    /// The [`Book::generation`] that is in the kernel. Its receivers are also woken when a pod has room again.
    applied: watch::Sender<u64>,
}

impl Lookups {
    /// Whether the policies of the pod with this address have domain names.
    pub fn follows(&self, client: IpAddr) -> bool {
        self.0.views.borrow().subjects.get(&client).is_some_and(|pod| !pod.domain_sets.is_empty())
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
        let mut needed = self.insert(client, names, addresses, ttl);
        if needed.is_some_and(|needed| needed <= *self.0.applied.borrow()) {
            return None;
        }
        let (this, names, addresses) = (self.clone(), names.to_vec(), addresses.to_vec());
        let learned = async move {
            let mut progress = this.0.applied.subscribe();
            loop {
                needed = needed.or_else(|| this.insert(client, &names, &addresses, ttl));
                let is_applied = needed.is_some_and(|needed| needed <= *progress.borrow());
                if is_applied || progress.changed().await.is_err() {
                    return;
                }
            }
        };
        Some(async move { drop(timeout(APPLY_TIMEOUT, learned).await) })
    }

    /// Returns the generation that has the whole answer; `None` if the pod has no room for it yet.
    fn insert(&self, client: IpAddr, names: &[String], addresses: &[IpAddr], ttl: u32) -> Option<u64> {
        let view = self.0.views.borrow().clone();
        let Some(pod) = view.subjects.get(&client) else { return Some(0) };
        let listed = names.iter().filter(|name| view.domain_sets(client, name).next().is_some());
        let mut pairs = listed
            .map(|name| Arc::<str>::from(name.as_str()))
            .flat_map(|name| addresses.iter().map(move |address| (*address, name.clone())));
        let (uid, now) = (Arc::from(pod.uid.as_str()), seconds());
        let mut book = self.book();
        let before = book.generation;
        let needed =
            pairs.try_fold(0, |needed: u64, pair| Some(needed.max(book.insert(&uid, pair, now, ttl)?)));
        if book.generation > before {
            self.0.added.notify_one();
        }
        needed
    }

    pub(crate) fn views(&self) -> &watch::Sender<Arc<View>> {
        &self.0.views
    }

    pub(crate) fn book(&self) -> MutexGuard<'_, Book> {
        self.0.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For work that takes long. The DNS server must not wait for the book's lock meanwhile.
    pub(crate) fn snapshot(&self) -> Snapshot {
        self.book().pods.clone()
    }

    /// Waits until an answer waits for the kernel. Cancel-safe.
    pub(crate) async fn added(&self) {
        self.0.added.notified().await;
    }

    /// Releases the answers that have waited for this generation of the book.
    pub(crate) fn set_applied(&self, generation: u64) {
        self.0.applied.send_replace(generation);
    }

    /// Waits until a pod needs room in the book and the kernel has another generation than `reviewed`, and returns that.
    pub(crate) async fn crowded(&self, reviewed: Option<u64>) -> u64 {
        let mut applied = self.0.applied.subscribe();
        loop {
            let generation = *applied.borrow_and_update();
            let is_due = reviewed != Some(generation) && self.book().pods.crowded().next().is_some();
            if is_due || applied.changed().await.is_err() {
                return generation;
            }
        }
    }

    /// Lets the answers try again that have waited for room in the book.
    pub(crate) fn announce_room(&self) {
        self.0.applied.send_modify(|_| ());
    }

    /// Reads what an earlier agent has saved, and returns whether there was anything.
    pub(crate) fn load(&self, state_dir: &Path) -> bool {
        let saved = checkpoint(state_dir).load::<SavedBook>().inspect_err(|error| {
            tracing::warn!(%error, "failed to load the addresses of domain names; pods have to look them up again");
        });
        saved.ok().flatten().map(|saved| *self.book() = saved.restore(seconds())).is_some()
    }
}

impl Serialize for Lookups {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        SavedBook::of(&self.snapshot()).serialize(serializer)
    }
}

pub(crate) fn checkpoint(state_dir: &Path) -> Checkpoint {
    Checkpoint::new(state_dir, FILE)
}

/// The time in seconds since 1970, which means the same to the next agent.
pub(crate) fn seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
