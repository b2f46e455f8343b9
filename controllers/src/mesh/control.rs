//! One round of the mesh controller: gather the facts from the Nodes, decide, and carry the decision out.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use litek8s_client::Selector;
use litek8s_crds::MeshPeer;

use super::decide::decide;
use super::execute::Executor;
use super::metrics::MeshMetrics;
use super::pod_cidrs::{Allocator, PodNetworks};
use super::{gather, peers};
use crate::options::Settings;
use crate::runtime::{Cache, Controller, Debounce, Outcome, Trigger, Watches};

pub(crate) struct MeshController {
    nodes: Cache<Node>,
    peers: Cache<MeshPeer>,
    trigger: Trigger,
    pod_networks: PodNetworks,
    allocator: Allocator,
    executor: Executor,
    metrics: MeshMetrics,
}

impl MeshController {
    pub(crate) fn new(watches: &Watches, settings: &Settings, metrics: MeshMetrics) -> Self {
        let trigger = Trigger::default();
        Self {
            nodes: watches.subscribe(Selector::all(), trigger.on_change()),
            peers: watches.subscribe(Selector::all(), trigger.on_change()),
            trigger,
            pod_networks: settings.pod_networks.clone(),
            allocator: Allocator::default(),
            executor: Executor::new(watches.client(), settings.manager.clone()),
            metrics,
        }
    }
}

impl Controller for MeshController {
    const NAME: &str = "mesh";
    /// Short: a path that was cut is to be relayed within three seconds, and the agents need most of that to detect it.
    const DEBOUNCE: Option<Debounce> =
        Some(Debounce { quiet: Duration::from_millis(5), max: Duration::from_millis(50) });
    const RESYNC: Duration = Duration::from_secs(300);

    fn trigger(&self) -> Trigger {
        self.trigger.clone()
    }

    async fn synced(&self) {
        self.nodes.synced().await;
    }

    async fn reconcile(&mut self) -> Outcome {
        let nodes = self.nodes.all();
        let (facts, paths) = (gather::facts(&nodes), gather::paths(&nodes));
        let started = Instant::now();
        let peers = self.peers.all();
        let reserved = peers::reserved(&peers, &nodes);
        let (allocation, decision) =
            (self.allocator.allocate(&nodes, &self.pod_networks, &reserved), decide(&facts, &paths));
        self.metrics.decided(&decision, allocation.lacking, started.elapsed());
        let mut failed =
            self.executor.execute(&allocation.networks, &decision, &nodes, Timestamp::now()).await;
        failed += self.executor.extend(&allocation.extended, &nodes).await;
        // The routes between nodes do not wait for this list.
        if self.peers.is_synced() {
            let admission = peers::admit(&peers, &nodes, &self.pod_networks, Timestamp::now());
            self.metrics.admitted(&admission);
            failed += self.executor.admit(&admission, &nodes).await;
        }
        self.metrics.failed(failed);
        if failed > 0 { Outcome::Failed } else { Outcome::Done(None) }
    }

    fn stopped(&self) {
        self.metrics.ended();
    }
}
