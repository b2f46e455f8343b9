//! The metrics of a load balancer.
//!
//! # Metrics: Load balancer
//!
//! - `litek8s_lb_servers`, `litek8s_lb_ready_servers` (gauge): The number of API servers, and how many of them are
//!   ready. If none is ready, `/readyz` fails.
//! - `litek8s_lb_open_connections` (gauge): Open connections to a server.
//! - `litek8s_lb_connections_total` (counter): Connections that were passed to a server.
//! - `litek8s_lb_connections_refused_total` (counter): Connections that no server accepted.
//! - `litek8s_lb_connections_dropped_total` (counter): Connections whose server was lost.
//! - `litek8s_lb_moves_total` (counter): How often the load balancer changed the server to which it sends new
//!   connections.
//! - `litek8s_lb_received_bytes_total`, `litek8s_lb_sent_bytes_total` (counter): Bytes received from and sent to
//!   clients, counting only connections that ended normally.

use std::sync::atomic::AtomicU64;

use litek8s_daemon::metrics::Metrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

/// The metrics. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct LbMetrics {
    pub(crate) connections: Counter,
    pub(crate) refused: Counter,
    pub(crate) dropped: Counter,
    pub(crate) moves: Counter,
    pub(crate) open: Gauge,
    pub(crate) servers: Gauge<i64>,
    pub(crate) ready: Gauge<i64>,
    pub(crate) received: Counter<u64, AtomicU64>,
    pub(crate) sent: Counter<u64, AtomicU64>,
}

impl LbMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let own = Self::default();
        metrics.register(|registry| {
            let mut counter = |name: &str, help: &str, counter: &Counter| {
                registry.register(format!("litek8s_lb_{name}"), help, counter.clone());
            };
            counter("connections", "Connections passed to a server", &own.connections);
            counter("connections_refused", "Connections that no server took", &own.refused);
            counter("connections_dropped", "Connections ended because their server was lost", &own.dropped);
            counter("moves", "Changes of the server that new connections go to", &own.moves);
            counter("received_bytes", "Bytes from clients to servers", &own.received);
            counter("sent_bytes", "Bytes from servers to clients", &own.sent);
            let mut gauge = |name: &str, help: &str, gauge: &Gauge| {
                registry.register(format!("litek8s_lb_{name}"), help, gauge.clone());
            };
            gauge("open_connections", "Connections that are open", &own.open);
            gauge("servers", "Servers that are known", &own.servers);
            gauge("ready_servers", "Servers that are ready", &own.ready);
        });
        own
    }
}
