//! Prometheus metrics of the gateway controller.
//!
//! # Metrics: Controllers
//!
//! - `litek8s_gateway_ready` (gauge, by `gateway`): 1 when the VipGateway has a usable gateway pod.
//! - `litek8s_gateway_pods` (gauge, by `gateway`): The VipGateway's usable gateway pods.
//! - `litek8s_gateway_nodes` (gauge, by `gateway`): The total number of agents.
//! - `litek8s_gateway_applied_nodes` (gauge, by `gateway`): Agents that have applied the VipGateway.
//! - `litek8s_gateway_clients` (gauge, by `gateway`): Pods that the VipGateway's `clients` field selects.
//! - `litek8s_gateway_enforced` (gauge, by `gateway`): 1 when all nodes restrict the client pods to the gateway.
//! - `litek8s_gateway_write_failures_total` (counter): Failed writes by the gateway controller.

use litek8s_daemon::metrics::{GaugeFamily, Gauges, Metrics};
use prometheus_client::metrics::counter::Counter;

use super::decision::{Decision, GatewayReport};
use super::inputs::Inputs;
use crate::runtime::counter;

/// The metrics; clones share their values.
#[derive(Debug, Clone)]
pub(crate) struct GatewayMetrics {
    failures: Counter,
    state: Gauges,
}

impl GatewayMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let own = Self {
            failures: counter(metrics, "litek8s_gateway_write_failures", "Writes to the API that failed"),
            state: Gauges::default(),
        };
        own.state.register(metrics);
        own
    }

    /// Updates the gauges that describe the latest decision.
    pub(super) fn decided(&self, decision: &Decision, inputs: &Inputs) {
        let by_gateway = |name, help, value: fn(&GatewayReport) -> usize| GaugeFamily {
            name,
            help,
            labels: &["gateway"],
            series: decision
                .reports
                .iter()
                .map(|found| (vec![found.name.clone()], i64::try_from(value(found)).unwrap_or(i64::MAX)))
                .collect(),
        };
        let (mut clients, mut enforced) = (Vec::new(), Vec::new());
        for GatewayReport { name, .. } in &decision.reports {
            if let Some(verdict) = inputs.enforced(name) {
                clients.push((vec![name.clone()], i64::try_from(inputs.count(name)).unwrap_or(i64::MAX)));
                enforced.push((vec![name.clone()], i64::from(verdict.good)));
            }
        }
        let family = |name, help, series| GaugeFamily { name, help, labels: &["gateway"], series };
        self.state.set(vec![
            family("litek8s_gateway_clients", "Pods that the VipGateway selects as its clients", clients),
            family("litek8s_gateway_enforced", "Whether all nodes confine those pods to it", enforced),
            by_gateway(
                "litek8s_gateway_ready",
                "Whether a pod leads to the VipGateway's destination",
                |found| usize::from(found.ready.good),
            ),
            by_gateway("litek8s_gateway_pods", "Pods that lead to the VipGateway's destination", |found| {
                usize::try_from(found.pods).unwrap_or_default()
            }),
            by_gateway(
                "litek8s_gateway_nodes",
                "Agents there are, each of which may apply the VipGateway",
                |found| found.nodes.1,
            ),
            by_gateway("litek8s_gateway_applied_nodes", "Agents that apply the VipGateway", |found| {
                found.nodes.0
            }),
        ]);
    }

    /// Counts failed writes.
    pub(crate) fn failed(&self, count: usize) {
        self.failures.inc_by(u64::try_from(count).unwrap_or(u64::MAX));
    }

    /// Removes the gauges: another process makes the decisions from now on and reports its own.
    pub(crate) fn ended(&self) {
        self.state.set(Vec::new());
    }
}
