//! The status of a ReplicaSet or ReplicationController: numbers of pods, and the condition `ReplicaFailure`.

use jiff::Timestamp;
use litek8s_machinery::object::condition::{self, Condition};
use serde_json::{Value, json};

use super::replica::Replica;
use crate::action::{Action, Decision};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::pod::Pod;
use crate::read;

const FAILURE: &str = "ReplicaFailure";

/// Writes the status if it has changed.
pub(super) fn decide(
    facts: &Facts<'_>,
    kind: Kind,
    value: &Value,
    pods: &[Pod<'_>],
    replicas: &[Replica<'_>],
) -> Decision {
    let mut decision = Decision::nothing();
    let spec = &value["spec"];
    let seconds = spec["minReadySeconds"].as_i64().unwrap_or(0);
    let labels = read::texts(&spec["template"]["metadata"]["labels"]);
    let active: Vec<&Pod<'_>> = replicas.iter().map(Replica::representative).collect();
    let labelled = active
        .iter()
        .filter(|pod| labels.iter().all(|(key, value)| pod.object.meta.labels.get(key) == Some(value)));
    let times: Vec<Timestamp> = active.iter().filter_map(|pod| pod.available_from(seconds)).collect();
    let available = times.iter().filter(|from| **from <= facts.now).count();
    if let Some(next) = times.iter().filter(|from| **from > facts.now).min() {
        decision.requeue(*next);
    }
    let mut status = value["status"].clone();
    if !status.is_object() {
        status = json!({});
    }
    status["replicas"] = json!(active.len());
    status["fullyLabeledReplicas"] = json!(labelled.count());
    status["readyReplicas"] = json!(active.iter().filter(|pod| pod.is_ready()).count());
    status["availableReplicas"] = json!(available);
    status["observedGeneration"] = value["metadata"]["generation"].clone();
    if kind == Kind::ReplicaSet {
        let ending = pods.iter().filter(|pod| !pod.is_finished() && pod.object.meta.is_terminating());
        status["terminatingReplicas"] = json!(ending.count());
    }
    match facts.failed {
        Some(failed) => {
            let condition =
                Condition { ty: FAILURE, status: "True", reason: failed.reason, message: &failed.message };
            condition::set_if_new_reason(&mut status, &condition, facts.now);
        }
        None => condition::remove(&mut status, FAILURE),
    }
    if !read::same(&status, &value["status"]) {
        let mut changed = value.clone();
        changed["status"] = status;
        decision.actions.push(Action::status(kind, changed));
    }
    decision
}
