//! Creates and deletes a Job's pods: up to `parallelism` at a time and, in an indexed Job, one per index.

use std::collections::BTreeSet;

use jiff::Timestamp;
use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

use super::count::Count;
use super::indexes::Indexes;
use super::{Job, backoff, counted, policy};
use crate::action::{Action, Event};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::pod::Pod;
use crate::{read, template};

/// The annotation and label that hold a pod's completion index.
pub(super) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
const IGNORED: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
/// The environment variable that holds the completion index.
const VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// How many pods are created or deleted at most in one round.
const BURST: usize = 500;
/// The longest `generateName` prefix that is used in full.
const PREFIX: usize = 58;

/// How often the pod's index failed before this pod, and how many more failures were ignored by the policy.
pub(super) fn failures(pod: &Pod<'_>) -> (i64, i64) {
    let number = |name: &str| {
        let number = pod.job_annotation(name).and_then(|text| text.parse::<i32>().ok());
        i64::from(number.filter(|number| *number >= 0).unwrap_or(0))
    };
    (number(FAILURES), number(IGNORED))
}

fn delete(pod: &Pod<'_>) -> Action {
    Action::delete(Kind::Pod, pod.object).with_event(Event::new("SuccessfulDelete", "Deleted pod: {}"))
}

/// Deletes the active pods of a decided Job. They are counted once they have ended.
pub(super) fn stop(count: &Count<'_, '_>) -> Vec<Action> {
    count.active.iter().map(|pod| delete(pod)).collect()
}

/// Deletes surplus pods without counting them.
fn drop_all<'p, 'a: 'p>(pods: impl IntoIterator<Item = &'p Pod<'a>>) -> Vec<Action> {
    pods.into_iter().flat_map(|pod| counted(pod.object).into_iter().chain([delete(pod)])).collect()
}

/// Creates missing pods or deletes surplus ones. If a pod has to wait for its backoff, the end of it is stored in
/// `again`.
pub(super) fn manage(
    facts: &Facts<'_>,
    job: &Job<'_>,
    count: &Count<'_, '_>,
    again: &mut Option<Timestamp>,
) -> Vec<Action> {
    if job.is_suspended() {
        return drop_all(count.active.iter().copied());
    }
    let active = count.active.len();
    let wanted = match job.completions() {
        Some(completions) => read::size((completions - count.succeeded).min(job.parallelism())),
        // In a Job without `completions`, the running pods may finish after the first success, but no new ones are
        // created.
        None if count.succeeded > 0 => active,
        None => read::size(job.parallelism()),
    };
    let surplus = surplus(job, count, active.saturating_sub(wanted));
    if !surplus.is_empty() {
        return drop_all(surplus.into_iter().take(BURST));
    }
    let ending = if job.waits_for_the_end() { count.terminating } else { 0 };
    let missing = wanted.saturating_sub(ending + active).min(BURST);
    if missing == 0 {
        return Vec::new();
    }
    let mut later = |at: Timestamp| *again = Some(again.map_or(at, |known| known.min(at)));
    if job.limit_per_index().is_none()
        && let Some(at) = backoff::of_job(job, facts.index.jobs()).filter(|at| *at > facts.now)
    {
        later(at);
        return Vec::new();
    }
    if !job.is_indexed() {
        let prefix = template::prefix(job.object);
        return (0..missing).map(|_| create(job, prefix.clone(), |_| {})).collect();
    }
    let mut actions = Vec::new();
    for index in pending(job, count, missing) {
        let failed = count.last_failed.get(&index).copied();
        match failed.and_then(backoff::of_index).filter(|at| *at > facts.now) {
            Some(at) => later(at),
            None => actions.push(indexed(job, index, failed)),
        }
    }
    actions
}

/// The lowest indexes that are not finished and have no pod.
fn pending(job: &Job<'_>, count: &Count<'_, '_>, most: usize) -> Vec<i64> {
    let Some(completions) = job.completions() else { return Vec::new() };
    let ending = job.pods.iter().filter(|pod| pod.object.meta.is_terminating() && !pod.is_finished());
    let ending = ending.filter(|_| job.waits_for_the_end());
    let with_pod: Indexes =
        count.active.iter().copied().chain(ending).filter_map(|pod| job.index(pod)).collect();
    let mut taken = count.succeeded_indexes.union(&with_pod);
    if let Some(failed) = &count.failed_indexes {
        taken = taken.union(failed);
    }
    taken.missing(most, completions)
}

/// At least `least` surplus pods: those without a valid index, all but one of each index, and then the least useful
/// ones.
fn surplus<'p, 'a>(job: &Job<'_>, count: &Count<'p, 'a>, least: usize) -> Vec<&'p Pod<'a>> {
    let mut active = count.active.clone();
    active.sort_by_cached_key(|pod| usefulness(pod));
    let mut surplus = Vec::new();
    if job.is_indexed() {
        let mut seen = BTreeSet::new();
        let mut left = Vec::new();
        // The most useful pod of each index stays.
        for pod in active.into_iter().rev() {
            match job.index(pod) {
                Some(index) if seen.insert(index) => left.push(pod),
                Some(_) | None => surplus.push(pod),
            }
        }
        left.reverse();
        active = left;
    }
    let more = least.saturating_sub(surplus.len());
    surplus.extend(active.into_iter().take(more));
    surplus
}

/// The sort key for surplus pods: the least useful pod comes first.
fn usefulness(pod: &Pod<'_>) -> (bool, u8, bool, i64, Option<std::cmp::Reverse<Timestamp>>) {
    let phase = pod.phase.rank();
    let placed = !pod.node_name.is_empty();
    (placed, phase, pod.is_ready(), -pod.restarts, pod.created().map(std::cmp::Reverse))
}

fn create(job: &Job<'_>, prefix: String, change: impl FnOnce(&mut Value)) -> Action {
    let mut pod = template::pod(&job.spec()["template"], Kind::Job, job.object);
    pod["metadata"]["generateName"] = json!(prefix);
    super::track(&mut pod);
    change(&mut pod);
    Action::create(Kind::Pod, pod).with_event(Event::new("SuccessfulCreate", "Created pod: {}"))
}

/// The pod for an index. It takes over the failure count of the `failed` one that it replaces.
fn indexed(job: &Job<'_>, index: i64, failed: Option<&Pod<'_>>) -> Action {
    let suffix = format!("-{index}-");
    let name: String = job.object.key.name.chars().take(PREFIX - suffix.len()).collect();
    create(job, format!("{name}{suffix}"), |pod| {
        let meta = &mut pod["metadata"];
        metadata::object(meta, "labels")[INDEX] = json!(index.to_string());
        let annotations = metadata::object(meta, "annotations");
        annotations[INDEX] = json!(index.to_string());
        if job.limit_per_index().is_some() {
            let (mut counted, mut ignored) = failed.map_or((0, 0), failures);
            if let Some(failed) = failed {
                let counts = policy::judge(job, failed).counts;
                counted += i64::from(counts);
                ignored += i64::from(!counts);
            }
            annotations[FAILURES] = json!(counted.to_string());
            if ignored > 0 {
                annotations[IGNORED] = json!(ignored.to_string());
            }
        }
        let spec = metadata::object(pod, "spec");
        spec["hostname"] = json!(format!("{}-{index}", job.object.key.name));
        for list in ["initContainers", "containers"] {
            for container in spec[list].as_array_mut().into_iter().flatten() {
                tell_index(container);
            }
        }
    })
}

fn tell_index(container: &mut Value) {
    let mut variables = read::list(&container["env"]).to_vec();
    if variables.iter().any(|variable| variable["name"] == VARIABLE) {
        return;
    }
    let path = format!("metadata.labels['{INDEX}']");
    let source = json!({"fieldRef": {"apiVersion": "v1", "fieldPath": path}});
    variables.push(json!({"name": VARIABLE, "valueFrom": source}));
    container["env"] = Value::Array(variables);
}
