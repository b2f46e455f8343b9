//! Prometheus metrics of the mesh controller.
//!
//! # Metrics: Controllers
//!
//! - `litek8s_mesh_pairs` (gauge, by `way`): Pairs of nodes, by route: `direct`, `relayed`, `two-hops` or
//!   `unreachable`.
//! - `litek8s_mesh_peers` (gauge, by `reason`): MeshPeers, by the reason of their `Ready` condition.
//! - `litek8s_mesh_conflicts` (gauge): Nodes that have the same WireGuard key or pod network as an older Node.
//! - `litek8s_mesh_nodes_without_pod_network` (gauge): Nodes for which no pod network was left.
//! - `litek8s_mesh_write_failures_total` (counter): Failed writes by the mesh controller.
//! - `litek8s_mesh_decision_seconds` (histogram): The time to compute the routes of all pairs of nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use litek8s_crds::MeshPeer;
use litek8s_daemon::metrics::{GaugeFamily, Gauges, Metrics};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;

use super::decide::Decision;
use super::peers::Admission;
use crate::runtime::counter;

/// Histogram buckets for the duration of a decision, in seconds.
const SECONDS: [f64; 6] = [0.0001, 0.001, 0.01, 0.05, 0.25, 1.0];

/// The metrics; clones share their values.
#[derive(Debug, Clone)]
pub(crate) struct MeshMetrics {
    failures: Counter,
    seconds: Histogram,
    state: Gauges,
    peers: Gauges,
}

impl MeshMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let own = Self {
            failures: counter(metrics, "litek8s_mesh_write_failures", "Writes to the API that failed"),
            seconds: Histogram::new(SECONDS),
            state: Gauges::default(),
            peers: Gauges::default(),
        };
        metrics.register(|registry| {
            registry.register(
                "litek8s_mesh_decision_seconds",
                "How long it takes to decide how every pair of nodes is routed",
                own.seconds.clone(),
            );
        });
        own.state.register(metrics);
        own.peers.register(metrics);
        own
    }

    /// Records a decision that took `took`; `without` is the number of Nodes that have no pod network.
    pub(crate) fn decided(&self, decision: &Decision, without: usize, took: Duration) {
        self.seconds.observe(took.as_secs_f64());
        let whole = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let pairs = decision.pairs;
        let by_way = [
            ("direct", pairs.direct),
            ("relayed", pairs.relayed),
            ("two-hops", pairs.two_hops),
            ("unreachable", pairs.unreachable),
        ];
        self.state.set(vec![
            GaugeFamily {
                name: "litek8s_mesh_pairs",
                help: "Pairs of nodes by their way",
                labels: &["way"],
                series: by_way.map(|(way, count)| (vec![way.to_owned()], whole(count))).into(),
            },
            GaugeFamily::single(
                "litek8s_mesh_conflicts",
                "Nodes with the key or pod network of an older one",
                whole(decision.conflicts.len()),
            ),
            GaugeFamily::single(
                "litek8s_mesh_nodes_without_pod_network",
                "Nodes for which no pod network was left",
                whole(without),
            ),
        ]);
    }

    pub(super) fn admitted(&self, admission: &Admission) {
        let mut counts = BTreeMap::<Vec<String>, i64>::new();
        let conditions = admission.statuses.iter().flat_map(|(_, status)| &status.conditions);
        for ready in conditions.filter(|condition| condition.type_ == MeshPeer::READY) {
            *counts.entry(vec![ready.reason.clone()]).or_default() += 1;
        }
        self.peers.set(vec![GaugeFamily {
            name: "litek8s_mesh_peers",
            help: "MeshPeers by the reason of their condition Ready",
            labels: &["reason"],
            series: counts.into_iter().collect(),
        }]);
    }

    /// Counts failed writes.
    pub(crate) fn failed(&self, count: usize) {
        self.failures.inc_by(u64::try_from(count).unwrap_or(u64::MAX));
    }

    /// Removes the gauges: another process makes the decisions from now on and reports its own.
    pub(crate) fn ended(&self) {
        self.state.set(Vec::new());
        self.peers.set(Vec::new());
    }
}
