//! The metrics of network policy. Those of packets are the kernel's counters, read when they are scraped.
//!
//! # Metrics: Network policy
//!
//! - `litek8s_policy_dropped_packets_total` (counter, by `namespace`, `pod`, `direction`, `policy`): Packets that a
//!   policy dropped, in the 1,000 highest series.
//! - `litek8s_policy_audited_packets_total` (counter, by `namespace`, `pod`, `direction`, `policy`): Packets that a
//!   policy in audit mode would have dropped, in the 1,000 highest series.
//! - `litek8s_policy_forged_packets_total` (counter): Packets that pods sent with a forged source address, or in a
//!   way that bypasses the node.
//! - `litek8s_policy_revoked_connections_total` (counter): Open connections that were ended by a change to the rules.
//! - `litek8s_policy_in_sync` (gauge): 1 when the kernel has the node's most recently listed policies, and is
//!   checking source addresses.
//! - `litek8s_policy_isolated_pods` (gauge): Pods that at least one policy applies to.
//! - `litek8s_policy_sync_duration_seconds` (histogram): The time to compute and write one change to the rules.
//! - `litek8s_policy_sync_failures_total` (counter): nftables transactions that the kernel rejected.
//! - `litek8s_policy_repairs_total` (counter): Changes by other programs that the agent undid.

use std::cmp::Reverse;
use std::sync::{Arc, Mutex, PoisonError};

use litek8s_daemon::metrics::{GaugeFamily, Gauges, Metrics};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use tokio::sync::watch;

use crate::compile::DropSite;
use crate::dataplane::Dataplane;
use crate::gate::Applied;

/// The most series of each counter of packets. Those with the fewest packets are left out.
const MAX_SERIES: usize = 1000;

/// Clones share the values.
#[derive(Debug, Clone)]
pub(crate) struct PolicyMetrics {
    pub(crate) in_sync: Gauge,
    pub(crate) isolated_pods: Gauge,
    pub(crate) sync_duration: Histogram,
    pub(crate) sync_failures: Counter,
    pub(crate) repairs: Counter,
    pub(crate) revoked: Counter,
}

impl PolicyMetrics {
    pub(crate) fn new(metrics: &Metrics, packets: PacketCounters) -> Self {
        let own = Self {
            in_sync: Gauge::default(),
            isolated_pods: Gauge::default(),
            // From 0.25 ms to 4 s.
            sync_duration: Histogram::new(exponential_buckets(0.000_25, 4.0, 8)),
            sync_failures: Counter::default(),
            repairs: Counter::default(),
            revoked: Counter::default(),
        };
        metrics.register(|registry| {
            registry.register_collector(Box::new(packets));
            let registry = registry.sub_registry_with_prefix("litek8s_policy");
            let help =
                "1 when the kernel has the node's policies as last listed, and checks source addresses";
            registry.register("in_sync", help, own.in_sync.clone());
            registry.register("isolated_pods", "Pods that a policy applies to", own.isolated_pods.clone());
            let help = "Time to compute a change of the rules and to write it";
            registry.register("sync_duration_seconds", help, own.sync_duration.clone());
            registry.register(
                "sync_failures",
                "Transactions that the kernel refused",
                own.sync_failures.clone(),
            );
            registry.register("repairs", "Changes by other programs that were undone", own.repairs.clone());
            let help = "Open connections that a change of the rules has ended";
            registry.register("revoked_connections", help, own.revoked.clone());
        });
        own
    }
}

/// The counters in the two tables.
#[derive(Debug)]
pub(crate) struct PacketCounters {
    pub(crate) dataplane: Arc<Mutex<Dataplane>>,
    pub(crate) applied: watch::Receiver<Applied>,
}

impl Collector for PacketCounters {
    fn encode(&self, encoder: DescriptorEncoder) -> Result<(), std::fmt::Error> {
        let mut dataplane = self.dataplane.lock().unwrap_or_else(PoisonError::into_inner);
        let (counters, forged) = (dataplane.counters().unwrap_or_default(), dataplane.guard.forged_packets());
        drop(dataplane);
        let sites = self.applied.borrow().sites.clone();
        let family = |name, help, audit: bool| {
            let own = sites.iter().filter(|(_, site)| site.audit == audit);
            let counted =
                own.filter_map(|(chain, site)| Some((labels(site), signed(counters.get(chain)?.packets))));
            let mut series: Vec<_> = counted.collect();
            series.sort_by_key(|(_, packets)| Reverse(*packets));
            series.truncate(MAX_SERIES);
            GaugeFamily { name, help, labels: &["namespace", "pod", "direction", "policy"], series }
        };
        let mut families = vec![
            family("litek8s_policy_dropped_packets_total", "Packets that a policy dropped", false),
            family(
                "litek8s_policy_audited_packets_total",
                "Packets that audit mode would have dropped",
                true,
            ),
        ];
        let help = "Packets that pods sent with addresses of others, or past the node";
        let forged = forged
            .map(|count| GaugeFamily::single("litek8s_policy_forged_packets_total", help, signed(count)));
        families.extend(forged);
        let gauges = Gauges::default();
        gauges.set(families);
        gauges.encode(encoder)
    }
}

fn labels(site: &DropSite) -> Vec<String> {
    vec![site.namespace.clone(), site.pod.clone(), site.direction.name().to_owned(), site.policy.to_string()]
}

fn signed(count: u64) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}
