//! Metrics of the replica and the store, read at each scrape.
//!
//! # Metrics: API server
//!
//! - `litek8s_raft_term`, `litek8s_raft_leader` (gauge): The current Raft term, and whether this server is the leader
//!   (1 or 0).
//! - `litek8s_raft_peer_path` (gauge): 1 for each other server or witness (`peer`), with the `path` to it: `direct`,
//!   `mesh`, `relayed` or `none`.
//! - `litek8s_raft_voters` (gauge): The number of voting members.
//! - `litek8s_raft_applied_index` (gauge): The index of the last applied log entry.
//! - `litek8s_raft_syncs_total` (counter): Syncs of the Raft log to disk.
//! - `litek8s_raft_sync_p50_seconds`, `litek8s_raft_sync_p99_seconds` (gauge): The median and the 99th percentile of
//!   the time that a sync takes.
//! - `litek8s_store_headroom_bytes` (gauge): How much the stored objects can grow before this server's disk counts as
//!   nearly full.
//! - `litek8s_store_revision` (gauge): The newest resourceVersion that the server has applied.
//!
//! # Metrics: API server, as in Kubernetes
//!
//! - `apiserver_storage_objects`, `apiserver_resource_objects`: Stored objects of each resource.

use std::fmt;
use std::sync::Arc;

use litek8s_daemon::metrics::Metrics;
use litek8s_raft::Replica;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::peers::Peers;

/// Reads the replica at each scrape.
struct StoreCollector(Replica);

impl fmt::Debug for StoreCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StoreCollector")
    }
}

impl Collector for StoreCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let status = self.0.status();
        let count = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        let whole = [
            ("litek8s_raft_term", "The term", count(status.leadership.term)),
            ("litek8s_raft_leader", "Whether this server leads", i64::from(status.leadership.leader)),
            ("litek8s_raft_voters", "Servers whose votes count", count(status.voters.len() as u64)),
            ("litek8s_raft_applied_index", "The last entry applied", count(status.applied.unwrap_or(0))),
            ("litek8s_store_revision", "The cluster's resourceVersion", count(status.revision)),
        ];
        let headroom = self.0.disk_status().headroom.map(|bytes| {
            (
                "litek8s_store_headroom_bytes",
                "By how much the objects may grow on this server's disk",
                count(bytes),
            )
        });
        for (name, help, value) in whole.into_iter().chain(headroom) {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        let seconds = [
            (
                "litek8s_raft_sync_p50_seconds",
                "Time that half of the log's syncs did not exceed",
                status.sync_p50,
            ),
            ("litek8s_raft_sync_p99_seconds", "Time that 99 of 100 syncs did not exceed", status.sync_p99),
        ];
        for (name, help, value) in seconds {
            let gauge = ConstGauge::new(value.as_secs_f64());
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        let syncs = ConstCounter::new(status.syncs);
        syncs.encode(encoder.encode_descriptor(
            "litek8s_raft_syncs",
            "Syncs of the log",
            None,
            syncs.metric_type(),
        )?)?;
        let view = self.0.view();
        let mut objects = encoder.encode_descriptor(
            "apiserver_storage_objects",
            "Objects in the store by resource",
            None,
            prometheus_client::metrics::MetricType::Gauge,
        )?;
        for (resource, number) in view.resources() {
            let labels = [("resource", resource.to_string())];
            ConstGauge::new(count(number as u64)).encode(objects.encode_family(&labels)?)?;
        }
        let mut objects = encoder.encode_descriptor(
            "apiserver_resource_objects",
            "Objects in the store by group and resource",
            None,
            prometheus_client::metrics::MetricType::Gauge,
        )?;
        for (resource, number) in view.resources() {
            let labels = [("group", resource.group.to_string()), ("resource", resource.resource.to_string())];
            ConstGauge::new(count(number as u64)).encode(objects.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// Reads the links at each scrape.
struct PathCollector(Replica, Arc<Peers>);

impl fmt::Debug for PathCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PathCollector")
    }
}

impl Collector for PathCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let (own, paths, one) = (self.0.status().node, self.1.paths(), ConstGauge::new(1_i64));
        let help = "How each other member is reached: direct, mesh, relayed or none";
        let mut family =
            encoder.encode_descriptor("litek8s_raft_peer_path", help, None, one.metric_type())?;
        for member in self.0.members().iter().filter(|member| member.id != own) {
            let labels = [
                ("peer", member.name.as_str()),
                ("path", paths.get(&member.id).map_or("none", |path| path.name())),
            ];
            one.encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// Adds the paths to the other members to the registry.
pub fn observe_paths(registry: &Metrics, replica: Replica, peers: Arc<Peers>) {
    registry.register(|r| r.register_collector(Box::new(PathCollector(replica, peers))));
}

/// Adds the metrics of a replica to the registry.
pub fn observe(registry: &Metrics, replica: Replica) {
    registry.register(|r| r.register_collector(Box::new(StoreCollector(replica))));
}
