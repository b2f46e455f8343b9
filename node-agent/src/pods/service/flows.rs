//! Keeps one pod from filling the node's conntrack table, which would stop the new connections of all others.
//!
//! Nothing is counted for a packet or a connection: only a table that is almost full is read. `ct count` would walk the list of
//! a pod's connections again and again.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use litek8s_kernel::{Conntrack, KernelError, Netns, Review, sample_clients};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Pods;
use crate::pods::flow_share::{Counts, IDLE_INTERVAL, Usage, excess, sampled_excess};

/// How many connections are read to find the pods that fill the table.
const SAMPLE_SIZE: usize = 2000;
/// How long a pod that has filled the table can open no connection, and the pause after a full table was read.
const PAUSE: Duration = Duration::from_secs(10);

/// The number of the pod that has each address.
type Owners = BTreeMap<IpAddr, u32>;

/// Never returns.
pub(super) async fn limit(pods: &Mutex<Pods>) {
    loop {
        let usage = usage();
        let Some(usage) = usage.filter(|usage| usage.is_full()) else {
            sleep(usage.map_or(IDLE_INTERVAL, Usage::next_reading)).await;
            continue;
        };
        if let Err(error) = make_room(pods, usage).await {
            tracing::warn!(%error, retry = true, "failed to make room in the full conntrack table, retrying");
        }
        sleep(PAUSE).await;
        if let Err(error) = pods.lock().await.set_limited(Vec::new()) {
            tracing::warn!(%error, "failed to let limited pods open connections again; the next repair does");
        }
    }
}

/// `None` while the kernel tracks no connections.
fn usage() -> Option<Usage> {
    let read = |key| {
        let text = std::fs::read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{key}")).ok()?;
        text.trim().parse().ok()
    };
    Some(Usage { count: read("count")?, max: read("max")? })
}

async fn make_room(pods: &Mutex<Pods>, usage: Usage) -> anyhow::Result<()> {
    let owners = Arc::new(pods.lock().await.owners());
    if owners.is_empty() {
        return Ok(());
    }
    let addresses = |excess: &Counts| {
        Vec::from_iter(owners.iter().filter(|(_, pod)| excess.contains_key(pod)).map(|(ip, _)| *ip))
    };
    // Reading the whole table takes seconds, in which a flood would use up the reserve.
    let clients = spawn_blocking(|| sample_clients(&Netns::current()?, SAMPLE_SIZE)).await??;
    let mut sampled = Counts::new();
    clients
        .iter()
        .filter_map(|client| owners.get(client))
        .for_each(|pod| *sampled.entry(*pod).or_default() += 1);
    pods.lock().await.set_limited(addresses(&sampled_excess(usage, &sampled, clients.len())))?;

    let counted = owners.clone();
    let (opened, unanswered) = spawn_blocking(move || count(&counted)).await??;
    let excess = excess(usage, &opened);
    let limited = addresses(&excess);
    pods.lock().await.set_limited(limited.clone())?;
    if excess.is_empty() {
        return Ok(());
    }
    tracing::warn!(
        addresses = ?limited,
        "the conntrack table is almost full; the pods that fill it lose some connections, and can open none for \
         {PAUSE:?}. If they need that many, raise net.netfilter.nf_conntrack_max from {}",
        usage.max
    );
    Ok(spawn_blocking(move || evict(&owners, &excess, &unanswered)).await??)
}

/// How many connections each pod has opened, and how many of those were never answered.
fn count(owners: &Owners) -> Result<(Counts, Counts), KernelError> {
    let (mut opened, mut unanswered) = (BTreeMap::new(), BTreeMap::new());
    Conntrack::default().review(&Netns::current()?, |connection| {
        if let Some(&pod) = owners.get(&connection.client) {
            *opened.entry(pod).or_default() += 1;
            *unanswered.entry(pod).or_default() += usize::from(!connection.answered);
        }
        Review::Keep
    })?;
    Ok((opened, unanswered))
}

/// Deletes all unanswered connections of the pods with an `excess`, and answered ones for the rest of it.
fn evict(owners: &Owners, excess: &Counts, unanswered: &Counts) -> Result<(), KernelError> {
    let rest = |(pod, excess): (&u32, &usize)| {
        (*pod, excess.saturating_sub(unanswered.get(pod).copied().unwrap_or(0)))
    };
    let mut answered: Counts = excess.iter().map(rest).collect();
    let review = Conntrack::default().review(&Netns::current()?, |connection| {
        match owners.get(&connection.client).and_then(|pod| answered.get_mut(pod)) {
            Some(_) if !connection.answered => Review::Delete,
            Some(left @ 1..) => {
                *left -= 1;
                Review::Delete
            }
            Some(_) | None => Review::Keep,
        }
    });
    review.map(drop)
}

impl Pods {
    fn owners(&self) -> Owners {
        let pods = self.stored.book.pods().iter();
        pods.flat_map(|pod| pod.given.iter().map(|given| (given.address.addr(), pod.number))).collect()
    }

    fn set_limited(&mut self, addresses: Vec<IpAddr>) -> Result<(), KernelError> {
        self.cables.limited = addresses;
        self.repair_tables()
    }
}
