//! When probes are due, and what their results mean.
//!
//! Until a startup or readiness probe has succeeded once, it is also tried between its periods, soon at first. Those
//! early attempts can only succeed: a container becomes ready sooner, and has the same time to fail as upstream.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Probe};
use k8s_openapi::jiff::Timestamp;
use litek8s_reconcile::backoff::Exponential;

use crate::backoff::after;
use crate::{Action, Instance, Plan};

/// The pauses between early attempts.
const EARLY_PAUSES: Exponential = Exponential::new(Duration::from_millis(25), Duration::from_secs(1));
/// Early attempts end after this many: a container that never gets ready is probed at its own period.
const EARLY_ATTEMPTS: u32 = 35;

/// The three probes of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeKind {
    /// `startupProbe`
    Startup,
    /// `readinessProbe`
    Readiness,
    /// `livenessProbe`
    Liveness,
}

impl ProbeKind {
    /// The container's probe of this kind.
    pub fn of(self, container: &Container) -> Option<&Probe> {
        match self {
            Self::Startup => container.startup_probe.as_ref(),
            Self::Readiness => container.readiness_probe.as_ref(),
            Self::Liveness => container.liveness_probe.as_ref(),
        }
    }
}

/// The result of one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeResult {
    /// The container answered well.
    Success,
    /// It did not, or not in time; with what it said.
    Failure(String),
    /// The node could not ask. This says nothing about the container.
    Error(String),
}

/// The schedules of a container's probes, by [`ProbeKind`].
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Probes([Option<Schedule>; 3]);

#[derive(Debug, Clone, PartialEq)]
struct Schedule {
    /// The next attempt whose failure counts.
    due: Timestamp,
    /// The next early attempt, and the number of those before it.
    early: Option<(Timestamp, u32)>,
    /// Whether the attempt in flight counts, if there is one.
    in_flight: Option<bool>,
    successes: i32,
    failures: i32,
}

/// What follows from a result.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// For an `Unhealthy` event.
    pub(crate) message: Option<String>,
    pub(crate) kill: bool,
}

fn period(probe: &Probe) -> i64 {
    probe.period_seconds.filter(|seconds| *seconds > 0).unwrap_or(10).into()
}

impl Schedule {
    fn new(probe: &Probe, started_at: Timestamp, early: bool) -> Self {
        let delay = probe.initial_delay_seconds.unwrap_or(0).into();
        Self {
            due: after(started_at, period(probe).max(delay)),
            early: early.then(|| (after(started_at, delay), 0)),
            in_flight: None,
            successes: 0,
            failures: 0,
        }
    }

    /// Whether an attempt is to begin now.
    fn begin(&mut self, probe: &Probe, plan: &mut Plan, now: Timestamp) -> bool {
        if self.in_flight.is_some() {
            return false;
        }
        // A clock that was set back must not suspend probing.
        let longest = period(probe).max(probe.initial_delay_seconds.unwrap_or(0).into());
        self.due = self.due.min(after(now, longest));
        if plan.is_due(self.due, now) {
            self.due = after(now, period(probe));
            self.in_flight = Some(true);
        } else if self.early.is_some_and(|(time, _)| plan.is_due(time, now)) {
            self.in_flight = Some(false);
        }
        self.in_flight.is_some()
    }

    fn retry_early(&mut self, now: Timestamp) {
        self.early = self.early.filter(|(_, attempts)| *attempts < EARLY_ATTEMPTS).map(|(_, attempts)| {
            (now.checked_add(EARLY_PAUSES.delay(attempts)).unwrap_or(now), attempts + 1)
        });
    }
}

impl Instance {
    /// Asks for the probes that are due. Once the container is being stopped, only readiness is of interest.
    pub(crate) fn sync_probes(&mut self, container: &Container, plan: &mut Plan, now: Timestamp) {
        if !self.post_start_done {
            return;
        }
        self.started |= container.startup_probe.is_none();
        self.ready |= self.started && container.readiness_probe.is_none();
        let stopping = self.stop.is_some();
        let wanted = [
            (ProbeKind::Startup, !self.started && !stopping, true),
            (ProbeKind::Readiness, self.started, !self.ready),
            (ProbeKind::Liveness, self.started && !stopping, false),
        ];
        for (kind, wanted, early) in wanted {
            let Some(probe) = kind.of(container).filter(|_| wanted) else { continue };
            let schedule = &mut self.probes.0[kind as usize];
            let schedule = schedule.get_or_insert_with(|| Schedule::new(probe, self.started_at, early));
            if schedule.begin(probe, plan, now) {
                plan.push(Action::Probe { container: container.name.clone(), id: self.id.clone(), kind });
            }
        }
    }

    pub(crate) fn probed(
        &mut self,
        probe: &Probe,
        kind: ProbeKind,
        result: ProbeResult,
        now: Timestamp,
    ) -> Outcome {
        let Some(schedule) = &mut self.probes.0[kind as usize] else { return Outcome::default() };
        let Some(counts) = schedule.in_flight.take() else { return Outcome::default() };
        let (verb, output, failed) = match result {
            ProbeResult::Success => {
                schedule.failures = 0;
                schedule.successes = schedule.successes.saturating_add(1);
                if schedule.early.take().is_some() {
                    schedule.due = after(now, period(probe));
                }
                let enough = schedule.successes >= probe.success_threshold.unwrap_or(1);
                self.started |= kind == ProbeKind::Startup;
                self.ready |= kind == ProbeKind::Readiness && enough;
                return Outcome::default();
            }
            ProbeResult::Failure(output) => ("failed", output, true),
            ProbeResult::Error(output) => ("errored", output, false),
        };
        schedule.retry_early(now);
        if !counts {
            return Outcome::default();
        }
        if failed {
            schedule.successes = 0;
            schedule.failures = schedule.failures.saturating_add(1);
        }
        let too_often = failed && schedule.failures >= probe.failure_threshold.unwrap_or(3);
        self.ready &= !(kind == ProbeKind::Readiness && too_often);
        let kill = too_often && kind != ProbeKind::Readiness && self.stop.is_none();
        Outcome { message: Some(format!("{kind:?} probe {verb}: {output}")), kill }
    }
}
