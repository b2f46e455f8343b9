//! What a pod waits for that is not ready although none of its containers has failed. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `NotScheduled`: The pod waits for a scheduler, a scheduling gate or its node.
//! - `FailedMount`, `FailedAttachVolume`: A volume of the pod cannot be mounted or attached.
//! - `FailedCreatePodSandBox`: The pod's sandbox or network cannot be set up.
//! - `PullingImage`: The pod's node is still pulling an image. The message says how far it is.
//! - `PodNotReady`: The pod runs, but does not become ready.

use crate::inspect::Quotation;
use crate::inspect::objects::{container_statuses, containers, is_pod_ready, pod_condition, pull_progress};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

use super::crashes::spec_of;
use super::failed_probes;
use super::pods::{GRACE, finding, mount_fix, read_log, setup_fix};
use crate::events::{Warnings, with_error, with_words};
use crate::inspections::Inspection;
use crate::report::Problem;
use crate::report::log::Log;
use crate::{Finding, Snapshot, claims};

/// In place of [`GRACE`], where the cause is known.
const WARNED_GRACE: SignedDuration = SignedDuration::from_secs(10);

pub(super) fn not_ready(
    cluster: &Snapshot,
    pod: &Pod,
    warnings: &Warnings<'_>,
    facts: Inspection<'_>,
) -> Option<Problem> {
    let now = cluster.now;
    let since = pod_condition(pod, "Ready", "False").and_then(|ready| ready.last_transition_time.as_ref());
    let since = since.or(pod.metadata.creation_timestamp.as_ref())?.0;
    if is_pod_ready(pod) || now.duration_since(since) <= WARNED_GRACE {
        return None;
    }
    if let Some(found) = unscheduled(pod).or_else(|| readiness_gate(pod)) {
        return Some(found.into());
    }
    let unready = Vec::from_iter(container_statuses(pod).filter(|container| !container.ready));
    if !unready.is_empty() && unready.iter().all(|container| is_on_time(pod, container, now)) {
        return None;
    }
    let probe = |event: &str| {
        let (reason, failure) = warnings.newest(&pod.metadata, &[event])?;
        let Quotation { summary, output } = Quotation::of_pod(reason, failure);
        // The Event's message does not say which container has failed.
        let running = Vec::from_iter(unready.iter().filter(|one| started(one).is_some()));
        let container =
            running.first().filter(|_| running.len() == 1).and_then(|one| spec_of(pod, &one.name));
        let cause = failed_probes::explain(container, failure, facts, false);
        let (message, cure) = (cause.after(summary), cause.fix.unwrap_or_else(|| read_log(pod, "")));
        let log = unready.iter().find(|one| started(one).is_some()).map(|one| Log::of(pod, &one.name));
        Some(Problem { finding: with_error(finding(pod, "PodNotReady", message, cure), output), log })
    };
    let warned = if container_statuses(pod).any(|container| container.container_id.is_some()) {
        probe("Readiness probe")
    } else {
        warnings.newest(&pod.metadata, &["FailedMount", "FailedAttachVolume", "FailedCreatePodSandBox"]).map(
            |(reason, message)| {
                finding(pod, reason, message, mount_fix(cluster, pod, message))
                    .following(claims::of(pod))
                    .into()
            },
        )
    };
    if warned.is_some() || now.duration_since(since) <= GRACE {
        return warned;
    }
    let pull = || pulling(pod).map(Problem::from);
    probe("Startup probe").or_else(pull).or_else(|| running_init_container(pod)).or_else(|| {
        let warning = warnings.newest_since(&pod.metadata, &[""], Some(since));
        let warning = warning.map(|(reason, words)| (reason, Quotation::of_pod(reason, words)));
        let (words, output) = match warning {
            Some((_, Quotation { summary, output: "" })) => (summary, ""),
            _ => ("", warning.map_or("", |(_, words)| words.output)),
        };
        let warning = warning.map(|(reason, _)| format!("; the last warning was {reason}"));
        let message = format!("the pod has not been ready since {since:.0}{}", warning.unwrap_or_default());
        let log = unready.iter().find(|one| started(one).is_some()).map(|one| Log::of(pod, &one.name));
        let finding = finding(pod, "PodNotReady", message, setup_fix(pod, "")).following(claims::of(pod));
        Some(Problem { finding: with_error(with_words(finding, words), output), log })
    })
}

/// The finding about a pod whose image is still on its way.
pub(super) fn pulling(pod: &Pod) -> Option<Finding> {
    let cure = "wait; if the figures do not grow, check the node's connection to the registry";
    Some(finding(pod, "PullingImage", pull_progress(pod)?, cure))
}

fn unscheduled(pod: &Pod) -> Option<Finding> {
    let spec = pod.spec.as_ref().filter(|spec| spec.node_name.is_none())?;
    if let Some(gate) = spec.scheduling_gates.iter().flatten().next() {
        let message = format!("the pod is waiting for the scheduling gate {}", gate.name);
        return Some(finding(
            pod,
            "NotScheduled",
            message,
            "check the controller that manages this gate, or remove the gate",
        ));
    }
    let name = spec.scheduler_name.as_deref().filter(|name| *name != "default-scheduler")?;
    let message = format!("the scheduler {name} has not assigned the pod to a node");
    Some(finding(pod, "NotScheduled", message, "start that scheduler, or remove schedulerName"))
}

fn readiness_gate(pod: &Pod) -> Option<Finding> {
    pod_condition(pod, "ContainersReady", "True")?;
    let mut gates = pod.spec.as_ref()?.readiness_gates.iter().flatten();
    let gate = gates.find(|gate| pod_condition(pod, &gate.condition_type, "True").is_none())?;
    let message = format!("the pod is waiting for the readiness gate {}", gate.condition_type);
    Some(finding(
        pod,
        "PodNotReady",
        message,
        "check the controller that manages this gate, or remove the gate",
    ))
}

fn started(container: &ContainerStatus) -> Option<Timestamp> {
    Some(container.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0)
}

/// Whether a container has finished for good, or its first probe is not due yet.
fn is_on_time(pod: &Pod, status: &ContainerStatus, now: Timestamp) -> bool {
    if let Some(ended) = status.state.as_ref().and_then(|state| state.terminated.as_ref()) {
        let policy = pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
        return ended.exit_code == 0 && matches!(policy, Some("Never" | "OnFailure"));
    }
    let own = containers(pod).filter(|container| container.name == status.name);
    let probes = own.flat_map(|container| container.readiness_probe.iter().chain(&container.startup_probe));
    let delay = probes.filter_map(|probe| probe.initial_delay_seconds).max();
    started(status)
        .zip(delay)
        .is_some_and(|(since, delay)| now.duration_since(since).as_secs() < i64::from(delay))
}

fn running_init_container(pod: &Pod) -> Option<Problem> {
    let all = pod.status.as_ref()?.init_container_statuses.as_ref()?;
    let (name, since) =
        all.iter().rev().filter(|one| !one.ready).find_map(|one| Some((&one.name, started(one)?)))?;
    let message = format!("the pod has been waiting for its init container {name} since {since:.0}");
    let cure = read_log(pod, &format!(" -c {name}"));
    Some(Problem { finding: finding(pod, "PodNotReady", message, cure), log: Some(Log::of(pod, name)) })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn after_an_hour_a_pod_is_told_what_it_waits_for_unless_that_is_meant() {
        let start = "2026-01-01T00:00:00Z";
        let (runs, done) = (json!({"running": {"startedAt": start}}), json!({"terminated": {"exitCode": 0}}));
        let mut cluster = cluster(&[]);
        cluster.warnings = all(json!([{"metadata": {}, "involvedObject": {"uid": "probed"},
            "reason": "Unhealthy", "message": "Startup probe failed"}]));
        for (uid, list, state, delay, expected) in [
            (
                "",
                "initContainerStatuses",
                &runs,
                0,
                Some("the pod has been waiting for its init container c"),
            ),
            ("probed", "containerStatuses", &runs, 0, Some("Startup probe failed")),
            ("", "containerStatuses", &runs, 3000, Some("the pod has not been ready")),
            ("", "containerStatuses", &runs, 4000, None),
            ("", "containerStatuses", &done, 0, None),
        ] {
            let container = json!({"name": "c", "readinessProbe": {"initialDelaySeconds": delay}});
            let pod = json!({"metadata": {"uid": uid, "creationTimestamp": start},
                "spec": {"restartPolicy": "Never", "containers": [container]},
                "status": {list: [{"name": "c", "ready": false, "state": state}]}});
            let found = not_ready(
                &cluster,
                &from_value(pod).unwrap(),
                &Warnings::of(&cluster),
                Ok(&Default::default()),
            );
            assert_eq!(
                found.as_ref().and_then(|found| found.finding.message.split(" since").next()),
                expected
            );
        }
    }

    #[test]
    fn a_pod_that_a_mount_warning_names_is_waited_for_only_while_it_terminates_on_the_same_node() {
        let now = "2026-01-01T00:00:00Z";
        let pod = |name: &str, node: &str, deleted: Option<&str>| {
            json!({"metadata": {"name": name, "deletionTimestamp": deleted},
                "spec": {"nodeName": node, "containers": []}})
        };
        let mut cluster = cluster(&[]);
        cluster.pods =
            all(json!([pod("old", "a", Some(now)), pod("far", "b", Some(now)), pod("up", "a", None)]));
        let new: Pod = from_value(pod("new", "a", None)).unwrap();
        for (message, waits) in [
            ("waiting for the terminating pod old, which can still write to it", true),
            ("the volume is held by old.", true),
            ("the volume is held by old-2", false),
            ("the volume is held by far", false),
            ("the volume is held by up", false),
            ("configmap \"old\" not found", false),
        ] {
            assert_eq!(mount_fix(&cluster, &new, message).starts_with("wait until"), waits, "{message}");
        }
    }
}
