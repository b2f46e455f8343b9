//! Makes room in the book of a pod that looks up many names, without losing the reason for any of its open connections.
//! It only reads conntrack, and never ends a connection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use litek8s_kernel::{Conntrack, KernelError, Netns, Review};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::Lookups;
use crate::sweep::SETTLE;

/// After a review, the next one waits this many times as long as it took.
const PAUSE_FACTOR: u32 = 3;
const RETRY: Duration = Duration::from_secs(2);

/// Reviews the book whenever a pod needs room; never returns.
pub(crate) async fn run(netns: Arc<Netns>, lookups: Lookups) {
    let (conntrack, mut last) = (Arc::new(Conntrack::default()), None);
    loop {
        let generation = lookups.crowded(last).await;
        sleep(SETTLE).await;
        let (began, conntrack, netns, lookups) =
            (Instant::now(), conntrack.clone(), netns.clone(), lookups.clone());
        let reviewed = spawn_blocking(move || review(&conntrack, &netns, &lookups, generation)).await;
        match reviewed.map_err(anyhow::Error::from).and_then(|reviewed| Ok(reviewed?)) {
            Ok(()) => {
                last = Some(generation);
                sleep(began.elapsed() * PAUSE_FACTOR).await;
            }
            Err(error) => {
                tracing::warn!(%error, retry = true, "failed to read the connections to domain names, retrying");
                sleep(RETRY).await;
            }
        }
    }
}

/// The kernel must have had the book's `generation` for [`SETTLE`], so that conntrack lists all that earlier ones allowed.
pub(crate) fn review(
    conntrack: &Conntrack,
    netns: &Netns,
    lookups: &Lookups,
    generation: u64,
) -> Result<(), KernelError> {
    let (view, book) = (lookups.views().borrow().clone(), lookups.snapshot());
    let mut connected: BTreeMap<Arc<str>, BTreeSet<IpAddr>> =
        book.crowded().map(|pod| (pod.clone(), BTreeSet::new())).collect();
    conntrack.review(netns, |connection| {
        let address = connection.destination.ip();
        if let Some(pod) = view.subjects.get(&connection.client)
            && let Some(addresses) = connected.get_mut(pod.uid.as_str())
            && book.names(&pod.uid, address).next().is_some()
        {
            addresses.insert(address);
        }
        Review::Keep
    })?;
    drop(book);
    for (pod, addresses) in &connected {
        let client = view.addresses_of(pod).next();
        let sets =
            |name: &str| client.into_iter().flat_map(|client| view.domain_sets(client, name)).collect();
        lookups.book().forget_unused(pod, generation, addresses, sets);
    }
    lookups.announce_room();
    Ok(())
}
