//! Metrics of requests by FlowSchema and priority level, under upstream's names. Watches and streams are not limited,
//! so they are not counted.
//!
//! # Metrics: API server, as in Kubernetes
//!
//! - `apiserver_flowcontrol_nominal_limit_seats`, `apiserver_flowcontrol_dispatched_requests_total`,
//!   `apiserver_flowcontrol_rejected_requests_total`, `apiserver_flowcontrol_current_inqueue_requests`,
//!   `apiserver_flowcontrol_current_executing_requests`, `apiserver_flowcontrol_request_execution_seconds`: The seats
//!   and requests of API Priority and Fairness.

use std::collections::BTreeSet;
use std::time::Instant;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::Counted;
use super::family::PrunableFamily;

/// Upper bounds in seconds.
const EXECUTION: [f64; 12] = [0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct FlowLabels {
    pub(crate) priority_level: String,
    pub(crate) flow_schema: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LevelLabels {
    priority_level: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RejectionLabels {
    priority_level: String,
    flow_schema: String,
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ExecutionLabels {
    priority_level: String,
    flow_schema: String,
    r#type: &'static str,
}

/// The metrics of flow control.
#[derive(Debug, Clone)]
pub(crate) struct FlowMetrics {
    nominal: Family<LevelLabels, Gauge>,
    dispatched: PrunableFamily<FlowLabels, Counter>,
    rejected: PrunableFamily<RejectionLabels, Counter>,
    queued: PrunableFamily<FlowLabels, Gauge>,
    executing: PrunableFamily<FlowLabels, Gauge>,
    execution: PrunableFamily<ExecutionLabels, Histogram>,
}

impl Default for FlowMetrics {
    fn default() -> Self {
        Self {
            nominal: Family::default(),
            dispatched: PrunableFamily::default(),
            rejected: PrunableFamily::default(),
            queued: PrunableFamily::default(),
            executing: PrunableFamily::default(),
            execution: PrunableFamily::new(|| Histogram::new(EXECUTION)),
        }
    }
}

/// A request that is being answered. Its duration is recorded when this is dropped.
#[derive(Debug)]
pub(crate) struct Executing {
    _counted: Counted,
    execution: Histogram,
    begun: Instant,
}

impl Drop for Executing {
    fn drop(&mut self) {
        self.execution.observe(self.begun.elapsed().as_secs_f64());
    }
}

impl FlowMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "apiserver_flowcontrol_nominal_limit_seats",
            "A priority level's fair part of the seats",
            self.nominal.clone(),
        );
        registry.register(
            "apiserver_flowcontrol_dispatched_requests",
            "Requests that got a seat, by FlowSchema",
            self.dispatched.clone(),
        );
        registry.register(
            "apiserver_flowcontrol_rejected_requests",
            "Requests that got none, by FlowSchema",
            self.rejected.clone(),
        );
        registry.register(
            "apiserver_flowcontrol_current_inqueue_requests",
            "Requests that wait for a seat, by FlowSchema",
            self.queued.clone(),
        );
        registry.register(
            "apiserver_flowcontrol_current_executing_requests",
            "Requests being answered, by FlowSchema, without watches and streams",
            self.executing.clone(),
        );
        registry.register(
            "apiserver_flowcontrol_request_execution_seconds",
            "Seconds until the answer of a request that got a seat began",
            self.execution.clone(),
        );
    }

    /// Records the seats of every priority level after they were divided anew.
    pub(crate) fn divided<'a>(&self, levels: impl Iterator<Item = (&'a str, usize)>) {
        self.nominal.clear();
        for (priority_level, seats) in levels {
            let seats = i64::try_from(seats).unwrap_or(i64::MAX);
            self.nominal.get_or_create(&LevelLabels { priority_level: priority_level.to_owned() }).set(seats);
        }
    }

    /// Removes the series of other FlowSchemas and priority levels than these.
    pub(crate) fn retain(&self, schemas: &BTreeSet<&str>, levels: &BTreeSet<&str>) {
        let exist = |schema: &str, level: &str| schemas.contains(schema) && levels.contains(level);
        self.dispatched.retain(|labels| exist(&labels.flow_schema, &labels.priority_level));
        self.rejected.retain(|labels| exist(&labels.flow_schema, &labels.priority_level));
        self.queued.retain(|labels| exist(&labels.flow_schema, &labels.priority_level));
        self.executing.retain(|labels| exist(&labels.flow_schema, &labels.priority_level));
        self.execution.retain(|labels| exist(&labels.flow_schema, &labels.priority_level));
    }

    /// Counts a request that got a seat, and that it is running until the result is dropped.
    pub(crate) fn dispatched(&self, labels: FlowLabels) -> Executing {
        let FlowLabels { priority_level, flow_schema } = labels.clone();
        self.dispatched.get_or_create(&labels).inc();
        let execution = ExecutionLabels { priority_level, flow_schema, r#type: "regular" };
        Executing {
            _counted: Counted::new(self.executing.get_or_create(&labels)),
            execution: self.execution.get_or_create(&execution),
            begun: Instant::now(),
        }
    }

    /// Counts a request as waiting until the result is dropped.
    pub(crate) fn waiting(&self, flow: FlowLabels) -> Counted {
        Counted::new(self.queued.get_or_create(&flow))
    }

    /// Counts a request that got no seat.
    pub(crate) fn rejected(&self, flow: FlowLabels, reason: &'static str) {
        let FlowLabels { priority_level, flow_schema } = flow;
        let labels = RejectionLabels { priority_level, flow_schema, reason };
        self.rejected.get_or_create(&labels).inc();
    }
}
