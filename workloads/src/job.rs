//! The Job controller: runs pods to completion and counts each exactly once, as kube-controller-manager does. A pod
//! keeps a finalizer until the Job's status includes it, so its result is neither missed nor counted twice.

mod backoff;
mod count;
mod end;
mod finish;
mod indexes;
mod pods;
mod policy;
mod track;

use std::sync::Arc;

use litek8s_machinery::object::condition;
use litek8s_machinery::object::metadata;
use litek8s_store::Object;
use serde_json::{Value, json};

use crate::action::{Action, Decision};
use crate::claim::claim;
use crate::facts::Facts;
use crate::index::selector;
use crate::kind::Kind;
use crate::pod::{Phase, Pod};
use crate::read;
pub(crate) use backoff::History;
use count::Count;

/// The finalizer that keeps a pod until its Job has counted it.
const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// The value of `spec.managedBy` for this controller, which is also the default.
const CONTROLLER: &str = "kubernetes.io/job-controller";

/// A Job with its pods.
struct Job<'a> {
    object: &'a Arc<Object>,
    value: Value,
    pods: Vec<Pod<'a>>,
}

impl Job<'_> {
    fn spec(&self) -> &Value {
        &self.value["spec"]
    }

    fn status(&self) -> &Value {
        &self.value["status"]
    }

    fn completions(&self) -> Option<i64> {
        self.spec()["completions"].as_i64()
    }

    fn parallelism(&self) -> i64 {
        self.spec()["parallelism"].as_i64().unwrap_or(1)
    }

    fn is_indexed(&self) -> bool {
        self.spec()["completionMode"] == "Indexed"
    }

    fn is_suspended(&self) -> bool {
        self.spec()["suspend"] == true
    }

    /// How often each index may fail.
    fn limit_per_index(&self) -> Option<i64> {
        self.spec()["backoffLimitPerIndex"].as_i64().filter(|_| self.is_indexed())
    }

    /// Whether a terminating pod is replaced only after it has ended.
    fn waits_for_the_end(&self) -> bool {
        self.spec()["podReplacementPolicy"] == "Failed" || !self.spec()["podFailurePolicy"].is_null()
    }

    /// The completion index of a pod, if it is valid for this Job.
    fn index(&self, pod: &Pod<'_>) -> Option<i64> {
        let index: i64 = pod.job_annotation(pods::INDEX)?.parse().ok()?;
        (0..self.completions()?).contains(&index).then_some(index)
    }

    /// Whether a pod counts as failed: its phase is `Failed` or, unless the Job waits for pods to end, it is being
    /// deleted.
    fn has_failed(&self, pod: &Pod<'_>) -> bool {
        let ending = pod.object.meta.is_terminating() && pod.phase != Phase::Succeeded;
        pod.phase == Phase::Failed || (ending && !self.waits_for_the_end())
    }
}

/// Whether a pod has the tracking finalizer, so that it still has to be counted.
pub(crate) fn is_tracked(pod: &Object) -> bool {
    pod.meta.finalizers.iter().any(|finalizer| finalizer == FINALIZER)
}

/// Adds the tracking finalizer.
pub(crate) fn track(pod: &mut Value) {
    let mut finalizers: Vec<String> = metadata::finalizers(pod).into_iter().map(str::to_owned).collect();
    if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        finalizers.push(FINALIZER.to_owned());
        metadata::set(pod, "finalizers", Some(json!(finalizers)));
    }
}

/// Removes the tracking finalizer.
pub(crate) fn untrack(pod: &mut Value) {
    let left: Vec<&str> = metadata::finalizers(pod).into_iter().filter(|f| *f != FINALIZER).collect();
    let left = (!left.is_empty()).then(|| json!(left));
    metadata::set(pod, "finalizers", left);
}

/// The update that removes the tracking finalizer from a counted pod; `None` if it has none.
fn counted(pod: &Object) -> Option<Action> {
    if !is_tracked(pod) {
        return None;
    }
    let mut changed = read::value(pod)?;
    untrack(&mut changed);
    Some(Action::update(Kind::Pod, changed))
}

/// The condition `Complete` or `Failed`, if the Job has finished.
pub(crate) fn finished(status: &Value) -> Option<&Value> {
    let is_true = |ty: &str| condition::find(status, ty).filter(|condition| condition["status"] == "True");
    is_true("Complete").or_else(|| is_true("Failed"))
}

/// The writes that a Job needs.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    let Some(value) = read::value(object) else { return Decision::nothing() };
    let manager = read::text(&value["spec"]["managedBy"]);
    if !manager.is_empty() && manager != CONTROLLER {
        return Decision::nothing();
    }
    let selector = selector(Kind::Job, &value["spec"]["selector"]);
    // If the selector did not match the pods of its own template, the Job would create pods forever.
    let knows_its_own = selector.matches(&read::texts(&value["spec"]["template"]["metadata"]["labels"]));
    let claimed = claim(facts, (Kind::Job, object), Kind::Pod, &selector);
    let job =
        Job { object, value, pods: claimed.owned.into_iter().map(|pod| facts.index.pod(pod)).collect() };
    if let Some(condition) = finished(job.status()) {
        return end::decide(facts, &job, condition);
    }
    let acting = facts.failed.is_none();
    if acting && !claimed.actions.is_empty() {
        return claimed.actions.into();
    }
    let mut decision = Decision::nothing();
    let count = Count::of(&job);
    let finish = finish::of(facts, &job, &count, &mut decision);
    if acting {
        decision.actions = match &finish {
            // The reason is written to the status first, because stopping the pods would change it.
            Some(finish) if !finish.known => Vec::new(),
            Some(_) => pods::stop(&count),
            None if object.meta.is_terminating() || !knows_its_own => Vec::new(),
            None => pods::manage(facts, &job, &count, &mut decision.requeue_at),
        };
    }
    if decision.actions.is_empty() {
        decision.actions.extend(track::status(facts, &job, &count, finish.as_ref()));
    }
    if acting && decision.actions.is_empty() {
        decision.actions = track::release(&job, &count, finish.as_ref());
    }
    if acting
        && decision.actions.is_empty()
        && count.terminating == 0
        && let Some(finish) = &finish
    {
        decision.actions.push(end::declare(facts, &job, finish));
    }
    decision
}

/// Removes the tracking finalizer from a pod whose Job no longer exists.
pub(crate) fn let_go(facts: &Facts<'_>, pod: &Arc<Object>) -> Decision {
    let owner = pod.meta.controller().filter(|owner| Kind::of_owner(owner) == Some(Kind::Job));
    let job = owner.and_then(|owner| {
        let job = facts.view.get(&Kind::Job.key(&pod.key.namespace, &owner.name));
        job.filter(|job| job.meta.uid == owner.uid)
    });
    if job.is_some() {
        return Decision::nothing();
    }
    counted(pod).map_or_else(Decision::nothing, |action| vec![action].into())
}

#[cfg(test)]
mod tests;
