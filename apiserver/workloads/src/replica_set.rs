//! The controllers of ReplicaSets and ReplicationControllers: keep the wanted number of pods of one template, as
//! kube-controller-manager does.

mod rank;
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

/// How many pods are created or deleted at most in one round.
const BURST: usize = 500;

/// The writes that a ReplicaSet or ReplicationController needs.
pub(crate) fn decide(facts: &Facts<'_>, kind: Kind, object: &Arc<Object>) -> Decision {
    let Some(value) = read::value(object) else { return Decision::nothing() };
    let selector = selector(kind, &value["spec"]["selector"]);
    let claimed = claim(facts, (kind, object), Kind::Pod, &selector);
    let pods: Vec<Pod<'_>> = claimed.owned.into_iter().map(|pod| facts.index.pod(pod)).collect();
    if facts.failed.is_none() {
        let mut actions = claimed.actions;
        // If the selector did not match the pods of its own template, the controller would create pods forever.
        let knows_its_own = selector.matches(&read::texts(&value["spec"]["template"]["metadata"]["labels"]));
        if actions.is_empty() && knows_its_own && !object.meta.is_terminating() {
            actions = scale(facts, kind, object, &value, &pods);
        }
        if !actions.is_empty() {
            return actions.into();
        }
    }
    status::decide(facts, kind, &value, &pods)
}

/// The wanted number of pods.
fn wanted(value: &Value) -> i64 {
    value["spec"]["replicas"].as_i64().unwrap_or(1)
}

/// Creates missing pods or deletes surplus ones.
fn scale(
    facts: &Facts<'_>,
    kind: Kind,
    object: &Arc<Object>,
    value: &Value,
    pods: &[Pod<'_>],
) -> Vec<Action> {
    let active: Vec<&Pod<'_>> = pods.iter().filter(|pod| pod.is_active()).collect();
    let wanted = read::size(wanted(value));
    if active.len() < wanted {
        let mut pod = template::pod(&value["spec"]["template"], kind, object);
        pod["metadata"]["generateName"] = Value::from(template::prefix(object));
        let made =
            Action::create(Kind::Pod, pod).with_event(Event::new("SuccessfulCreate", "Created pod: {}"));
        return vec![made; (wanted - active.len()).min(BURST)];
    }
    let surplus = (active.len() - wanted).min(BURST);
    rank::first_to_go(facts, object, active, surplus)
        .into_iter()
        .map(|pod| {
            let note = Event::new("SuccessfulDelete", "Deleted pod: {}");
            Action::delete(Kind::Pod, pod.object).with_event(note)
        })
        .collect()
}

#[cfg(test)]
mod tests;
