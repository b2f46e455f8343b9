//! When a source runs its next round. Pure.
//!
//! Pauses are paid for with time: each one adds a hundred times its length to a debt that time pays off. A small debt is
//! allowed, so that one slow round does not leave the standby minutes behind.

use std::time::{Duration, Instant};

use litek8s_protocol::local_path::standby::ROUND_INTERVAL;
use litek8s_protocol::local_path::standby::node::Step;

use crate::standby_table::IDLE_INTERVAL;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// In the long run, the pods stand still for at most one part in this many.
const PAUSE_FACTOR: u32 = 100;
/// That of a pause of 1 s.
const ALLOWED_DEBT: Duration = Duration::from_secs(100);

/// How a round has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Idle,
    Sent,
    /// With the cause. The link is still usable.
    Failed(String),
}

/// What a source knows of its group.
pub(super) struct Facts<'a> {
    pub(super) step: &'a Step,
    pub(super) has_pods: bool,
    pub(super) is_cordoned: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Round,
    /// The last round of the handover with this text.
    Last(String),
    /// Nothing, until the facts change or for this long.
    Wait(Duration),
}

#[derive(Debug)]
pub(super) struct Pace {
    due: Instant,
    /// When the debt will have been paid.
    paid_at: Instant,
    /// Why the last round has failed, or the next one is late.
    cause: Option<String>,
    was_cordoned: bool,
    /// The handover whose last round was tried, and whether the target has it.
    last: Option<(String, bool)>,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self { due: now, paid_at: now, cause: None, was_cordoned: false, last: None }
    }

    /// A new link begins with a round, unless the pods have paused too much. The target may have lost a last one.
    pub(super) fn connect(&mut self, now: Instant) {
        (self.due, self.last) = (self.affordable_at(now), None);
    }

    pub(super) fn next(&mut self, facts: &Facts<'_>, now: Instant) -> Next {
        // A drain follows, and what is sent now need not be sent while the application is down.
        if !std::mem::replace(&mut self.was_cordoned, facts.is_cordoned) && facts.is_cordoned {
            self.due = now;
        }
        let wait = self.due.saturating_duration_since(now);
        match facts.step {
            Step::FailOver(_) | Step::Discard => Next::Wait(Duration::MAX),
            Step::HandOver(text) if !facts.has_pods => match &self.last {
                Some((tried, true)) if tried == text => Next::Wait(Duration::MAX),
                Some((tried, false)) if tried == text && !wait.is_zero() => Next::Wait(wait),
                Some(_) | None => Next::Last(text.clone()),
            },
            Step::Follow | Step::HandOver(_) if wait.is_zero() => Next::Round,
            Step::Follow | Step::HandOver(_) => Next::Wait(wait),
        }
    }

    /// Takes the result of a round, which may have been the `last` one of a handover. Intervals count from start to start.
    pub(super) fn record(
        &mut self,
        last: Option<String>,
        (start, end): (Instant, Instant),
        pause: Duration,
        outcome: Outcome,
    ) {
        self.paid_at = self.paid_at.max(start) + pause * PAUSE_FACTOR;
        let (regular, failure) = match outcome {
            Outcome::Idle => (start + IDLE_INTERVAL, None),
            Outcome::Sent => (start + ROUND_INTERVAL, None),
            Outcome::Failed(cause) => (end + RETRY_INTERVAL, Some(cause)),
        };
        self.last = last.map(|text| (text, failure.is_none()));
        // A last round freezes nothing.
        self.due = if self.last.is_some() { regular } else { self.affordable_at(regular) };
        let late = "rounds are delayed, so that the application is paused for at most 1 % of the time";
        self.cause = failure.or_else(|| (self.due > regular).then(|| late.to_owned()));
    }

    pub(super) fn cause(&self) -> Option<&String> {
        self.cause.as_ref()
    }

    fn affordable_at(&self, earliest: Instant) -> Instant {
        earliest + self.paid_at.saturating_duration_since(earliest + ALLOWED_DEBT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOW: Facts<'_> = Facts { step: &Step::Follow, has_pods: true, is_cordoned: false };

    /// The seconds between the starts of rounds with these pauses in milliseconds.
    fn intervals(pauses: &[u64], outcome: &Outcome) -> Vec<u64> {
        let mut now = Instant::now();
        let mut pace = Pace::new(now);
        let run = |pause: &u64| {
            assert_eq!(pace.next(&FOLLOW, now), Next::Round);
            pace.record(None, (now, now), Duration::from_millis(*pause), outcome.clone());
            let Next::Wait(wait) = pace.next(&FOLLOW, now) else { unreachable!() };
            now += wait;
            wait.as_secs()
        };
        pauses.iter().map(run).collect()
    }

    #[test]
    fn the_interval_grows_only_when_pauses_keep_exceeding_one_percent() {
        assert_eq!(intervals(&[100; 50], &Outcome::Sent), [10; 50]);
        assert_eq!(intervals(&[900, 50, 50], &Outcome::Sent), [10; 3]);
        assert_eq!(intervals(&[500; 5], &Outcome::Sent), [10, 10, 30, 50, 50]);
        assert_eq!(intervals(&[0; 2], &Outcome::Idle), [4; 2]);
        assert_eq!(intervals(&[0, 10_000], &Outcome::Failed(String::new())), [2, 900]);
    }

    #[test]
    fn a_reconnection_does_not_forgive_pauses_but_a_cordon_does_once() {
        let now = Instant::now();
        let (mut pace, cordoned) = (Pace::new(now), Facts { is_cordoned: true, ..FOLLOW });
        pace.record(None, (now, now), Duration::from_secs(2), Outcome::Sent);
        pace.connect(now);
        assert_eq!(pace.next(&FOLLOW, now), Next::Wait(Duration::from_secs(100)));
        assert!(pace.cause().is_some());
        assert_eq!(pace.next(&cordoned, now), Next::Round);
        pace.record(None, (now, now), Duration::ZERO, Outcome::Sent);
        assert_ne!(pace.next(&cordoned, now), Next::Round);
    }

    #[test]
    fn a_last_round_runs_as_soon_as_the_pods_have_ended_and_until_the_target_has_it() {
        let (now, step, last) = (Instant::now(), Step::HandOver("1".to_owned()), Some("1".to_owned()));
        let (mut pace, ended) = (Pace::new(now), Facts { step: &step, has_pods: false, ..FOLLOW });
        pace.record(None, (now, now), Duration::from_secs(5), Outcome::Sent);
        assert!(matches!(pace.next(&Facts { step: &step, ..FOLLOW }, now), Next::Wait(_)));
        assert_eq!(pace.next(&ended, now), Next::Last("1".to_owned()));
        pace.record(last.clone(), (now, now), Duration::ZERO, Outcome::Failed(String::new()));
        assert_eq!(pace.next(&ended, now), Next::Wait(RETRY_INTERVAL));
        assert_eq!(pace.next(&ended, now + RETRY_INTERVAL), Next::Last("1".to_owned()));
        pace.record(last, (now, now), Duration::ZERO, Outcome::Sent);
        assert_eq!(pace.next(&ended, now + ALLOWED_DEBT), Next::Wait(Duration::MAX));
        pace.connect(now);
        assert_eq!(pace.next(&ended, now), Next::Last("1".to_owned()));
    }
}
