//! The nodes' container runtimes, and the pods that do not run. A single pod is only a warning: the cluster may be well
//! and the pod wrong. Pure.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use litek8s_controllers::inspect::objects::{
    container_problem, container_statuses, is_pod_ready, key, node_condition, pod_condition,
};
use litek8s_podspec::is_terminal;

use crate::nodes::of_condition;
use crate::{Area, Finding, Report, Severity, Snapshot, stranded};

/// How long a pod may take to start, to become ready or to end before that is reported.
const GRACE: SignedDuration = SignedDuration::from_mins(2);

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let nodes = report.need(&cluster.nodes, Area::Runtime, "the nodes' runtimes");
    if let Some(nodes) = nodes {
        let mut running = 0;
        for node in cluster.ready_nodes() {
            // A kubelet is ready only if its runtime is.
            match node_condition(node, "ContainerRuntimeReady").filter(|found| found.status != "True") {
                None => running += 1,
                Some(found) if found.reason.as_deref() == Some("RuntimeDisabled") => {}
                Some(found) => {
                    let cure = "install crun or runc, which the agent finds within 30 s, or start it with --runtime none";
                    report.add(of_condition(Severity::Error, Area::Runtime, node, found).with_cure(cure));
                }
            }
        }
        report.summarize(Area::Runtime, format!("ready on {running} of {} nodes", nodes.len()));
    }
    let Some(pods) = report.need(&cluster.pods, Area::Runtime, "pods") else { return };
    let active: Vec<&Pod> = pods.iter().filter(|pod| !is_terminal(pod)).collect();
    let ready =
        active.iter().filter(|pod| is_pod_ready(pod) && cluster.states.failed_host(pod).is_none()).count();
    report.summarize(Area::Runtime, format!("{ready} of {} pods ready", active.len()));
    report.need(&cluster.volumes, Area::Runtime, "the pods' volumes");
    for pod in active {
        report.findings.extend(stranded::problem(cluster, pod).or_else(|| problem(pod, cluster.now)));
    }
}

fn problem(pod: &Pod, now: Timestamp) -> Option<Finding> {
    let target = format!("-n {} {}", pod.namespace().unwrap_or_default(), pod.name_any());
    let events = format!("`kubectl describe pod {target}` has its events");
    let found = |reason: &str, message: String, cure: &str| {
        let finding =
            Finding::new(Severity::Warning, Area::Runtime, format!("Pod {}", key(pod)), reason, message);
        Some(finding.with_cure(cure))
    };
    let overdue = |time: Timestamp| now.duration_since(time) > GRACE;
    if let Some(deadline) = &pod.metadata.deletion_timestamp {
        let message = format!("it should have ended at {:.0}", deadline.0);
        let cure = "see whether its node is ready, and who owns its finalizers";
        return found("StuckTerminating", message, cure).filter(|_| overdue(deadline.0));
    }
    let failing = |kind: &str| pod_condition(pod, kind, "False");
    if let Some(unscheduled) =
        failing("PodScheduled").filter(|found| found.reason.as_deref() == Some("Unschedulable"))
    {
        let cure = "add or free a node that fits, or change the pod's requests, selectors or tolerations";
        return found("Unschedulable", unscheduled.message.clone().unwrap_or_default(), cure);
    }
    for container in container_statuses(pod) {
        let Some(waiting) = container.state.as_ref().and_then(|state| state.waiting.as_ref()) else {
            continue;
        };
        let Some(reason) = container_problem(container) else {
            continue;
        };
        let last = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
        let (message, cure) = match (reason, last) {
            ("CrashLoopBackOff", Some(last)) => (
                format!(
                    "it last ended with {} ({})",
                    last.exit_code,
                    last.reason.as_deref().unwrap_or("no reason")
                ),
                format!("`kubectl logs {target} -c {} --previous`", container.name),
            ),
            ("ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName", _) => (
                waiting.message.clone().unwrap_or_default(),
                "check the image's name, its pull secret, and that the node reaches the registry".to_owned(),
            ),
            _ => (waiting.message.clone().unwrap_or_default(), events),
        };
        return found(reason, format!("container {}: {message}", container.name), &cure);
    }
    let since = failing("Ready").and_then(|ready| ready.last_transition_time.as_ref());
    let since = since.or(pod.metadata.creation_timestamp.as_ref()).filter(|since| overdue(since.0))?;
    found("PodNotReady", format!("it has not been ready since {:.0}", since.0), &events)
        .filter(|_| !is_pod_ready(pod))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{all, cluster, found};

    #[test]
    fn a_missing_runtime_is_an_error_and_one_that_is_switched_off_is_none() {
        let node = |reason| [["Ready", "True", "R"], ["ContainerRuntimeReady", "False", reason]];
        let cluster = cluster(&[("a", &node("RuntimeUnavailable")), ("b", &node("RuntimeDisabled"))]);
        assert_eq!(found(|report| check(&cluster, report)), ["WRONG Node a: RuntimeUnavailable"]);
    }

    #[test]
    fn a_pod_is_reported_with_its_reason_unless_it_is_just_starting() {
        let pod = |name: &str, created: &str, status: Value| {
            let created = format!("2026-01-01T00:{created}:00Z");
            json!({"metadata": {"namespace": "n", "name": name, "creationTimestamp": created}, "status": status})
        };
        let waiting = |reason: &str| {
            json!({"containerStatuses": [{"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0,
                "state": {"waiting": {"reason": reason}}}]})
        };
        let condition = |kind, status| json!({"conditions": [{"type": kind, "status": status, "reason": "Unschedulable"}]});
        let mut ending = pod("ending", "00", json!({}));
        ending["metadata"]["deletionTimestamp"] = "2026-01-01T00:30:00Z".into();
        let mut cluster = cluster(&[]);
        cluster.pods = all(json!([
            pod("well", "00", condition("Ready", "True")),
            pod("done", "00", json!({"phase": "Succeeded"})),
            pod("new", "59", waiting("ContainerCreating")),
            pod("slow", "00", waiting("ContainerCreating")),
            pod("image", "59", waiting("ImagePullBackOff")),
            pod("large", "59", condition("PodScheduled", "False")),
            ending,
        ]));
        let expected = [
            "look Pod n/slow: PodNotReady",
            "look Pod n/image: ImagePullBackOff",
            "look Pod n/large: Unschedulable",
            "look Pod n/ending: StuckTerminating",
        ];
        assert_eq!(found(|report| check(&cluster, report)), expected);
    }
}
