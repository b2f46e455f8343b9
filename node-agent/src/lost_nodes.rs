//! The component that resets the TCP connections to the pods of a node that has been given up.
//!
//! ```text
//! Nodes, the view of reachability ─► silences ─► lost nodes ─┐
//!                          VipGateways, VipRoutes ───────────┴─► selection ◄─ conntrack
//!                                                                    └─► resets
//! ```
//!
//! Each node ends the connections that pass through it, so it does not matter whether a client has dialled a VIP, a
//! cluster IP, a node port or the pod itself, nor where a VIP is by now. It adds no rule, so nothing stands in the way of
//! a node that returns. While all nodes answer, it reads nothing and has no timer.

mod gateways;
mod selection;
mod silences;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join};
use litek8s_client::{Client, Selector};
use litek8s_crds::{VipGateway, VipRoute};
use litek8s_kernel::{Conntrack, Netns};
use litek8s_protocol::reachability::Reachability;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::component::{Component, Context};
use crate::probe_results::send_if_changed;
use crate::{Options, resets};
use gateways::GatewayNodes;
use selection::{LostNode, Selection};
use silences::{Seen, Silences};

/// How often a silence is examined until its node is given up.
const TICK: Duration = Duration::from_millis(250);
/// For how long after the last heartbeat the servers count as able to judge nodes.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two readings of conntrack in the first minute after a node was given up, and later. They find
/// the clients that missed their probes, and those of a VIP that has come here.
const QUICK_INTERVAL: Duration = Duration::from_secs(2);
const QUICK_PERIOD: Duration = Duration::from_secs(60);
const SLOW_INTERVAL: Duration = Duration::from_secs(30);

/// By name.
type Lost = BTreeMap<String, LostNode>;

/// The resets of this node.
pub(crate) struct LostNodes {
    client: Client,
    view: watch::Receiver<Reachability>,
}

impl LostNodes {
    pub(crate) fn new(context: &Context<'_>) -> Self {
        Self { client: context.client.clone(), view: context.reachability.clone() }
    }

    /// Keeps `lost` up to date; never returns.
    async fn judge(mut self, lost: watch::Sender<Lost>) {
        let (nodes, gateways) = (self.client.nodes(), self.client.watch::<VipGateway>(Selector::all()));
        let mut routes = self.client.watch::<VipRoute>(Selector::all());
        let (mut silences, mut gateway_nodes) = (Silences::default(), GatewayNodes::default());
        let mut updated = Instant::now();
        loop {
            tokio::select! {
                Ok(()) = self.view.changed() => {}
                _ = routes.next() => {}
                () = sleep(TICK), if silences.is_pending() => {}
            }
            let now = Instant::now();
            // A time in which this agent did not run counts against no node.
            let elapsed = (now - std::mem::replace(&mut updated, now)).min(4 * TICK);
            let contact = self.client.diagnostics().server_contact();
            let servers_answer = contact.is_some_and(|time| time.elapsed() < CONTACT_TIMEOUT);
            let seen = nodes.objects().iter().map(|node| Seen::of(node)).collect();
            silences.update(seen, &self.view.borrow_and_update(), servers_answer, elapsed, now);
            gateway_nodes.update(&routes.objects(), now);
            let gateways = gateways.objects();
            let given_up = silences.given_up().map(|(name, networks)| {
                (name.to_owned(), LostNode { networks, gateways: gateway_nodes.of(name, &gateways) })
            });
            send_if_changed(&lost, given_up.collect());
        }
    }
}

impl Component for LostNodes {
    fn name(&self) -> &'static str {
        "lost-nodes"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let (kernel, lost) =
                (Arc::new((Conntrack::default(), Netns::current()?)), watch::channel(Lost::new()));
            shutdown.run_until_cancelled(join(self.judge(lost.0), follow(kernel, lost.1))).await;
            Ok(())
        })
    }

    async fn cleanup(_: &Options) -> anyhow::Result<()> {
        Ok(())
    }
}

/// Ends the connections to the lost nodes. A node's return interrupts that at once.
async fn follow(kernel: Arc<(Conntrack, Netns)>, mut changes: watch::Receiver<Lost>) {
    // The nodes whose connections have all been ended once.
    let mut swept = BTreeSet::new();
    loop {
        let (lost, since) = (changes.borrow_and_update().clone(), Instant::now());
        swept.retain(|node| lost.contains_key(node));
        let sweeps = async {
            let mut is_failing = false;
            loop {
                let result = sweep(&kernel, Selection::new(&lost, &swept)).await;
                match &result {
                    Ok(true) => swept.extend(lost.keys().cloned()),
                    Ok(false) => continue,
                    Err(_) if is_failing => {}
                    Err(error) => {
                        let error = format!("{error:#}");
                        tracing::warn!(
                            error,
                            retry = true,
                            "failed to reset the connections to a lost node, retrying"
                        );
                    }
                }
                is_failing = result.is_err();
                sleep(if since.elapsed() < QUICK_PERIOD { QUICK_INTERVAL } else { SLOW_INTERVAL }).await;
            }
        };
        tokio::select! {
            biased;
            changed = changes.changed() => if changed.is_err() { return },
            () = sweeps, if !lost.is_empty() => {}
        }
    }
}

/// Reads conntrack, and ends the connections that the selection takes. Returns whether it had room for all of them.
async fn sweep(kernel: &Arc<(Conntrack, Netns)>, mut selection: Selection) -> anyhow::Result<bool> {
    let shared = kernel.clone();
    let read = move || {
        let read = shared.0.review_open(&shared.1, |connection| {
            selection.add(connection, is_closed);
            false
        });
        read.map(|_| selection)
    };
    let selection = spawn_blocking(read).await??;
    let is_complete = !selection.is_full();
    let Selection { ended, rerouted, nodes, .. } = selection;
    resets::probe(&kernel.1, &rerouted).await?;
    if !ended.is_empty() {
        let reset = resets::reset(&kernel.1, &ended).await?;
        let connections = ended.len();
        tracing::info!(?nodes, connections, reset, "ended the connections to the pods of lost nodes");
        // Without its entry, the next segment of a client that did not answer goes to another endpoint, which resets it.
        let ended = BTreeSet::from_iter(ended.iter().map(|one| (one.original, one.translated)));
        let shared = kernel.clone();
        let delete =
            move || shared.0.review_open(&shared.1, |one| ended.contains(&(one.original, one.translated)));
        spawn_blocking(delete).await??;
    }
    Ok(is_complete)
}

/// Whether the address is behind a gateway without a usable pod, whose route is of the type `unreachable`. Connecting a
/// UDP socket looks the route up, and sends nothing.
fn is_closed(address: IpAddr) -> bool {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let routed = UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((address, 9)));
    routed.is_err_and(|error| error.kind() == ErrorKind::HostUnreachable)
}
