//! The delay before failed pods of a Job are replaced, computed from its pods and from those that are gone.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use litek8s_reconcile::backoff::Exponential;
use litek8s_store::{Event, EventKind, Object};

use super::{Job, is_tracked, pods};
use crate::pod::{Phase, Pod};

/// Upstream's delays after the failures of a Job's pods.
const BACKOFF: Exponential = Exponential::new(Duration::from_secs(10), Duration::from_secs(600));

/// From this many failures on, the delay is the longest.
const MAX_FAILURES: usize = 7;

/// When the counted pods of each Job ended, by the Job's UID. A pod that was evicted or preempted is gone as soon as it
/// is counted, but its replacement has to wait all the same. As upstream, a new leader does not know these pods.
#[derive(Debug, Default)]
pub(crate) struct History(BTreeMap<String, Ends>);

#[derive(Debug, Clone, Default)]
struct Ends {
    last_success: Option<Timestamp>,
    /// The latest failures, by the pod's UID.
    failures: BTreeMap<String, Timestamp>,
}

impl History {
    /// Begins to record the pods of a new Job, or forgets a deleted one.
    pub(crate) fn apply_job(&mut self, event: &Event) {
        if event.kind == EventKind::Deleted {
            self.0.remove(&event.object.meta.uid);
        } else {
            self.0.entry(event.object.meta.uid.clone()).or_default();
        }
    }

    /// Records a pod that has lost its tracking finalizer in its next state, `after`, or was deleted with it.
    pub(crate) fn apply_pod(&mut self, pod: &Pod<'_>, after: Option<&Object>) {
        let before = pod.object;
        if !is_tracked(before) || after.is_some_and(is_tracked) {
            return;
        }
        let Some(ends) = before.meta.controller().and_then(|job| self.0.get_mut(&job.uid)) else { return };
        if pod.phase == Phase::Succeeded {
            ends.last_success = ends.last_success.max(pod.finished_at());
        } else if !pod.is_active() {
            ends.failures.extend(pod.finished_at().map(|at| (before.meta.uid.clone(), at)));
        }
        if ends.failures.len() > MAX_FAILURES {
            let oldest = ends.failures.iter().min_by_key(|(_, at)| **at).map(|(uid, _)| uid.clone());
            ends.failures.retain(|uid, _| Some(uid) != oldest.as_ref());
        }
    }
}

/// When a new pod may be created after `failures` failures, the latest at `last`.
fn after(failures: i64, last: Timestamp) -> Timestamp {
    let earlier = u32::try_from(failures.max(1) - 1).unwrap_or(u32::MAX);
    last.checked_add(BACKOFF.delay(earlier)).unwrap_or(last)
}

/// When a new pod may be created, given the failures since the last success.
pub(super) fn of_job(job: &Job<'_>, history: &History) -> Option<Timestamp> {
    let Ends { last_success, mut failures } =
        history.0.get(&job.object.meta.uid).cloned().unwrap_or_default();
    let won = job.pods.iter().filter(|pod| pod.phase == Phase::Succeeded);
    let success = won.filter_map(Pod::finished_at).max().max(last_success);
    // A surplus pod that was deleted has not failed.
    let has_failed =
        |pod: &&Pod<'_>| pod.phase == Phase::Failed || (job.has_failed(pod) && is_tracked(pod.object));
    let present = job.pods.iter().filter(has_failed);
    failures.extend(present.filter_map(|pod| Some((pod.object.meta.uid.clone(), pod.finished_at()?))));
    let lost = failures.into_values();
    let since: Vec<Timestamp> = lost.filter(|at| success.is_none_or(|success| *at > success)).collect();
    Some(after(i64::try_from(since.len()).unwrap_or(i64::MAX), since.iter().max().copied()?))
}

/// When the replacement of an index's failed pod may be created.
pub(super) fn of_index(failed: &Pod<'_>) -> Option<Timestamp> {
    let (counted, ignored) = pods::failures(failed);
    Some(after(counted + ignored + 1, failed.finished_at()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_ten_minutes() {
        let zero = Timestamp::UNIX_EPOCH;
        for (failures, seconds) in [(1, 10), (2, 20), (3, 40), (6, 320), (7, 600), (1_000_000, 600)] {
            assert_eq!(after(failures, zero).as_second(), seconds, "{failures}");
        }
    }
}
