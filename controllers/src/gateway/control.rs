//! One round of the gateway controller: read the inputs, decide, and carry the decision out.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::caches::Caches;
use super::decide::decide;
use super::execute::Executor;
use super::failover::Failover;
use super::inputs::Inputs;
use super::metrics::GatewayMetrics;
use crate::options::Settings;
use crate::runtime::{self, Controller, Debounce, Outcome, Trigger, Watches};

pub(crate) struct GatewayController {
    caches: Caches,
    executor: Executor,
    metrics: GatewayMetrics,
    /// `said` of the previous decision.
    said: BTreeMap<String, String>,
    failover: Failover,
}

impl GatewayController {
    pub(crate) fn new(
        watches: &Watches,
        settings: &Settings,
        privileged: Option<Vec<String>>,
        metrics: GatewayMetrics,
    ) -> Self {
        let recorder = runtime::recorder(watches);
        Self {
            caches: Caches::subscribe(watches, &settings.agent_namespace, privileged),
            executor: Executor::new(watches.client(), recorder, settings.manager.clone()),
            metrics,
            said: BTreeMap::new(),
            failover: Failover::default(),
        }
    }
}

impl Controller for GatewayController {
    const NAME: &str = "gateways";
    const DEBOUNCE: Option<Debounce> =
        Some(Debounce { quiet: Duration::from_millis(20), max: Duration::from_millis(100) });
    const RESYNC: Duration = Duration::from_secs(30);

    fn trigger(&self) -> Trigger {
        self.caches.trigger.clone()
    }

    async fn synced(&self) {
        self.caches.synced().await;
    }

    async fn reconcile(&mut self) -> Outcome {
        let now = Timestamp::now();
        let (objects, silence) = self.caches.objects(now);
        self.failover = self.failover.next(&objects.outages, &objects.leases, now);
        let inputs = Inputs::read(&objects, &self.executor.manager, &self.failover);
        let decision = decide(&inputs, &self.said);
        self.metrics.decided(&decision, &inputs);
        tracing::debug!("{decision}");
        self.said.clone_from(&decision.said);
        let failed = self.executor.execute(&decision, &inputs, &objects, now).await;
        self.metrics.failed(failed);
        if failed > 0 {
            return Outcome::Failed;
        }
        // An agent that falls silent causes no watch event.
        let wake = silence.into_iter().chain(self.failover.wake()).min();
        Outcome::Done(wake.and_then(|at| Duration::try_from(at.duration_since(now)).ok()))
    }

    fn stopped(&self) {
        self.metrics.ended();
    }
}
