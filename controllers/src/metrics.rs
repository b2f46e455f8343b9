//! Prometheus metrics that all controllers share; each controller defines its own beside its code.
//!
//! # Metrics: Controllers
//!
//! - `litek8s_controllers_leading` (gauge): 1 in the process that holds the controllers' Lease.

use litek8s_daemon::metrics::Metrics;
use prometheus_client::metrics::gauge::Gauge;

use crate::gateway::GatewayMetrics;
use crate::mesh::MeshMetrics;
use crate::policy::PolicyMetrics;
use crate::requests::Requests;
use crate::vip::VipMetrics;

/// The metrics of all controllers; clones share their values. Gauges that describe a state exist only while this
/// process is the active one, so that of several replicas exactly one reports them.
#[derive(Debug, Clone)]
pub struct ControllerMetrics {
    pub(crate) leading: Gauge,
    pub(crate) requests: Requests,
    pub(crate) vips: VipMetrics,
    pub(crate) gateways: GatewayMetrics,
    pub(crate) mesh: MeshMetrics,
    pub(crate) policy: PolicyMetrics,
}

impl ControllerMetrics {
    /// Registers the metrics; call it once per registry.
    pub fn new(metrics: &Metrics) -> Self {
        let leading = Gauge::default();
        metrics.register(|registry| {
            registry.register(
                "litek8s_controllers_leading",
                "Whether this process is the one whose controllers work",
                leading.clone(),
            );
        });
        Self {
            leading,
            requests: Requests::new(metrics),
            vips: VipMetrics::new(metrics),
            gateways: GatewayMetrics::new(metrics),
            mesh: MeshMetrics::new(metrics),
            policy: PolicyMetrics::new(metrics),
        }
    }
}
