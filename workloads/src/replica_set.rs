//! The controllers of ReplicaSets and ReplicationControllers: keep the wanted number of pods of one template, as
//! kube-controller-manager does. Unlike there, a pod on a node that is dead or cut off gets a stand-in.

mod rank;
mod rejected;
mod replacement;
mod replica;
mod stand_in;
mod status;

use std::sync::Arc;

use litek8s_store::Object;
use serde_json::Value;

use crate::action::{Action, Decision, Event};
use crate::claim::claim;
use crate::facts::Facts;
use crate::index::selector;
use crate::kind::Kind;
use crate::pod::Pod;
use crate::{read, template};
pub(crate) use replacement::{recreates, stand_in_time};
use replica::Replica;

/// How many pods are created or deleted at most in one round.
const BURST: usize = 500;

/// The writes that a ReplicaSet or ReplicationController needs.
pub(crate) fn decide(facts: &Facts<'_>, kind: Kind, object: &Arc<Object>) -> Decision {
    let Some(value) = read::value(object) else { return Decision::nothing() };
    let selector = selector(kind, &value["spec"]["selector"]);
    let claimed = claim(facts, (kind, object), Kind::Pod, &selector);
    let pods: Vec<Pod<'_>> = claimed.owned.into_iter().map(|pod| facts.index.pod(pod)).collect();
    let replicas = replica::group(&pods);
    let mut decision = Decision::nothing();
    if facts.failed.is_none() {
        decision.actions = claimed.actions;
        // If the selector did not match the pods of its own template, the controller would create pods forever.
        let knows_its_own = selector.matches(&read::texts(&value["spec"]["template"]["metadata"]["labels"]));
        if decision.actions.is_empty() && knows_its_own && !object.meta.is_terminating() {
            let is_single_instance = replacement::is_single_instance(facts, object);
            let mut new_pod = template::pod(&value["spec"]["template"], kind, object);
            new_pod["metadata"]["generateName"] = Value::from(template::prefix(object));
            if is_single_instance {
                replacement::mark(&mut new_pod);
            }
            decision = scale(facts, object, new_pod, &pods, &replicas, read::size(wanted(&value)));
            if is_single_instance && decision.actions.is_empty() {
                decision.actions = replacement::mark_existing(&pods);
            }
        }
        if !decision.actions.is_empty() {
            return decision;
        }
    }
    let mut status = status::decide(facts, kind, &value, &pods, &replicas);
    if let Some(at) = decision.requeue_at {
        status.requeue(at);
    }
    status
}

/// The wanted number of pods.
fn wanted(value: &Value) -> i64 {
    value["spec"]["replicas"].as_i64().unwrap_or(1)
}

/// Creates missing pods or deletes surplus ones. Deletions come first, because they may free a quota.
fn scale(
    facts: &Facts<'_>,
    set: &Object,
    new_pod: Value,
    pods: &[Pod<'_>],
    replicas: &[Replica<'_>],
    wanted: usize,
) -> Decision {
    if replicas.len() > wanted {
        let surplus = rank::first_to_go(facts, set, replicas, (replicas.len() - wanted).min(BURST));
        let delete = |pod: &Pod<'_>| {
            Action::delete(Kind::Pod, pod.object)
                .with_event(Event::new("SuccessfulDelete", "Deleted pod: {}"))
        };
        return surplus.into_iter().flat_map(Replica::pods).map(delete).collect::<Vec<_>>().into();
    }
    let mut decision = Decision::nothing();
    let missing =
        (wanted - replicas.len()).saturating_sub(rejected::back_off(pods, facts.now, &mut decision));
    replicas.iter().for_each(|replica| stand_in::remove(facts, replica, &new_pod, &mut decision));
    replicas.iter().for_each(|replica| stand_in::add(facts, replica, &new_pod, &mut decision));
    let create =
        Action::create(Kind::Pod, new_pod).with_event(Event::new("SuccessfulCreate", "Created pod: {}"));
    decision.actions.extend(std::iter::repeat_n(create, missing.min(BURST)));
    if decision.actions.is_empty() {
        decision.actions.extend(replicas.iter().filter_map(stand_in::promote));
    }
    decision
}

#[cfg(test)]
mod tests;
