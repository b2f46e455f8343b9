//! One round of the VIP controller: read the inputs, decide, and carry the decision out.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use jiff::Timestamp;

use super::inputs::Inputs;
use super::inputs::caches::Caches;
use super::inputs::service_cidrs::ServiceCidrs;
use super::placement::decide::decide;
use super::placement::decision::{Action, Plan};
use super::placement::memory::Memory;
use super::writes::address_status::StatusWriter;
use super::writes::bgp_peers::PeerStatuses;
use super::writes::execute::{Executor, Round};
use super::writes::metrics::{Moving, VipMetrics};
use crate::options::Settings;
use crate::runtime::{self, Controller, Debounce, Outcome, Trigger, Watches};

pub(crate) struct VipController {
    caches: Caches,
    service_cidrs: ServiceCidrs,
    executor: Executor,
    statuses: StatusWriter,
    peers: PeerStatuses,
    startup_taint: bool,
    api_vips: BTreeSet<IpAddr>,
    /// The memory of the previous decision, and the time of that decision.
    memory: Option<(Memory, Timestamp)>,
    moving: Moving,
}

impl VipController {
    pub(crate) fn new(
        watches: &Watches,
        settings: &Settings,
        api_vips: BTreeSet<IpAddr>,
        metrics: VipMetrics,
    ) -> Self {
        let recorder = runtime::recorder(watches);
        let caches = Caches::subscribe(watches, &settings.agent_namespace);
        Self {
            service_cidrs: ServiceCidrs::start(watches.client(), caches.trigger.clone()),
            peers: PeerStatuses::new(watches.clone(), caches.trigger.clone(), settings.manager.clone()),
            caches,
            executor: Executor::new(watches.client(), recorder, settings.manager.clone(), metrics),
            statuses: StatusWriter::new(watches.client(), settings.manager.clone()),
            startup_taint: settings.startup_taint,
            api_vips,
            memory: None,
            moving: Moving::new(),
        }
    }
}

impl Controller for VipController {
    const NAME: &str = "vips";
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
        // The memory holds the times at which waits began. After the clock was set back they lie in the future, and the
        // waits would last that much longer.
        let memory = self.memory.take().filter(|(_, then)| now >= *then).map(|(memory, _)| memory);
        let objects = self.caches.objects();
        let started = Instant::now();
        let mut inputs = Inputs::read(&objects, &self.executor.manager, now)
            .with_service_networks(&objects, self.service_cidrs.networks());
        inputs.api_vips.clone_from(&self.api_vips);
        if !self.startup_taint {
            inputs.nodes.iter_mut().for_each(|node| node.freed = None);
        }
        let Plan { decision, statuses, sharers, probes, names, .. } =
            decide(&inputs, &memory.unwrap_or_else(|| Memory::recall(&inputs)));
        self.executor.metrics.decided(&inputs.nodes, &decision, started.elapsed());
        self.executor.metrics.time_handovers(&mut self.moving, &decision, started);
        tracing::debug!("{decision}");
        self.memory = Some((decision.memory.clone(), now));
        let round = Round::new(&inputs, &sharers, &probes, &names, &objects, &self.caches);
        // Each write has a backoff of its own.
        let retry = self.executor.execute(&decision, &round).await;
        // A deletion is followed by another round, for which a VIP may be waiting.
        let is_moving =
            retry.is_none() && decision.actions.iter().any(|action| matches!(action, Action::Delete { .. }));
        let (failed, rest) =
            if is_moving { (0, None) } else { self.statuses.write(statuses, &objects.addresses, now).await };
        self.executor.metrics.failed(failed);
        let peers = if is_moving { None } else { self.peers.write(&objects, now).await };
        Outcome::Done([decision.wake.map(until), retry, rest, peers].into_iter().flatten().min())
    }

    fn stopped(&self) {
        self.executor.metrics.ended();
    }
}

/// The time left until `time`; zero if it has passed.
fn until(time: Timestamp) -> Duration {
    Duration::try_from(time.duration_since(Timestamp::now())).unwrap_or(Duration::ZERO)
}
