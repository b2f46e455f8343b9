//! Evicts pods from nodes with `NoExecute` taints, unless they tolerate them, and marks the pods of nodes that are not
//! ready as not ready. These are the taint eviction controller and a part of the node lifecycle controller of
//! kube-controller-manager. Unlike there, a pod that may run twice is not ready from the time of its stand-in.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use litek8s_liveness::Verdict;
use litek8s_machinery::object::condition::{self, Condition};
use litek8s_machinery::object::metadata;
use litek8s_machinery::time::seconds_after;
use litek8s_podspec::tolerates;
use litek8s_store::Object;
use serde_json::Value;

use crate::action::{Action, Decision, Event};
use crate::facts::Facts;
use crate::failover::{REASON_NODE_CUT_OFF, REASON_NODE_DEAD};
use crate::kind::Kind;
use crate::nodes::{Health, NoExecute};
use crate::placement;
use crate::read::{self, text};
use crate::replica_set::stand_in_time;

/// The condition of a pod that is about to be ended by a disruption.
pub(crate) const TARGET: &str = "DisruptionTarget";

/// How long a pod stays that arrives on a node that is tainted already. Its controller may put each replacement on the
/// same node, and would otherwise do so as fast as the store writes.
const MIN_STAY_SECONDS: i64 = 10;

/// The writes that a pod needs.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    let pod = facts.index.pod(object);
    let Some((node, evidence)) = facts.index.nodes().get(&pod.node_name).zip(facts.evidence(&pod.node_name))
    else {
        return Decision::nothing();
    };
    if node.no_execute.is_empty() && !node.is_unreachable() && (node.is_ready() || node.since.is_none()) {
        return Decision::nothing();
    }
    let Some(value) = read::value(object) else { return Decision::nothing() };
    let mut decision = Decision::nothing();
    if let Some(action) = unready(node, &value, facts.now) {
        // Operators take the condition as the pod's death, so only a pod that may run twice loses it before its node.
        let due = if node.is_ready() { stand_in_time(facts, &pod) } else { Some(facts.now) };
        // A node that returns may report its pods before itself.
        let overdue = evidence.renewing_until().filter(|_| node.verdict.is_some() && node.ready != "False");
        match due.map(|due| due.max(overdue.unwrap_or(due))) {
            Some(due) if due <= facts.now => return vec![action].into(),
            Some(due) => decision.requeue(due),
            None => {}
        }
    }
    if object.meta.is_terminating() {
        return decision;
    }
    match end(&value, &node.no_execute) {
        Some(end) if end <= facts.now => return evicted(value, object, facts.now).into(),
        Some(end) => decision.requeue(end),
        None => {}
    }
    decision
}

/// Marks a pod as not ready if its node is dead or cut off; also if it is not ready, unless the pod became ready after
/// its node stopped being so.
fn unready(node: &Health, pod: &Value, now: Timestamp) -> Option<Action> {
    let ready = condition::find(&pod["status"], "Ready").filter(|ready| ready["status"] == "True")?;
    if !node.is_unreachable() {
        let since = node.since.filter(|_| !node.is_ready() && !node.ready.is_empty())?;
        if read::time(&ready["lastTransitionTime"]).is_some_and(|at| at > since) {
            return None;
        }
    }
    let mut unready = condition::with_status(ready, "False", now);
    if node.verdict_since(Verdict::CutOff).is_some() {
        unready["reason"] = REASON_NODE_CUT_OFF.into();
        unready["message"] = "The pod was ready when its node was cut off from the servers.".into();
    } else if node.is_ready() {
        unready["reason"] = REASON_NODE_DEAD.into();
        unready["message"] = "The pod was ready when its node stopped answering.".into();
    }
    let mut changed = pod.clone();
    condition::put(&mut changed["status"], unready);
    Some(Action::status(Kind::Pod, changed).with_event(Event::warning("NodeNotReady", "Node is not ready")))
}

/// When the pod's toleration of its node's taints ends; `None` if it tolerates them forever. Tolerations count from the
/// taint or from the pod's arrival, whichever is later.
fn end(pod: &Value, taints: &[NoExecute]) -> Option<Timestamp> {
    let tolerations = placement::constraints(&pod["spec"])?.tolerations.unwrap_or_default();
    let arrival = arrival(pod);
    let ends = taints.iter().filter_map(|taint| {
        let seconds = match tolerations.iter().find(|toleration| tolerates(toleration, &taint.taint)) {
            Some(toleration) => Some(toleration.toleration_seconds?.max(0)),
            None => None,
        };
        Some(match (arrival.filter(|arrival| *arrival > taint.since), seconds) {
            (Some(arrival), _) => seconds_after(arrival, seconds.unwrap_or(0).max(MIN_STAY_SECONDS)),
            (None, Some(seconds)) => seconds_after(taint.since, seconds),
            (None, None) => Timestamp::MIN,
        })
    });
    ends.min()
}

/// When the pod was bound to its node, or created on it.
fn arrival(pod: &Value) -> Option<Timestamp> {
    let scheduled = condition::find(&pod["status"], "PodScheduled");
    let bound = scheduled.and_then(|condition| read::time(&condition["lastTransitionTime"]));
    bound.max(read::time(&pod["metadata"]["creationTimestamp"]))
}

fn evicted(pod: Value, object: &Arc<Object>, now: Timestamp) -> Vec<Action> {
    let message = "Taint manager: deleting due to NoExecute taint";
    let condition = Condition { ty: TARGET, status: "True", reason: "DeletionByTaintManager", message };
    let mut changed = pod;
    let status = metadata::object(&mut changed, "status");
    let known = condition::find(status, TARGET).is_some_and(|known| known["status"] == "True");
    let mut actions = Vec::new();
    if !known {
        condition::set_if_new_reason(status, &condition, now);
        actions.push(Action::status(Kind::Pod, changed));
    }
    let place = format!("{}/{}", object.key.namespace, object.key.name);
    let note = Event::new("TaintManagerEviction", format!("Marking for deletion Pod {place}"));
    actions.push(Action::delete(Kind::Pod, object).with_event(note));
    actions
}

/// Resets the condition `DisruptionTarget` of a pod that was not deleted within two minutes.
pub(crate) fn kept(pod: &Value, now: Timestamp) -> Option<Result<Action, Timestamp>> {
    let told = condition::find(&pod["status"], TARGET).filter(|told| told["status"] == "True")?;
    if text(&told["reason"]) == "TerminationByKubelet" {
        return None;
    }
    let end = read::time(&told["lastTransitionTime"])?.checked_add(SignedDuration::from_mins(2)).ok()?;
    if end > now {
        return Some(Err(end));
    }
    let mut changed = pod.clone();
    let condition = Condition { ty: TARGET, status: "False", reason: "", message: "" };
    condition::set_if_new_reason(&mut changed["status"], &condition, now);
    Some(Ok(Action::status(Kind::Pod, changed)))
}
