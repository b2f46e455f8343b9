//! The nodes' container runtimes, and the pods that do not run. A single pod is only a warning: the cluster may be well
//! and the pod wrong. Pure.

mod crashes;
mod failed_probes;
pub(crate) mod mounts;
pub(crate) mod placement;
pub(crate) mod pods;
mod start_faults;
mod units;
mod waiting;

use std::collections::BTreeMap;

use crate::inspect::objects::{controller, is_pod_ready, node_condition, pull_progress, title};
use k8s_openapi::api::core::v1::Pod;

use crate::events::Warnings;
use crate::nodes::{disk_failure, of_condition};
use crate::report::Problem;
use crate::report::log::Log;
use crate::{Area, Report, Severity, Snapshot, stranded};

/// The summary shows the progress of this many pods, and counts the others.
const MAX_PULLS_SHOWN: usize = 2;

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
                    let cure = "correct that cause, and the agent retries within 30 s; or start the agent with \
                         --runtime none to run no pods";
                    let finding = of_condition(Severity::Error, Area::Runtime, node, found).with_cure(cure);
                    report.add(finding.following(disk_failure(node).map(|_| title(node))));
                }
            }
        }
        report.summarize(Area::Runtime, format!("ready on {running} of {} nodes", nodes.len()));
    }
    let Some(pods) = report.need(&cluster.pods, Area::Runtime, "pods") else { return };
    let active: Vec<&Pod> = cluster.active_pods().collect();
    let ready =
        active.iter().filter(|pod| is_pod_ready(pod) && cluster.states.failed_host(pod).is_none()).count();
    report.summarize(Area::Runtime, format!("{ready} of {} pods ready", active.len()));
    summarize_pulls(cluster, &active, report);
    report.need(&cluster.volumes, Area::Runtime, "the pods' volumes");
    report.need(&cluster.warnings, Area::Runtime, "the Events");
    let (warnings, inspections) = (Warnings::of(cluster), report.inspections.clone());
    // Replicas that fail in the same way are one finding.
    let mut first_replica: BTreeMap<(&str, String), String> = BTreeMap::new();
    for pod in active {
        if let Some(finding) = stranded::problem(cluster, pod) {
            report.add(finding);
        } else if let Some(Problem { finding, log }) =
            pods::problem(cluster, pod, &warnings, inspections.of(pod))
        {
            let finding = units::explain(pod, finding);
            let first = controller(&pod.metadata).map(|owner| {
                first_replica
                    .entry((owner.uid.as_str(), finding.reason.clone()))
                    .or_insert_with(|| finding.object.clone())
                    .clone()
            });
            let node = pod.spec.as_ref().and_then(|spec| cluster.nodes.named("", spec.node_name.as_deref()?));
            let failed_disk = node.filter(|node| disk_failure(node).is_some()).map(title);
            let is_replica = first.as_ref().is_some_and(|first| *first != finding.object);
            let log = log.map(|log| Log { is_replica, ..log });
            report.add_problem(Problem { finding: finding.following(failed_disk).following(first), log });
        } else {
            report.chain_only.extend(waiting::pulling(pod));
        }
    }
    pods.iter().filter_map(pods::failed_for_good).for_each(|problem| report.add_problem(problem));
    report.chain_only.extend(pods.iter().filter_map(|pod| pods::failed_under_controller(cluster, pod)));
}

/// A pull is no fault until it has taken very long, but whoever waits for it wants to know how far it is.
fn summarize_pulls(cluster: &Snapshot, active: &[&Pod], report: &mut Report) {
    let current = active.iter().filter(|pod| cluster.states.failed_host(pod).is_none());
    let pulls = Vec::from_iter(current.filter_map(|pod| Some((title(*pod), pull_progress(pod)?))));
    for (pod, progress) in pulls.iter().take(MAX_PULLS_SHOWN) {
        report.summarize(Area::Runtime, format!("{pod}: {progress}"));
    }
    if let more @ 1.. = pulls.len().saturating_sub(MAX_PULLS_SHOWN) {
        report.summarize(Area::Runtime, format!("{more} more pulling an image"));
    }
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
        assert_eq!(found(|report| check(&cluster, report)), ["error Node a: RuntimeUnavailable"]);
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
            pod("pulls", "59", json!({"message": "Pulling image \"i\": 5%"})),
            pod("crawls", "00", json!({"message": "Pulling image \"i\": 7%"})),
        ]));
        let expected = [
            "warning Pod n/slow: PodNotReady",
            "warning Pod n/image: ImagePullBackOff",
            "warning Pod n/large: Unschedulable",
            "warning Pod n/ending: StuckTerminating",
            "warning Pod n/crawls: PullingImage",
        ];
        let mut report = Report::default();
        check(&cluster, &mut report);
        assert!(
            report.areas[0].summary.contains("Pod n/pulls: Pulling image \"i\": 5%"),
            "{:?}",
            report.areas
        );
        assert_eq!(Vec::from_iter(report.chain_only.iter().map(|found| &*found.object)), ["Pod n/pulls"]);
        assert_eq!(found(|report| check(&cluster, report)), expected);
    }
}
