//! The annotations that a Deployment writes on its ReplicaSets: the revision, and the numbers of wanted and allowed
//! pods.

use litek8s_store::Object;
use serde_json::{Map, Value, json};

use super::Deployment;
use crate::read::{text, value};

/// The revision of the rollout that a ReplicaSet belongs to.
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
/// The earlier revisions of a ReplicaSet that was reactivated by a rollback.
const HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// `spec.replicas` of the Deployment when the ReplicaSet was last scaled.
pub(super) const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
/// The number of pods that the Deployment allowed at that time, including `maxSurge`.
pub(super) const MAXIMUM: &str = "deployment.kubernetes.io/max-replicas";

/// Annotations that concern a single object and are not copied to ReplicaSets.
const OWN: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    HISTORY,
    DESIRED,
    MAXIMUM,
    "deprecated.deployment.rollback.to",
];
/// The longest revision history, in characters.
const HISTORY_MAX: usize = 2000;

/// The value of an annotation; empty when it is missing.
pub(super) fn get<'a>(object: &'a Value, name: &str) -> &'a str {
    text(&object["metadata"]["annotations"][name])
}

/// The value of an annotation as a number.
pub(super) fn number(object: &Value, name: &str) -> Option<i64> {
    get(object, name).parse().ok()
}

/// The revision of an object; 0 when it has none.
pub(super) fn revision(object: &Value) -> i64 {
    number(object, REVISION).unwrap_or(0)
}

fn put(object: &mut Value, name: &str, value: &str) -> bool {
    if get(object, name) == value {
        return false;
    }
    let metadata = litek8s_machinery::object::metadata::object(object, "metadata");
    litek8s_machinery::object::metadata::object(metadata, "annotations")[name] = json!(value);
    true
}

/// Sets the annotations with the wanted and allowed number of pods. Returns whether they changed.
pub(super) fn set_replicas(set: &mut Value, deployment: &Deployment<'_>) -> bool {
    let wanted = deployment.replicas();
    let desired = put(set, DESIRED, &wanted.to_string());
    let maximum = put(set, MAXIMUM, &(wanted + deployment.max_surge()).to_string());
    desired || maximum
}

/// Copies the Deployment's annotations to the ReplicaSet and gives it this revision. Returns whether anything changed.
pub(super) fn hand_on(set: &mut Value, deployment: &Value, revision: i64) -> bool {
    let given: Map<String, Value> =
        deployment["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    let mut changed = false;
    for (name, value) in given.iter().filter(|(name, _)| !OWN.contains(&name.as_str())) {
        changed |= put(set, name, text(value));
    }
    let before = number(set, REVISION);
    if before.unwrap_or(0) >= revision {
        return changed;
    }
    put(set, REVISION, &revision.to_string());
    if let Some(before) = before {
        let mut history: Vec<String> =
            get(set, HISTORY).split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect();
        history.push(before.to_string());
        while history.join(",").len() > HISTORY_MAX {
            history.remove(0);
        }
        put(set, HISTORY, &history.join(","));
    }
    true
}

/// Copies the revision of the newest ReplicaSet to the Deployment. Returns whether it changed.
pub(super) fn tell_revision(deployment: &mut Value, set: &Object) -> bool {
    let revision = value(set).map(|set| get(&set, REVISION).to_owned()).unwrap_or_default();
    !revision.is_empty() && put(deployment, REVISION, &revision)
}
