//! Checks of the kinds that keep pods running: ReplicationController, ReplicaSet, Deployment, StatefulSet, DaemonSet.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Checks;
use crate::resource::NameRule;
use crate::selector::LabelSelector;
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[
    ("replication-controller", replication_controller),
    ("replica-set", |spec| long_running(spec, "deployment", "ReplicaSet")),
    ("deployment", deployment),
    ("stateful-set", stateful_set),
    ("daemon-set", daemon_set),
    ("replica-counts", replica_counts),
];

/// The selector, if it is valid, selects the pods of the template.
pub(super) fn selects_template(spec: Field) {
    let labels = spec.get("template.metadata.labels");
    let selector = LabelSelector::from_json(spec.get("selector").value());
    if selector.is_ok_and(|selector| !selector.matches_with(|key| labels.value()[key].as_str())) {
        labels.invalid("`selector` does not match template `labels`");
    }
}

/// `noun` and `kind` are what kube-apiserver calls the object in two of its messages.
fn long_running(spec: Field, noun: &str, kind: &str) {
    let selector = spec.get("selector");
    selector.label_selector();
    if selector.require() && selector.entries().all(|(_, part)| part.is_empty()) {
        selector.invalid(format!("empty selector is invalid for {noun}"));
    } else if selector.is_set() {
        selects_template(spec);
    }
    never_ends(spec.get("template.spec"), kind);
}

fn never_ends(pod: Field, kind: &str) {
    pod.get("restartPolicy").among(&["Always"]);
    if pod.get("activeDeadlineSeconds").is_set() {
        pod.get("activeDeadlineSeconds")
            .forbidden(format!("activeDeadlineSeconds in {kind} is not Supported"));
    }
}

fn replication_controller(spec: Field) {
    let (selector, labels) = (spec.get("selector"), spec.get("template.metadata.labels"));
    if selector.is_empty() {
        selector.required("");
    }
    if spec.get("template").require() {
        if selector.entries().any(|(key, value)| labels.key(key).value() != value.value()) {
            labels.invalid("`selector` does not match template `labels`");
        }
        never_ends(spec.get("template.spec"), "ReplicationController");
    }
}

/// Whether a number or a percentage is zero. What is neither counts as zero too.
fn is_zero(bound: Field) -> bool {
    bound.int().unwrap_or(0) == 0 && bound.percent().unwrap_or(0) == 0
}

fn deployment(spec: Field) {
    long_running(spec, "deployment", "ReplicaSet");
    let strategy = spec.get("strategy");
    let bounds = strategy.get("rollingUpdate");
    let unavailable = bounds.get("maxUnavailable");
    match strategy.get("type").str() {
        "Recreate" => bounds.forbid("may not be specified when strategy `type` is 'Recreate'"),
        "" | "RollingUpdate" => {
            bounds.get("maxSurge").int_or_percent();
            unavailable.int_or_percent();
            unavailable.max_100_percent();
            if bounds.is_set() && is_zero(unavailable) && is_zero(bounds.get("maxSurge")) {
                unavailable.invalid("may not be 0 when `maxSurge` is 0");
            }
        }
        _ => strategy.not_supported(&["Recreate", "RollingUpdate"]),
    }
    let deadline = spec.get("progressDeadlineSeconds");
    if deadline.int().is_some_and(|deadline| deadline <= spec.get("minReadySeconds").int().unwrap_or(0)) {
        deadline.invalid("must be greater than minReadySeconds");
    }
}

/// A StatefulSet without the volumes that its claim templates replace, if it has any. No pod gets them, so they need
/// not be valid.
pub(in crate::validate) fn without_replaced_volumes(set: &Value) -> Option<Value> {
    let claims = set["spec"]["volumeClaimTemplates"].as_array()?;
    let claims: BTreeSet<&str> =
        claims.iter().filter_map(|claim| claim["metadata"]["name"].as_str()).collect();
    let is_replaced = |volume: &Value| volume["name"].as_str().is_some_and(|name| claims.contains(name));
    if !set["spec"]["template"]["spec"]["volumes"].as_array()?.iter().any(is_replaced) {
        return None;
    }
    let mut set = set.clone();
    set.pointer_mut("/spec/template/spec/volumes")?.as_array_mut()?.retain(|volume| !is_replaced(volume));
    Some(set)
}

fn stateful_set(spec: Field) {
    long_running(spec, "statefulset", "StatefulSet");
    let policy = spec.get("podManagementPolicy");
    if !matches!(policy.str(), "" | "OrderedReady" | "Parallel") {
        policy.invalid("must be 'OrderedReady' or 'Parallel'");
    }
    let strategy = spec.get("updateStrategy");
    let bounds = strategy.get("rollingUpdate");
    let unavailable = bounds.get("maxUnavailable");
    match strategy.get("type").str() {
        "OnDelete" | "Recreate" if bounds.is_set() => {
            bounds.invalid("only allowed for updateStrategy 'RollingUpdate'")
        }
        "OnDelete" | "Recreate" => {}
        "" | "RollingUpdate" => {
            bounds.get("partition").min(0);
            unavailable.int_or_percent();
            unavailable.max_100_percent();
            if unavailable.is_set() && is_zero(unavailable) {
                unavailable.invalid("cannot be 0");
            }
        }
        _ => strategy.invalid("must be 'RollingUpdate' or 'OnDelete'"),
    }
    // Each claim template becomes a volume of the pods.
    let volumes = spec.get("template.spec.volumes");
    for (at, claim) in spec.get("volumeClaimTemplates").list().iter().enumerate() {
        let volume = volumes.index(at);
        let name = volume.get("name").with(&claim["metadata"]["name"]);
        if name.require() {
            name.name(NameRule::Label);
        }
    }
    let fixed = ["podManagementPolicy", "selector", "serviceName", "volumeClaimTemplates"];
    if fixed.iter().any(|field| spec.changes("apps/v1.StatefulSetSpec", field)) {
        spec.forbidden(
            "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', \
             'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden",
        );
    }
}

fn daemon_set(spec: Field) {
    long_running(spec, "daemonset", "DaemonSet");
    let strategy = spec.get("updateStrategy");
    let bounds = strategy.get("rollingUpdate");
    let (surge, unavailable) = (bounds.get("maxSurge"), bounds.get("maxUnavailable"));
    match strategy.get("type").str() {
        "" | "OnDelete" => return,
        "RollingUpdate" => {}
        _ => return strategy.not_supported(&["RollingUpdate", "OnDelete"]),
    }
    for bound in [unavailable, surge] {
        bound.int_or_percent();
        bound.max_100_percent();
    }
    match (is_zero(surge), is_zero(unavailable)) {
        (true, true) => unavailable.required("cannot be 0 when maxSurge is 0"),
        (false, false) => surge.invalid("may not be set when maxUnavailable is non-zero"),
        _ => {}
    }
}

/// The numbers of a status are not negative, and a part of the pods is not more than all.
fn replica_counts(status: Field) {
    status.keys().for_each(|name| status.get(name).min(0));
    let count = |name: &str| status.get(name).int().unwrap_or(0);
    for part in
        ["fullyLabeledReplicas", "currentReplicas", "updatedReplicas", "readyReplicas", "availableReplicas"]
    {
        if count(part) > count("replicas").max(0) {
            status.get(part).invalid("cannot be greater than status.replicas");
        }
    }
    if count("availableReplicas") > count("readyReplicas").max(0) {
        let ready =
            if status.root()["kind"] == "StatefulSet" { "status.readyReplicas" } else { "readyReplicas" };
        status.get("availableReplicas").invalid(format!("cannot be greater than {ready}"));
    }
    let collisions = status.get("collisionCount");
    if collisions.old().and_then(Value::as_i64).is_some_and(|old| count("collisionCount") < old) {
        collisions.invalid_as(count("collisionCount"), "cannot be decremented");
    }
}
