//! Counts finished pods exactly once, in three steps: the pod's UID is added to `status.uncountedTerminatedPods`, then
//! its finalizer is removed, then the count is incremented and the UID removed. A controller that takes over in between
//! can tell from the objects where the last one stopped.

use std::collections::BTreeSet;

use litek8s_machinery::object::condition::{self, Condition};
use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

use super::count::{Count, uids};
use super::finish::Finish;
use super::{Job, counted, is_tracked, policy};
use crate::action::{Action, Event};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::pod::{Phase, Pod};
use crate::read;

/// The largest number of UIDs that the status holds at a time.
const WAITING: usize = 500;
const SUSPENDED: &str = "Suspended";

/// The finished pods that still have to be counted, sorted by index.
fn ended<'p, 'a>(job: &'p Job<'a>, count: &Count<'_, '_>, finish: Option<&Finish>) -> Vec<&'p Pod<'a>> {
    let last = |pod: &Pod<'_>| {
        let index = job.limit_per_index().and_then(|_| job.index(pod));
        index
            .and_then(|index| count.last_failed.get(&index))
            .is_some_and(|last| last.object.meta.uid == pod.object.meta.uid)
    };
    let over = job.object.meta.is_terminating() || finish.is_some();
    let is_ended = |pod: &&Pod<'_>| {
        // The last failed pod of an index is kept, because its replacement takes over the failure count.
        over || pod.phase == Phase::Succeeded || (job.has_failed(pod) && !last(pod))
    };
    let mut ended: Vec<_> = job.pods.iter().filter(|pod| is_tracked(pod.object)).filter(is_ended).collect();
    ended.sort_by_cached_key(|pod| (job.index(pod), pod.object.key.name.clone()));
    ended.truncate(WAITING);
    ended
}

/// The list of `uncountedTerminatedPods` to which a finished pod belongs.
#[derive(PartialEq, Eq)]
enum Fate {
    Succeeded,
    Failed,
    Nothing,
}

fn fate(job: &Job<'_>, finish: Option<&Finish>, pod: &Pod<'_>) -> Fate {
    if pod.phase == Phase::Succeeded {
        // An indexed Job records successful indexes instead of UIDs.
        return if job.is_indexed() { Fate::Nothing } else { Fate::Succeeded };
    }
    // Pods that are stopped because the Job failed count as failed; pods that are stopped because it succeeded do not
    // count.
    let failed = match finish {
        None => job.has_failed(pod),
        Some(finish) => !finish.success || pod.phase == Phase::Failed,
    };
    let valid = !job.is_indexed() || job.index(pod).is_some();
    if failed && valid && policy::judge(job, pod).counts { Fate::Failed } else { Fate::Nothing }
}

/// Removes the finalizer from pods that the status includes.
pub(super) fn release(job: &Job<'_>, count: &Count<'_, '_>, finish: Option<&Finish>) -> Vec<Action> {
    let (succeeded, failed) = (uids(job.status(), "succeeded"), uids(job.status(), "failed"));
    let is_written = |pod: &&Pod<'_>| {
        let uid = pod.object.meta.uid.as_str();
        fate(job, finish, pod) == Fate::Nothing || succeeded.contains(uid) || failed.contains(uid)
    };
    ended(job, count, finish).into_iter().filter(is_written).filter_map(|pod| counted(pod.object)).collect()
}

/// Updates the status.
pub(super) fn status(
    facts: &Facts<'_>,
    job: &Job<'_>,
    count: &Count<'_, '_>,
    finish: Option<&Finish>,
) -> Option<Action> {
    let mut changed = job.value.clone();
    let status = metadata::object(&mut changed, "status");
    tally(status, job, count, finish);
    status["active"] = json!(count.active.len());
    status["ready"] = json!(count.ready);
    status["terminating"] = json!(count.terminating);
    let now = metadata::time(facts.now);
    if status["startTime"].is_null() && !job.is_suspended() {
        status["startTime"] = json!(now);
    }
    let mut note = None;
    if let Some(finish) = finish {
        let condition = Condition {
            ty: finish.interim(),
            status: "True",
            reason: &finish.reason,
            message: &finish.message,
        };
        put(status, &condition, facts);
    } else if !job.object.meta.is_terminating() {
        note = suspend(facts, job, status);
    }
    if read::same(status, job.status()) {
        return None;
    }
    let action = Action::status(Kind::Job, changed);
    Some(match note {
        Some(note) => action.with_event(note),
        None => action,
    })
}

/// Moves pods whose finalizer is gone from the lists of UIDs to the counts, and adds newly finished ones to the lists.
fn tally(status: &mut Value, job: &Job<'_>, count: &Count<'_, '_>, finish: Option<&Finish>) {
    let tracked = job.pods.iter().filter(|pod| is_tracked(pod.object));
    let tracked: BTreeSet<&str> = tracked.map(|pod| pod.object.meta.uid.as_str()).collect();
    let mut waiting = Vec::new();
    for list in ["succeeded", "failed"] {
        let known = uids(job.status(), list);
        let kept: Vec<&str> = known.iter().filter(|uid| tracked.contains(*uid)).copied().collect();
        let done = i64::try_from(known.len() - kept.len()).unwrap_or(0);
        status[list] = json!(job.status()[list].as_i64().unwrap_or(0) + done);
        waiting.push(kept);
    }
    let mut failed = waiting.pop().unwrap_or_default();
    let mut succeeded = waiting.pop().unwrap_or_default();
    for pod in ended(job, count, finish) {
        let uid = pod.object.meta.uid.as_str();
        if failed.contains(&uid) || succeeded.contains(&uid) || failed.len() + succeeded.len() >= WAITING {
            continue;
        }
        match fate(job, finish, pod) {
            Fate::Succeeded => succeeded.push(uid),
            Fate::Failed => failed.push(uid),
            Fate::Nothing => {}
        }
    }
    status["uncountedTerminatedPods"] = json!({"succeeded": succeeded, "failed": failed});
    if job.is_indexed() {
        status["completedIndexes"] = json!(count.succeeded_indexes.to_string());
        status["succeeded"] = json!(count.succeeded);
        if let Some(failed) = &count.failed_indexes {
            status["failedIndexes"] = json!(failed.to_string());
        }
    }
}

/// Sets a condition in the form that Jobs use, unless it is unchanged.
pub(super) fn put(status: &mut Value, condition: &Condition<'_>, facts: &Facts<'_>) {
    let known = condition::find(status, condition.ty);
    let same = |known: &Value| {
        known["status"] == condition.status
            && known["reason"] == condition.reason
            && known["message"] == condition.message
    };
    if known.is_some_and(same) {
        return;
    }
    let mut made = condition::build(status, condition, facts.now);
    made["lastProbeTime"] = json!(metadata::time(facts.now));
    condition::put(status, made);
}

/// Sets or clears the `Suspended` condition. The start time is reset, so that `activeDeadlineSeconds` counts from the
/// resumption.
fn suspend(facts: &Facts<'_>, job: &Job<'_>, status: &mut Value) -> Option<Event> {
    let known = condition::find(status, SUSPENDED).map(|known| known["status"] == "True");
    let (said, reason, message, note) = match (job.is_suspended(), known) {
        (true, None | Some(false)) => ("True", "JobSuspended", "Job suspended", "Suspended"),
        (false, Some(true)) => ("False", "JobResumed", "Job resumed", "Resumed"),
        (true, Some(true)) | (false, None | Some(false)) => return None,
    };
    if let Some(fields) = status.as_object_mut() {
        fields.remove("startTime");
    }
    if !job.is_suspended() {
        status["startTime"] = json!(metadata::time(facts.now));
    }
    put(status, &Condition { ty: SUSPENDED, status: said, reason, message }, facts);
    Some(Event::new(note, message))
}
