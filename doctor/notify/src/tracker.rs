//! Decides when the beginning and the end of a problem are reported. Pure.
//!
//! ```text
//! Pending ── seen for the delay ──► Reported ── gone for the recovery time ──► Ended ──► forgotten
//!    ▲                                                                           │
//!    └───────────────────────────────── comes back ──────────────────────────────┘
//! ```

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::object::Spec;
use crate::silence;
use crate::status::{Change, Problem, Severity, State, Status, Tracked};

/// A problem that comes back within so many recovery times is flapping, and must then be gone for as long. With the
/// defaults that is an hour, so an hour of flapping causes at most two reports and two ends.
const FLAPPING: i64 = 12;
/// The most problems in the status.
const MAX_PROBLEMS: usize = 150;
/// So many of those places are kept free for servers and nodes, whatever the workloads do.
const RESERVED: usize = 50;

/// A problem that an evaluation has found.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub(crate) problem: Problem,
    /// Whether it is about servers, nodes or the mesh, which have the shorter delay.
    pub(crate) is_infrastructure: bool,
}

/// The result of one evaluation of the checks.
pub(crate) struct Observation<'a> {
    pub(crate) found: Vec<Found>,
    /// Whether the problem with a key was seen to be over. It was not if its check could not run, or if it is now a
    /// consequence of another problem.
    pub(crate) has_ended: &'a dyn Fn(&str) -> bool,
    pub(crate) now: Timestamp,
    /// The time since this leader's previous evaluation; zero at its first. The time of day may jump, and this does not.
    pub(crate) elapsed_seconds: u32,
}

/// Updates the problems of `status`, and returns what is to be reported.
pub(crate) fn observe(status: &mut Status, spec: &Spec, observation: Observation<'_>) -> Vec<Change> {
    let Observation { found, has_ended, now, elapsed_seconds } = observation;
    let is_silenced = |problem: &Problem| silence::is_silenced(spec, problem, now);
    let mut found = BTreeMap::from_iter(found.into_iter().map(|found| (found.problem.key.clone(), found)));
    let mut changes = Vec::new();
    for tracked in &mut status.problems {
        let present = found.remove(&tracked.problem.key);
        match (tracked.state, present) {
            (State::Reported, None) if has_ended(&tracked.problem.key) => {
                changes.extend(recover(tracked, spec, now).filter(|end| !is_silenced(&end.problem)));
            }
            (State::Reported, _) => tracked.absent_since = None,
            // A problem waits for the first receiver, which would otherwise never learn of it.
            (_, Some(present)) if !is_silenced(&present.problem) => {
                let has_lasted = persist(tracked, present, spec, now, elapsed_seconds);
                changes.extend((has_lasted && !spec.receivers.is_empty()).then(|| report(tracked)));
            }
            (State::Pending, _) => {
                if seconds_absent(tracked, now) >= i64::from(spec.recovery_seconds) {
                    tracked.state = State::Ended;
                }
            }
            (State::Ended, _) => {}
        }
    }
    forget(status, spec, now);
    admit(status, found.into_values().filter(|found| !is_silenced(&found.problem)).collect(), now);
    status.open_problems = status.problems.iter().filter(|tracked| tracked.state == State::Reported).count();
    changes
}

/// Counts the time for which a problem has been seen, and says whether that is enough. Short absences do not restart
/// the count, or a container that crashes every minute would never be reported.
fn persist(tracked: &mut Tracked, present: Found, spec: &Spec, now: Timestamp, elapsed_seconds: u32) -> bool {
    let delay = if present.is_infrastructure { spec.delay_seconds } else { spec.workload_delay_seconds };
    if tracked.state == State::Ended {
        (tracked.state, tracked.since, tracked.observed_seconds) = (State::Pending, Time(now), 0);
    } else {
        tracked.observed_seconds = tracked.observed_seconds.saturating_add(elapsed_seconds).min(delay);
    }
    (tracked.problem, tracked.absent_since) = (present.problem, None);
    tracked.observed_seconds >= delay
}

fn report(tracked: &mut Tracked) -> Change {
    tracked.state = State::Reported;
    let (problem, since) = (tracked.problem.clone(), tracked.since.clone());
    Change { problem, since, until: None, flapping: tracked.ended.is_some() }
}

/// Ends a reported problem once it has been gone for long enough.
fn recover(tracked: &mut Tracked, spec: &Spec, now: Timestamp) -> Option<Change> {
    let flapping = tracked.ended.is_some();
    if seconds_absent(tracked, now) < i64::from(spec.recovery_seconds) * if flapping { FLAPPING } else { 1 } {
        return None;
    }
    (tracked.state, tracked.ended) = (State::Ended, Some(Time(now)));
    let (problem, since) = (tracked.problem.clone(), tracked.since.clone());
    Some(Change { problem, since, until: tracked.absent_since.clone(), flapping })
}

fn seconds_absent(tracked: &mut Tracked, now: Timestamp) -> i64 {
    let since = tracked.absent_since.get_or_insert(Time(now));
    // The clock may have been set back.
    since.0 = since.0.min(now);
    now.as_second() - since.0.as_second()
}

fn forget(status: &mut Status, spec: &Spec, now: Timestamp) {
    let memory = FLAPPING * i64::from(spec.recovery_seconds);
    status.problems.retain(|tracked| {
        let is_recent = |ended: &Time| (now.as_second() - ended.0.as_second()).abs() < memory;
        tracked.state != State::Ended || tracked.ended.as_ref().is_some_and(is_recent)
    });
}

/// Starts to track new problems, the most important first, as far as there is room.
fn admit(status: &mut Status, mut new: Vec<Found>, now: Timestamp) {
    new.sort_by_key(|found| (!found.is_infrastructure, found.problem.severity));
    status.untracked_problems = 0;
    for Found { problem, is_infrastructure } in new {
        let is_urgent = is_infrastructure && problem.severity == Severity::Error;
        if status.problems.len() >= if is_urgent { MAX_PROBLEMS } else { MAX_PROBLEMS - RESERVED } {
            status.untracked_problems += 1;
            continue;
        }
        status.problems.push(Tracked {
            problem,
            state: State::Pending,
            since: Time(now),
            observed_seconds: 0,
            absent_since: None,
            ended: None,
        });
    }
}

#[cfg(test)]
mod tests;
