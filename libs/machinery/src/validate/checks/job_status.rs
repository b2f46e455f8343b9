//! Checks of the status of a Job, which may come from a controller outside the cluster's own (KEP-4368).

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::Value;

use super::Checks;
use super::job::{indexes, invalid};
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[("job-status", status)];

/// Pairs of conditions that exclude each other.
const EXCLUSIVE: [(&str, &str); 4] = [
    ("Complete", "Failed"),
    ("Complete", "FailureTarget"),
    ("SuccessCriteriaMet", "Failed"),
    ("SuccessCriteriaMet", "FailureTarget"),
];

/// Each final condition, with the one that announces it.
const FINAL: [(&str, &str); 2] = [("Complete", "SuccessCriteriaMet"), ("Failed", "FailureTarget")];

fn is_true(status: &Value, ty: &str) -> bool {
    status["conditions"].as_array().into_iter().flatten().any(|it| it["type"] == ty && it["status"] == "True")
}

fn status(status: Field) {
    let spec = &status.root()["spec"];
    let count = |name: &str| status.get(name).int().unwrap_or(0);
    status.keys().for_each(|name| status.get(name).min(0));
    if count("ready") > count("active").max(0) {
        status.get("ready").invalid("cannot set more ready pods than active");
    }
    let uncounted = status.get("uncountedTerminatedPods");
    let mut pods = BTreeSet::new();
    for list in ["succeeded", "failed"].map(|name| uncounted.get(name)) {
        for uid in list.items() {
            if uid.is_empty() {
                uid.invalid("must not be empty");
            } else if !pods.insert(uid.str()) {
                uid.duplicate();
            }
        }
    }
    if FINAL.iter().any(|(ty, _)| is_true(status.value(), ty)) {
        for name in ["active", "terminating"].into_iter().filter(|name| count(name) > 0) {
            status.get(name).invalid(format!("{name}>0 is invalid for finished job"));
        }
        if !pods.is_empty() {
            uncounted.invalid("must be empty for finished job");
        }
        // A Job can end without ever having been resumed.
        if !status.get("startTime").is_set() && spec["suspend"] != true {
            status.get("startTime").required("startTime is required for finished job");
        }
    }
    conditions(status);
    completion_time(status);
    finished_indexes(status, spec);
    let Some(old) = status.old() else { return };
    // An Indexed Job forgets the indexes that it loses when it shrinks.
    let is_elastic = spec["completionMode"] == "Indexed";
    for name in ["failed", "succeeded"].into_iter().filter(|name| *name == "failed" || !is_elastic) {
        if old[name].as_i64().is_some_and(|old| count(name) < old) {
            status.get(name).invalid_as(count(name), format!("cannot decrease the {name} counter"));
        }
    }
    if !old["startTime"].is_null() && !status.get("startTime").is_set() && spec["suspend"] != true {
        status.get("startTime").required("startTime cannot be removed for unsuspended job");
    }
}

fn conditions(status: Field) {
    let (list, is) = (status.get("conditions"), |ty: &str| is_true(status.value(), ty));
    for (one, other) in EXCLUSIVE.into_iter().filter(|(one, other)| is(one) && is(other)) {
        invalid(list, &format!("cannot set {one}=True and {other}=true conditions"));
    }
    for (last, first) in FINAL {
        if is(last) && !is(first) {
            invalid(list, &format!("cannot set {last}=True condition without the {first}=true condition"));
        }
        for ty in
            [last, first].into_iter().filter(|ty| status.old().is_some_and(|old| is_true(old, ty)) && !is(ty))
        {
            invalid(list, &format!("cannot disable the terminal {ty}=True condition"));
        }
    }
}

fn completion_time(status: Field) {
    let end = status.get("completionTime");
    let time = |field: Field| field.str().parse::<Timestamp>().ok();
    match (is_true(status.value(), "Complete"), end.is_set()) {
        (true, false) => end.required("completionTime is required for Complete jobs"),
        (false, true) => end.invalid("cannot set completionTime when there is no Complete=True condition"),
        (true, true) if time(end) < time(status.get("startTime")) => {
            end.invalid("must be equal to or after `startTime`")
        }
        _ => {}
    }
    if end.changed_once_set() {
        end.immutable();
    }
}

fn finished_indexes(status: Field, spec: &Value) {
    let (completed, failed) = (status.get("completedIndexes"), status.get("failedIndexes"));
    // When a Job shrinks, its status has indexes beyond its completions until the controller writes it again.
    if !completed.changed() && !failed.changed() {
        return;
    }
    if !completed.is_empty() && spec["completionMode"] != "Indexed" {
        completed.invalid("cannot set non-empty completedIndexes when non-indexed completion mode");
    }
    if failed.is_set() && spec["backoffLimitPerIndex"].is_null() {
        failed.invalid("cannot set non-null failedIndexes when backoffLimitPerIndex is null");
    }
    let Some(completions) = spec["completions"].as_i64() else { return };
    let succeeded = indexes(completed, "completedIndexes", completions);
    let overlap = indexes(failed, "failedIndexes", completions).into_iter().find_map(|failed| {
        let next = succeeded.get(succeeded.partition_point(|range| range.end() < failed.start()))?;
        (next.start() <= failed.end()).then(|| *next.start().max(failed.start()))
    });
    // The built-in controller lists an index in both if a pod that it counted as failed succeeds while it is deleted.
    let is_foreign = spec["managedBy"].as_str().is_some_and(|name| name != "kubernetes.io/job-controller");
    if let Some(index) = overlap.filter(|_| is_foreign) {
        failed.invalid(format!("failedIndexes and completedIndexes overlap at index: {index}"));
    }
}
