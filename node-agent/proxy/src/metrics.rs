//! The proxy's metrics.
//!
//! # Metrics: Service proxy
//!
//! - `litek8s_proxy_in_sync` (gauge): 1 when the kernel has the rules for all Services.
//! - `litek8s_proxy_services`, `litek8s_proxy_frontends` (gauge): The number of Services with a cluster IP, and the
//!   number of their addresses and ports.
//! - `litek8s_proxy_sync_duration_seconds` (histogram): The time to compute and write one change to the rules.
//! - `litek8s_proxy_sync_failures_total` (counter): nftables transactions that the kernel rejected.
//! - `litek8s_proxy_repairs_total` (counter): Changes by other programs that the agent undid.
//! - `litek8s_proxy_tunnel_ready` (gauge): 1 while a Service needs the tunnel that preserves source IPs, and the node
//!   has set it up.
//! - `litek8s_proxy_tunnel_failures_total` (counter): Failed attempts to create or remove that tunnel.
//! - `litek8s_proxy_stale_flows_total` (counter): UDP flows and unanswered connections that were deleted from
//!   conntrack.

use litek8s_daemon::metrics::Metrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// Clones share the values.
#[derive(Debug, Clone)]
pub(crate) struct ProxyMetrics {
    pub(crate) in_sync: Gauge,
    pub(crate) services: Gauge,
    pub(crate) frontends: Gauge,
    pub(crate) sync_duration: Histogram,
    pub(crate) sync_failures: Counter,
    pub(crate) repairs: Counter,
    pub(crate) stale_flows: Counter,
    pub(crate) tunnel_ready: Gauge,
    pub(crate) tunnel_failures: Counter,
}

impl ProxyMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let own = Self {
            in_sync: Gauge::default(),
            services: Gauge::default(),
            frontends: Gauge::default(),
            // From 0.25 ms to 4 s.
            sync_duration: Histogram::new(exponential_buckets(0.000_25, 4.0, 8)),
            sync_failures: Counter::default(),
            repairs: Counter::default(),
            stale_flows: Counter::default(),
            tunnel_ready: Gauge::default(),
            tunnel_failures: Counter::default(),
        };
        metrics.register(|registry| {
            let registry = registry.sub_registry_with_prefix("litek8s_proxy");
            registry.register(
                "in_sync",
                "1 when the kernel has the rules of all Services",
                own.in_sync.clone(),
            );
            registry.register("services", "Services with a cluster IP", own.services.clone());
            registry.register("frontends", "Addresses and ports of Services", own.frontends.clone());
            let help = "Time to compute a change of the rules and to write it";
            registry.register("sync_duration_seconds", help, own.sync_duration.clone());
            registry.register(
                "sync_failures",
                "Transactions that the kernel refused",
                own.sync_failures.clone(),
            );
            registry.register("repairs", "Changes by other programs that were undone", own.repairs.clone());
            registry.register(
                "stale_flows",
                "UDP flows and unanswered connections that were deleted from conntrack",
                own.stale_flows.clone(),
            );
            let help = "1 while a Service needs the tunnel for clients' addresses, and the node has it";
            registry.register("tunnel_ready", help, own.tunnel_ready.clone());
            let help = "Failed attempts to make or remove the tunnel for clients' addresses";
            registry.register("tunnel_failures", help, own.tunnel_failures.clone());
        });
        own
    }
}
