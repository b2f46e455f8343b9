//! Metrics of the built-in controllers' queues, under the names of client-go's workqueue.
//!
//! # Metrics: API server, as in Kubernetes
//!
//! - `workqueue_adds_total`, `workqueue_depth`, `workqueue_queue_duration_seconds`: The controllers' queues, which
//!   change only on the leader.

use std::collections::VecDeque;
use std::time::Instant;

use litek8s_reconcile::work_queue::Observer;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

/// Upper bounds in seconds.
const WAITS: [f64; 5] = [0.001, 0.01, 0.1, 1.0, 10.0];
/// The room that an empty queue keeps.
const MIN_CAPACITY: usize = 16;

type Labels = [(&'static str, &'static str); 1];

#[derive(Debug, Clone)]
pub(super) struct WorkQueues {
    adds: Family<Labels, Counter>,
    depths: Family<Labels, Gauge>,
    waits: Family<Labels, Histogram, fn() -> Histogram>,
}

impl Default for WorkQueues {
    fn default() -> Self {
        Self {
            adds: Family::default(),
            depths: Family::default(),
            waits: Family::new_with_constructor(|| Histogram::new(WAITS)),
        }
    }
}

impl WorkQueues {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("workqueue_adds", "Keys that were queued for a controller", self.adds.clone());
        registry.register("workqueue_depth", "Keys that wait for a controller", self.depths.clone());
        registry.register(
            "workqueue_queue_duration_seconds",
            "Seconds that a key waited",
            self.waits.clone(),
        );
    }

    pub(super) fn of(&self, controller: &'static str) -> QueueMetrics {
        QueueMetrics { families: self.clone(), labels: [("name", controller)], queued_at: VecDeque::new() }
    }
}

/// Follows one queue that is first in, first out. It has no series before its first key.
#[derive(Debug)]
pub(crate) struct QueueMetrics {
    families: WorkQueues,
    labels: Labels,
    queued_at: VecDeque<Instant>,
}

impl Observer for QueueMetrics {
    fn pushed(&mut self) {
        self.queued_at.push_back(Instant::now());
        self.families.adds.get_or_create(&self.labels).inc();
        self.families.depths.get_or_create(&self.labels).inc();
    }

    fn popped(&mut self) {
        let Some(since) = self.queued_at.pop_front() else { return };
        self.families.waits.get_or_create(&self.labels).observe(since.elapsed().as_secs_f64());
        self.families.depths.get_or_create(&self.labels).dec();
        if self.queued_at.is_empty() {
            self.queued_at.shrink_to(MIN_CAPACITY);
        }
    }
}

/// A server that stops leading drops its queues with their keys.
impl Drop for QueueMetrics {
    fn drop(&mut self) {
        if let Ok(left @ 1..) = i64::try_from(self.queued_at.len()) {
            self.families.depths.get_or_create(&self.labels).dec_by(left);
        }
    }
}
