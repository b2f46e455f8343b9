//! The node lifecycle controller, as in kube-controller-manager: marks a node without heartbeats as `Unknown` and
//! taints nodes according to their conditions. `NoExecute` taints lead to the eviction of pods. Unlike there, the
//! reports of its peers keep new pods off a node sooner, and a node that is cut off gets no `NoExecute` taint.

mod reachability;

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use litek8s_liveness::{RETURN_GRACE, Verdict};
use litek8s_machinery::object::condition;
use litek8s_machinery::object::metadata;
use litek8s_machinery::time::after;
use litek8s_store::Object;
use serde_json::{Value, json};

use crate::action::{Action, Decision, Event};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::nodes::{Health, NOT_READY, UNREACHABLE};
use crate::read::{self, list, text};

/// How long a new node may take to report its readiness, before that counts as unknown.
const STARTUP_GRACE: SignedDuration = SignedDuration::from_secs(60);
/// The conditions that every node is expected to report.
const CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
/// Conditions that keep new pods off a node, each with its status and the taint for it.
const KEEPING_AWAY: [(&str, &str, &str); 7] = [
    ("Ready", "False", NOT_READY),
    ("Ready", "Unknown", UNREACHABLE),
    ("MemoryPressure", "True", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "True", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "True", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "True", "node.kubernetes.io/network-unavailable"),
    ("litek8s.dev/KernelFeatureMissing", "True", "litek8s.dev/kernel-feature-missing"),
];
/// The taint of a cordoned node.
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// Deprecated labels, which are kept equal to their present counterparts.
const LABELS: [(&str, &str); 2] =
    [("kubernetes.io/os", "beta.kubernetes.io/os"), ("kubernetes.io/arch", "beta.kubernetes.io/arch")];

/// The writes that a Node needs.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    let Some(value) = read::value(object) else { return Decision::nothing() };
    let name = &*object.key.name;
    let mut decision = reachability::decide(facts, name, &value);
    if !decision.actions.is_empty() {
        return decision;
    }
    let ready = condition::find(&value["status"], "Ready").map(|ready| text(&ready["status"]));
    let grace = if ready.is_some() { facts.node_grace } else { STARTUP_GRACE };
    let end = facts.index.nodes().heard(name).unwrap_or(facts.now) + grace;
    let is_fenced =
        facts.index.nodes().get(name).is_some_and(|node| node.out_of_service && node.is_unreachable());
    if ready != Some("Unknown") && (facts.now >= end || is_fenced) {
        let note = Event::new("NodeNotReady", "Node {} status is now: NodeNotReady");
        return vec![Action::status(Kind::Node, silenced(value, facts.now)).with_event(note)].into();
    }
    if facts.now < end {
        decision.requeue(end);
    }
    let taints = taints(facts, &value, name, ready, &mut decision);
    let labels = labels(object);
    let is_new = |taint: &Value| !list(&value["spec"]["taints"]).contains(taint);
    if taints.len() == list(&value["spec"]["taints"]).len() && !taints.iter().any(is_new) && labels.is_empty()
    {
        return decision;
    }
    let mut changed = value;
    for (label, text) in labels {
        metadata::object(metadata::object(&mut changed, "metadata"), "labels")[label] = json!(text);
    }
    if let Some(spec) = metadata::object(&mut changed, "spec").as_object_mut() {
        spec.insert("taints".to_owned(), Value::Array(taints));
    }
    decision.actions.push(Action::update(Kind::Node, changed));
    decision
}

/// The Node with all of its conditions set to `Unknown`.
fn silenced(mut value: Value, now: Timestamp) -> Value {
    let created = value["metadata"]["creationTimestamp"].clone();
    let never = condition::find(&value["status"], "Ready").is_none();
    let status = metadata::object(&mut value, "status");
    for ty in CONDITIONS {
        let made = match condition::find(status, ty) {
            Some(known) if known["status"] == "Unknown" => continue,
            Some(known) => {
                let mut known = condition::with_status(known, "Unknown", now);
                known["reason"] = json!("NodeStatusUnknown");
                known["message"] = json!("Kubelet stopped posting node status.");
                known
            }
            None if never => json!({
                "type": ty, "status": "Unknown", "reason": "NodeStatusNeverUpdated",
                "message": "Kubelet never posted node status.", "lastHeartbeatTime": created,
                "lastTransitionTime": metadata::time(now),
            }),
            // The node has reported before, but never this condition: not every agent reports pressure.
            None => continue,
        };
        condition::put(status, made);
    }
    value
}

/// The taints that the node should have: those set by others, and those that follow from its conditions.
fn taints(
    facts: &Facts<'_>,
    value: &Value,
    name: &str,
    ready: Option<&str>,
    decision: &mut Decision,
) -> Vec<Value> {
    let held = list(&value["spec"]["taints"]);
    let mut keeping: Vec<&str> = KEEPING_AWAY
        .iter()
        .filter(|(ty, status, _)| {
            condition::find(&value["status"], ty).is_some_and(|c| c["status"] == *status)
        })
        .map(|(_, _, key)| *key)
        .collect();
    if value["spec"]["unschedulable"] == true {
        keeping.push(UNSCHEDULABLE);
    }
    if facts.index.nodes().get(name).is_some_and(Health::is_unreachable) {
        keeping.push(UNREACHABLE);
    }
    let driving = driving(facts, held, name, ready, decision);
    let ours = |key: &str| key == UNSCHEDULABLE || KEEPING_AWAY.iter().any(|(_, _, known)| *known == key);
    let stays = |taint: &&Value| {
        let key = text(&taint["key"]);
        match text(&taint["effect"]) {
            "NoSchedule" if ours(key) => keeping.contains(&key),
            "NoExecute" if key == NOT_READY || key == UNREACHABLE => driving == Some(key),
            _ => true,
        }
    };
    let mut taints: Vec<Value> = held.iter().filter(stays).cloned().collect();
    let now = metadata::time(facts.now);
    let wanted = keeping.into_iter().map(|key| (key, "NoSchedule"));
    for (key, effect) in wanted.chain(driving.map(|key| (key, "NoExecute"))) {
        if !taints.iter().any(|taint| taint["key"] == key && taint["effect"] == effect) {
            taints.push(json!({"key": key, "effect": effect, "timeAdded": now}));
        }
    }
    taints
}

/// The `NoExecute` taint for a node that is not ready, as soon as the rate limit of its zone allows it.
fn driving(
    facts: &Facts<'_>,
    held: &[Value],
    name: &str,
    ready: Option<&str>,
    decision: &mut Decision,
) -> Option<&'static str> {
    let key = match ready {
        Some("False") => NOT_READY,
        Some("Unknown") => UNREACHABLE,
        _ => return None,
    };
    let nodes = facts.index.nodes();
    let node = nodes.get(name)?;
    if nodes.all_failed() || node.keeps_pods() {
        return None;
    }
    let marked = held.iter().any(|taint| {
        taint["effect"] == "NoExecute" && (taint["key"] == NOT_READY || taint["key"] == UNREACHABLE)
    });
    if marked {
        return Some(key);
    }
    // A node that has just returned renews its Lease before it reports that it is ready.
    let earliest =
        node.verdict_since(Verdict::Reachable).map_or(facts.now, |since| after(since, RETURN_GRACE));
    let turn = nodes.turn(name, facts.now)?.max(earliest);
    if turn > facts.now {
        decision.requeue(turn);
        return None;
    }
    Some(key)
}

/// The labels that are missing or outdated.
fn labels(object: &Object) -> Vec<(&'static str, String)> {
    let labels = &object.meta.labels;
    let follows = |(now, old): &(&'static str, &'static str)| {
        let value = labels.get(*now)?;
        (labels.get(*old) != Some(value)).then(|| (*old, value.clone()))
    };
    LABELS.iter().filter_map(follows).collect()
}

#[cfg(test)]
mod failure_tests;
#[cfg(test)]
mod tests;
