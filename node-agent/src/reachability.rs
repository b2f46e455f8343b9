//! The component that publishes the node's one view of which other nodes it reaches, and sends its heartbeat. The view
//! never depends on the API.
//!
//! ```text
//! the VIPs' targets ─► link (ARP and NDP) ─┬─► routers' states, the election's rounds ─► VIPs
//!                                          ├─► failed nodes ─┐
//!                                          ▼                 ▼
//! the mesh's probes ──────────────────► tracker ─┬─► heartbeat ─► the agent's Lease
//!                                                └─► the view: proxy, DNS, gateways, VIPs; checkpoint, metric
//! ```
//!
//! # Metrics: Agents
//!
//! - `litek8s_peer_reachability` (gauge, by `peer`, `state`): 1 for the state of each other node: `unknown`,
//!   `reachable`, `unreachable` or `absent`.

mod heartbeat;
mod lan;
mod lease;
mod link;
mod renewal;
mod silence;
mod tracker;

use futures::future::{BoxFuture, join};
use litek8s_client::Client;
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_daemon::metrics::{GaugeFamily, Gauges};
use litek8s_protocol::reachability::{PeerState, Reachability};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::component::{Component, Context, Mode};
use crate::probe_results::{ProbeResults, send_if_changed};
use lease::AgentLease;
use link::LinkProber;
#[cfg(test)]
pub(crate) use link::Monitor;
use tracker::{Saved, Tracker, VERSION};

const FILE: &str = "reachability.json";

/// The writer of [`Context::reachability`].
pub(crate) struct FailureDetector {
    tracker: Tracker,
    link: LinkProber,
    probes: ProbeResults,
    view: watch::Sender<Reachability>,
    checkpoint: Checkpoint,
    gauges: Gauges,
    client: Client,
    lease: AgentLease,
}

impl FailureDetector {
    /// Publishes what the last agent knew, so that no component starts by sending traffic to a dead node.
    pub(crate) fn open(context: &Context<'_>, view: watch::Sender<Reachability>) -> Self {
        let checkpoint = Checkpoint::new(&context.options.state_dir, FILE);
        let saved = checkpoint.load::<Saved>().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to load the saved neighbours; a node is reported absent only after it has answered once");
            None
        });
        let saved = saved.filter(|saved| saved.version == VERSION).unwrap_or_default();
        let in_mesh = context.options.mesh.unwrap_or(context.mode == Mode::Standalone);
        let tracker = Tracker::new(context.client.node_name(), in_mesh, saved, Instant::now());
        let gauges = Gauges::default();
        gauges.register(&context.metrics);
        let client = context.client.clone();
        let lease = AgentLease::new(&context.options.agent_namespace, client.node_name());
        let link = LinkProber::new(&context.probes, &context.metrics);
        let detector =
            Self { tracker, link, probes: context.probes.clone(), view, checkpoint, gauges, client, lease };
        detector.publish();
        detector
    }

    /// Never returns.
    async fn track(mut self, saved: watch::Sender<Saved>) {
        let mut mesh = self.probes.mesh.subscribe();
        loop {
            {
                let mesh = mesh.borrow_and_update();
                self.tracker.update(&mesh, &self.probes.vips.borrow(), Instant::now());
                if mesh.is_some() {
                    send_if_changed(&self.probes.peer_report, self.tracker.report());
                }
            }
            if *self.view.borrow() != self.tracker.view {
                self.publish();
            }
            send_if_changed(&saved, self.tracker.saved());
            self.link.run_until_change(&mut self.tracker.lan, &mut mesh).await;
        }
    }

    fn publish(&self) {
        let before = self.view.send_replace(self.tracker.view.clone());
        let mut series = Vec::new();
        for (node, peer) in self.tracker.view.peers() {
            let was = before.peer(node).map_or(PeerState::Unknown, |peer| peer.state);
            if was != peer.state && (was, peer.state) != (PeerState::Unknown, PeerState::Reachable) {
                tracing::info!(node, state = ?peer.state, "the reachability of a node has changed");
            }
            series.push((vec![node.to_owned(), format!("{:?}", peer.state).to_lowercase()], 1));
        }
        self.gauges.set(vec![GaugeFamily {
            name: "litek8s_peer_reachability",
            help: "1 for the state of each other node: unknown, reachable, unreachable or absent",
            labels: &["peer", "state"],
            series,
        }]);
    }
}

impl Component for FailureDetector {
    fn name(&self) -> &'static str {
        "reachability"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let checkpoint = self.checkpoint.clone();
            let (saved_tx, saved_rx) = watch::channel(self.tracker.saved());
            let save = checkpoint.run(saved_rx, |saved| saved.neighbours.clone(), &shutdown);
            let heartbeat = heartbeat::run(self.client.clone(), self.lease.clone(), self.probes.clone());
            tokio::join!(shutdown.run_until_cancelled(join(self.track(saved_tx), heartbeat)), save);
            Ok(())
        })
    }

    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        Ok(Checkpoint::new(&options.state_dir, FILE).remove()?)
    }
}
