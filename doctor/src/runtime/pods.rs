//! Why one pod does not run or is not ready, in the order of its life: node, volumes, image, process, probes. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `Unschedulable`: No node fits the pod.
//! - `ErrImagePull`, `ImagePullBackOff`, `ErrImageNeverPull`: The image cannot be pulled, or is missing and must not
//!   be pulled.
//! - `CreateContainerConfigError`: A container's configuration cannot be completed.
//! - `PodFailed`: The pod has failed.

use crate::inspect::objects::{
    container_problem, container_statuses, controller, pod_condition, pod_state, title,
};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt;

use super::crashes::keeps_ending;
use super::waiting::not_ready;
use super::{placement, start_faults, units};
use crate::events::{RESTORE_COMMAND, VOLUME_COMMAND, Warnings, fix_for, mentions, with_error};
use crate::inspections::Inspection;
use crate::report::Problem;
use crate::report::log::Log;
use crate::restore::MISSING_FIX;
use crate::{Area, Finding, Severity, Snapshot, claims};

/// How long a pod may take to start, to become ready or to end before that is reported.
pub(crate) const GRACE: SignedDuration = SignedDuration::from_mins(2);
const FOLLOW_ADVICE: &str =
    "follow the advice in the message; a PVC that you delete and recreate starts empty";
/// By a command, or by Kubernetes' own words, in the message of a node that cannot set up a volume or a container.
const SETUP_FIXES: [(&str, &str); 9] = [
    ("is missing: mount its disk", MISSING_FIX),
    (RESTORE_COMMAND, FOLLOW_ADVICE),
    (VOLUME_COMMAND, FOLLOW_ADVICE),
    ("ReadWriteOncePod", "stop the pod that uses the PVC, or give this pod its own PVC"),
    ("runAsNonRoot", "set securityContext.runAsUser to a number other than 0"),
    (
        "hostPath",
        "mount the disk that holds the path, or correct the volume's path or type; to start empty, \
         create the path on that node",
    ),
    ("couldn't find key", "add that key, or correct its name"),
    ("non-existent", "add that key, or correct its name"),
    ("\" not found", "create the missing object in the pod's namespace, or correct its name"),
];

/// By the words of a failed pull, in lower case.
const PULL_FIXES: [(&str, &str); 3] = [
    ("manifest unknown", "the registry does not have that image; check the image's name and tag"),
    ("unauthorized", "the registry denies access; check the image's name and its pull secret"),
    ("connection refused", "check the registry's name and port, and that the node can reach the registry"),
];

pub(crate) fn finding(
    pod: &Pod,
    reason: &str,
    message: impl Into<String>,
    cure: impl Into<String>,
) -> Finding {
    Finding::new(Severity::Warning, Area::Runtime, title(pod), reason, message).with_cure(cure)
}

pub(crate) fn kubectl(verb: &str, pod: &Pod, flags: &str) -> String {
    format!("`kubectl {verb} -n {} {}{flags}`", pod.namespace().unwrap_or_default(), pod.name_any())
}

/// The fix for a failure whose cause is in the pod's log.
pub(crate) fn read_log(pod: &Pod, flags: &str) -> String {
    format!("read the log with {}", kubectl("logs", pod, flags))
}

pub(super) fn setup_fix(pod: &Pod, message: &str) -> String {
    fix_for(message, &SETUP_FIXES).map_or_else(
        || format!("check the pod's Events with {}", kubectl("describe pod", pod, "")),
        str::to_owned,
    )
}

/// The fix for a warning about a pod's volumes or sandbox. The pod may only be waiting for a terminating pod on its
/// node to release a volume; the warning then names that pod.
pub(super) fn mount_fix(cluster: &Snapshot, pod: &Pod, message: &str) -> String {
    let node = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
    let is_awaited = |other: &Pod| {
        other.metadata.deletion_timestamp.is_some()
            && node(other) == node(pod)
            && mentions(message, &other.name_any())
    };
    if fix_for(message, &SETUP_FIXES).is_none() && cluster.pods.iter().any(is_awaited) {
        return "wait until that pod has stopped, which can take as long as its grace period".to_owned();
    }
    setup_fix(pod, message)
}

/// The finding about a pod that has not finished.
pub(super) fn problem(
    cluster: &Snapshot,
    pod: &Pod,
    warnings: &Warnings<'_>,
    facts: Inspection<'_>,
) -> Option<Problem> {
    let now = cluster.now;
    if let Some(deadline) = &pod.metadata.deletion_timestamp {
        let message = format!("the pod should have stopped at {:.0}", deadline.0);
        let cure = match pod.finalizers() {
            [] => "check that the pod's node is ready".to_owned(),
            // A finalizer keeps no container running.
            _ if container_statuses(pod)
                .any(|one| one.state.as_ref().is_some_and(|state| state.running.is_some())) =>
            {
                "check that the pod's node is ready".to_owned()
            }
            all => format!("start the controller that removes the finalizer {}", all.join(" and ")),
        };
        return (now.duration_since(deadline.0) > GRACE)
            .then(|| finding(pod, "StuckTerminating", message, cure).into());
    }
    let unscheduled = pod_condition(pod, "PodScheduled", "False");
    if let Some(found) = unscheduled.filter(|found| found.reason.as_deref() == Some("Unschedulable")) {
        let message = found.message.as_deref().unwrap_or_default();
        let (cause, cure) = placement::explain(cluster, pod, message);
        return Some(
            finding(pod, "Unschedulable", format!("{message}{cause}"), cure)
                .following(claims::of(pod))
                .into(),
        );
    }
    let of_container = |status| {
        cannot_start(pod, status, warnings, facts)
            .map(Problem::from)
            .or_else(|| keeps_ending(pod, status, warnings, facts, now))
    };
    container_statuses(pod).find_map(of_container).or_else(|| not_ready(cluster, pod, warnings, facts))
}

fn cannot_start(
    pod: &Pod,
    container: &ContainerStatus,
    warnings: &Warnings<'_>,
    facts: Inspection<'_>,
) -> Option<Finding> {
    let message = container.state.as_ref()?.waiting.as_ref()?.message.as_deref().unwrap_or_default();
    let reason = container_problem(container)?;
    if let ("ErrImagePull" | "ImagePullBackOff", Some((_, secret))) =
        (reason, warnings.newest(&pod.metadata, &["FailedToRetrieveImagePullSecret"]))
    {
        let cure = "create that pull secret in the pod's namespace, and check the image's name";
        return Some(finding(
            pod,
            reason,
            format!("container {}: {message}; {secret}", container.name),
            cure,
        ));
    }
    let not_started = format!("container {} could not be started", container.name);
    let cure = match reason {
        "CrashLoopBackOff" => return None,
        "ErrImageNeverPull" => {
            "import the image on a node of the pod's site, or change imagePullPolicy".to_owned()
        }
        "InvalidImageName" => "correct the image's name".to_owned(),
        "ErrImagePull" | "ImagePullBackOff" => fix_for(&message.to_lowercase(), &PULL_FIXES)
            .unwrap_or("check the image's name and pull secret, and that the node can reach the registry")
            .to_owned(),
        "RunContainerError" => {
            let cause = start_faults::of_refusal(pod, &container.name, facts);
            let found = finding(pod, reason, cause.after(&not_started), cause.fix.unwrap_or_default());
            return Some(with_error(found, message));
        }
        // The kubelet's own words about the objects that the pod refers to.
        "CreateContainerConfigError" => setup_fix(pod, message),
        // A hook's output, or a runtime's error, which repeats the command or the variable that it refuses.
        _ => return Some(with_error(finding(pod, reason, not_started, setup_fix(pod, message)), message)),
    };
    Some(finding(pod, reason, format!("container {}: {message}", container.name), cure))
}

/// Whether the pod is of a ReplicaSet that a rollout has emptied.
pub(crate) fn has_earlier_template(cluster: &Snapshot, pod: &Pod) -> bool {
    let owner = controller(&pod.metadata).filter(|owner| owner.kind == "ReplicaSet");
    let set = owner.and_then(|owner| cluster.replica_sets.named(&pod.namespace()?, &owner.name));
    set.is_some_and(|set| set.spec.replicas == Some(0))
}

/// A failed pod is its controller's matter, and yet is not to be called well.
pub(crate) fn failed_under_controller(cluster: &Snapshot, pod: &Pod) -> Option<Finding> {
    pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Failed"))?;
    let owner = controller(&pod.metadata)?;
    let (template, verb) = match has_earlier_template(cluster, pod) {
        true => (" with a template that is no longer in use", "delete pod"),
        false => ("", "describe pod"),
    };
    let message = format!("the pod has failed{template}: {}", pod_state(pod));
    let found = finding(pod, "PodFailed", message, format!("run {}", kubectl(verb, pod, "")));
    let namespace = pod.namespace()?;
    let owners = [(owner.kind.as_str(), owner.name.as_str())].into_iter().chain(cluster.workload_of(pod));
    Some(found.following(owners.map(|(kind, name)| format!("{kind} {namespace}/{name}"))))
}

/// A pod that has failed, and that no controller replaces.
pub(super) fn failed_for_good(pod: &Pod) -> Option<Problem> {
    let status = pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Failed"))?;
    if controller(&pod.metadata).is_some() || pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let message = format!(
        "the pod has failed, and no controller replaces it: {}",
        status.message.as_deref().unwrap_or(pod_state(pod))
    );
    let cure = format!("{}; then delete the pod", read_log(pod, ""));
    Some(Problem {
        finding: units::explain(pod, finding(pod, "PodFailed", message, cure)),
        log: Log::of_failed(pod),
    })
}
