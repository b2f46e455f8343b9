//! The pod garbage collector, as in kube-controller-manager: deletes pods that no kubelet will end. Their node is gone
//! or out of service, or they were deleted before they were scheduled. It also deletes the oldest finished pods when
//! there are too many.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::SignedDuration;
use litek8s_machinery::object::condition::{self, Condition};
use litek8s_store::{Object, ObjectKey};
use serde_json::json;

use crate::action::{Action, Decision};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::read::{self, text};
use crate::taint_eviction::{TARGET, kept};

/// How long a node has to be missing before its pods are deleted.
const QUARANTINE: SignedDuration = SignedDuration::from_secs(40);
/// How many finished pods are kept.
pub(crate) const MOST_ENDED: usize = 12_500;
/// How many surplus pods are deleted per round.
pub(crate) const IN_A_ROW: usize = 32;

/// Finished pods, the oldest first.
pub(crate) type Ended = BTreeSet<(String, ObjectKey)>;

/// The writes that a pod needs.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    let pod = facts.index.pod(object);
    let node = pod.node();
    let mut decision = Decision::nothing();
    let missing = node.and_then(|node| facts.index.nodes().missing(node));
    if let Some(missing) = missing {
        let end = missing + QUARANTINE;
        if end <= facts.now {
            let why = Condition {
                ty: TARGET,
                status: "True",
                reason: "DeletionByPodGC",
                message: "PodGC: node no longer exists",
            };
            return ended(facts, object, Some(&why));
        }
        decision.requeue(end);
    }
    let off = node
        .and_then(|node| facts.index.nodes().get(node))
        .is_some_and(|node| !node.is_ready() && node.out_of_service);
    let terminating = object.meta.is_terminating();
    if terminating && (off || node.is_none()) {
        return ended(facts, object, None);
    }
    if facts.index.surplus().any(|key| *key == object.key) && !terminating {
        return vec![Action::end(Kind::Pod, object)].into();
    }
    if !terminating && pod.is_disruption_target && !pod.is_finished() {
        let value = read::value(object).unwrap_or_default();
        match kept(&value, facts.now) {
            Some(Ok(action)) => decision.actions.push(action),
            Some(Err(end)) => decision.requeue(end),
            None => {}
        }
    }
    decision
}

/// Marks the pod as failed and deletes it without a grace period.
fn ended(facts: &Facts<'_>, object: &Arc<Object>, why: Option<&Condition<'_>>) -> Decision {
    let mut actions = Vec::new();
    let mut value = read::value(object).unwrap_or_default();
    if !matches!(text(&value["status"]["phase"]), "Succeeded" | "Failed") {
        value["status"]["phase"] = json!("Failed");
        if let Some(why) = why {
            condition::set_if_new_reason(&mut value["status"], why, facts.now);
        }
        actions.push(Action::status(Kind::Pod, value));
    }
    // If it was already deleted without a grace period, only its finalizers are left.
    if !object.meta.is_terminating() || object.meta.deletion_grace_period_seconds != Some(0) {
        actions.push(Action::end(Kind::Pod, object));
    }
    actions.into()
}

/// The sort key of a finished pod: its creation time.
pub(crate) fn line(object: &Object) -> (String, ObjectKey) {
    (object.meta.creation_timestamp.clone().unwrap_or_default(), object.key.clone())
}
