//! Prometheus metrics of the policy controller.
//!
//! # Metrics: Controllers
//!
//! - `litek8s_policy_policies` (gauge, by `kind`, `reason`): Network policies, by the reason of their `Enforced`
//!   condition.
//! - `litek8s_policy_pending_nodes` (gauge): Nodes whose NodePolicies are being written, or are waiting for a retry.
//! - `litek8s_policy_writes_total` (counter): NodePolicies that were written or deleted.
//! - `litek8s_policy_write_failures_total` (counter): Failed writes by the policy controller.
//! - `litek8s_policy_compile_seconds` (histogram): The time to compile one batch of changes.

use std::collections::BTreeMap;
use std::time::Duration;

use litek8s_crds::policy::PolicyRef;
use litek8s_daemon::metrics::{GaugeFamily, Gauges, Metrics};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

use super::report::PolicyReport;
use crate::runtime::counter;

/// Histogram buckets for the duration of a round, in seconds.
const SECONDS: [f64; 7] = [0.0001, 0.001, 0.005, 0.025, 0.1, 0.5, 2.5];

/// The metrics; clones share their values.
#[derive(Debug, Clone)]
pub(crate) struct PolicyMetrics {
    seconds: Histogram,
    writes: Counter,
    failures: Counter,
    pending: Gauge,
    state: Gauges,
}

impl PolicyMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let own = Self {
            seconds: Histogram::new(SECONDS),
            writes: counter(metrics, "litek8s_policy_writes", "NodePolicies that were written or deleted"),
            failures: counter(metrics, "litek8s_policy_write_failures", "Writes to the API that failed"),
            pending: Gauge::default(),
            state: Gauges::default(),
        };
        metrics.register(|registry| {
            let help = "How long it takes to compile the changes of one round";
            registry.register("litek8s_policy_compile_seconds", help, own.seconds.clone());
            let help = "Nodes whose NodePolicies are being written or wait for a retry";
            registry.register("litek8s_policy_pending_nodes", help, own.pending.clone());
        });
        own.state.register(metrics);
        own
    }

    /// Records a round.
    pub(super) fn compiled(&self, took: Duration, pending: usize) {
        self.seconds.observe(took.as_secs_f64());
        self.pending.set(i64::try_from(pending).unwrap_or(i64::MAX));
    }

    /// Counts writes of NodePolicies, and failed writes of any kind.
    pub(super) fn wrote(&self, done: usize, failed: usize) {
        self.writes.inc_by(u64::try_from(done).unwrap_or(u64::MAX));
        self.failures.inc_by(u64::try_from(failed).unwrap_or(u64::MAX));
    }

    /// Updates the gauge of policies.
    pub(super) fn reported<'a>(&self, reports: impl Iterator<Item = (&'a PolicyRef, &'a PolicyReport)>) {
        let mut counts: BTreeMap<(&str, &str), i64> = BTreeMap::new();
        for (policy, report) in reports {
            let kind = if policy.namespace.is_some() { "NetworkPolicy" } else { "ClusterNetworkPolicy" };
            *counts.entry((kind, &report.verdict.reason)).or_default() += 1;
        }
        self.state.set(vec![GaugeFamily {
            name: "litek8s_policy_policies",
            help: "Policies by the reason of their condition Enforced",
            labels: &["kind", "reason"],
            series: counts
                .into_iter()
                .map(|((kind, reason), count)| (vec![kind.into(), reason.into()], count))
                .collect(),
        }]);
    }

    /// Clears the gauges: another process compiles from now on and reports its own.
    pub(super) fn ended(&self) {
        self.pending.set(0);
        self.state.set(Vec::new());
    }
}
