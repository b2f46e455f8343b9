//! What leaves every pod ready and yet blocks an eviction or an update, or ends a program now and then. Each may be
//! meant or over, so only a chain shows it. Pure.

use crate::inspect::objects::{container_statuses, title};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::Pod;

use crate::conditions::GRACE;
use crate::evidence::{Kinds, Object};
use crate::report::doubt::{
    AT_MAX_REPLICAS, NO_EVICTION_ALLOWED, POLICY_SELECTS_NO_POD, RESTARTED, UPDATE_HELD,
};
use crate::runtime::pods::{finding, read_log};
use crate::{Area, Finding, Report, Severity, Snapshot};

/// How long after its last end a container's restarts count.
const RECENT: SignedDuration = SignedDuration::from_mins(30);

/// Runs after all checks whose findings are more certain.
pub(crate) fn check(cluster: &Snapshot, kinds: &Kinds, report: &mut Report) {
    let settled = kinds.objects.iter();
    let settled =
        settled.filter(|one| one.written.is_some_and(|time| cluster.now.duration_since(time) > GRACE));
    let mut found = Vec::from_iter(settled.filter_map(|one| budget(one).or_else(|| autoscaler(one))));
    found.extend(cluster.stateful_sets.iter().filter_map(held_stateful_set));
    found.extend(cluster.daemon_sets.iter().filter_map(held_daemon_set));
    found.extend(cluster.active_pods().filter_map(|pod| restarted(pod, cluster.now)));
    let failing = report.failing();
    report.chain_only.extend(found.into_iter().filter(|one| !failing.contains(&one.object)));
}

fn warning(object: &str, reason: &str, message: String) -> Finding {
    Finding::new(Severity::Warning, Area::Runtime, object, reason, message)
}

fn budget(object: &Object) -> Option<Finding> {
    let (needed, all) = object.budget?;
    if all == 0 {
        let message = "the selector matches no pod in the namespace, so the budget has no effect";
        return Some(warning(&object.title, POLICY_SELECTS_NO_POD, message.to_owned()));
    }
    let message = format!(
        "the budget requires {needed} of {all} pods, so it allows no eviction, and `kubectl drain` \
             never finishes"
    );
    let fix = "if this is not intentional, replace the budget's current limit with maxUnavailable: 1";
    (needed >= all).then(|| warning(&object.title, NO_EVICTION_ALLOWED, message).with_cure(fix))
}

fn autoscaler(object: &Object) -> Option<Finding> {
    let mut limits = object.conditions.iter().filter(|one| one["type"] == "ScalingLimited");
    limits.find(|one| one["status"] == "True" && one["reason"] == "TooManyReplicas")?;
    Some(warning(
        &object.title,
        AT_MAX_REPLICAS,
        "the metrics call for more pods than maxReplicas allows".to_owned(),
    ))
}

fn held(object: &str, updated: i32, all: i32, setting: &str) -> Option<Finding> {
    let message =
        format!("{updated} of {all} pods use the current template, and the updateStrategy has {setting}");
    (updated < all).then(|| warning(object, UPDATE_HELD, message))
}

fn held_stateful_set(set: &StatefulSet) -> Option<Finding> {
    let (strategy, status) = (set.spec.update_strategy.as_ref()?, set.status.as_ref()?);
    let setting = match strategy.rolling_update.as_ref().and_then(|rolling| rolling.partition) {
        _ if strategy.type_.as_deref() == Some("OnDelete") => "the type OnDelete".to_owned(),
        Some(partition @ 1..) => format!("the partition {partition}"),
        _ => return None,
    };
    held(&title(set), status.updated_replicas.unwrap_or(0), status.replicas, &setting)
}

fn held_daemon_set(set: &DaemonSet) -> Option<Finding> {
    set.spec.update_strategy.as_ref().filter(|strategy| strategy.type_.as_deref() == Some("OnDelete"))?;
    let status = set.status.as_ref()?;
    let updated = status.updated_number_scheduled.unwrap_or(0);
    held(&title(set), updated, status.current_number_scheduled, "the type OnDelete")
}

/// A program that ends too seldom for a crash loop. The restarts of a pod's first two minutes are those of its start.
fn restarted(pod: &Pod, now: Timestamp) -> Option<Finding> {
    let created = pod.metadata.creation_timestamp.as_ref()?.0;
    container_statuses(pod).find_map(|container| {
        let last = container.last_state.as_ref()?.terminated.as_ref()?;
        let (ended, count, name) = (last.finished_at.as_ref()?.0, container.restart_count, &container.name);
        let reason = last.reason.as_deref().unwrap_or("no reason");
        let repeats = count > 1 && ended.duration_since(created) > SignedDuration::from_mins(2);
        (now.duration_since(ended) < RECENT && (repeats || reason == "OOMKilled")).then(|| {
            let code = last.exit_code;
            let message = format!(
                "container {name} last exited at {ended:.0} with code {code} ({reason}); restarts: \
                 {count}"
            );
            finding(pod, RESTARTED, message, read_log(pod, &format!(" -c {name} --previous")))
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn what_blocks_later_is_shown_only_in_a_chain_and_a_healthy_twin_is_not() {
        let metadata = json!({"namespace": "n", "name": "db", "creationTimestamp": "2026-01-01T00:00:00Z"});
        for (needed, updated, restarts, count) in [(2, 1, 2, 3), (1, 2, 1, 0)] {
            let (mut cluster, mut report) = (cluster(&[]), Report::default());
            let budget =
                json!({"metadata": metadata, "status": {"desiredHealthy": needed, "expectedPods": 2}});
            let objects = Vec::from_iter(Object::new("PodDisruptionBudget", &budget));
            cluster.stateful_sets =
                all(json!([{"metadata": metadata, "spec": {"updateStrategy": {"type": "OnDelete"}},
                "status": {"replicas": 2, "updatedReplicas": updated}}]));
            cluster.pods = all(
                json!([{"metadata": metadata, "status": {"containerStatuses": [{"restartCount": restarts,
                "lastState": {"terminated": {"exitCode": 1, "finishedAt": "2026-01-01T00:50:00Z"}}}]}}]),
            );
            check(&cluster, &Kinds { objects, ..Kinds::default() }, &mut report);
            let reasons = Vec::from_iter(report.chain_only.iter().map(|one| &*one.reason));
            assert_eq!(reasons, [NO_EVICTION_ALLOWED, UPDATE_HELD, RESTARTED][..count]);
            assert!(report.findings.is_empty());
        }
    }
}
