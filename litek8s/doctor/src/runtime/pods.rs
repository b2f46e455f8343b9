//! Why one pod does not run or is not ready, in the order of its life: node, volumes, image, process, probes. Pure.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt;
use litek8s_controllers::inspect::objects::{
    container_problem, container_statuses, controller, pod_condition, pod_state, title,
};

use super::waiting::not_ready;
use crate::events::{Warnings, fix_for};
use crate::{Area, Finding, Severity, claims};

/// How long a pod may take to start, to become ready or to end before that is reported.
pub(super) const GRACE: SignedDuration = SignedDuration::from_mins(2);
/// By the scheduler's words. It names one obstacle for each node; that of the node that came closest is first here.
const SCHEDULING_FIXES: [(&str, &str); 18] = [
    (
        "is being deleted",
        "to keep its data, first give its volume the policy Retain. Then end the pods that still use that claim; one that \
         is created again starts empty, unless `litek8s volume restore` comes before",
    ),
    ("is being moved", "wait for `litek8s volume move`; if that has ended, run it again or with --cancel"),
    ("non-existent persistentvolume", "`litek8s volume list` shows whether a node still has its data"),
    (
        "ReadWriteOncePod",
        "run one replica with the strategy Recreate, or a StatefulSet with a claim for each",
    ),
    (
        "persistentvolumeclaim \"",
        "create that claim in the pod's namespace, or correct claimName; a new claim starts empty",
    ),
    ("unbound immediate", "`kubectl describe pvc` says why its claim has no volume"),
    ("pod affinity", "start the pods that it must run beside, or correct its podAffinity"),
    ("anti-affinity", "add a node, run fewer replicas, or make the podAntiAffinity a preferred one"),
    ("topology spread", "label the nodes with the topologyKey, or set whenUnsatisfiable: ScheduleAnyway"),
    (
        "persistent volumes to bind",
        "create a PersistentVolume with the class, size and access mode of its claim",
    ),
    ("Insufficient", "lower its resources.requests, or add or free a node (`kubectl describe nodes`)"),
    ("free ports", "a hostPort serves one pod on each node: use a Service, or the strategy Recreate"),
    ("had a failed disk", "repair that node's disk: `litek8s doctor` names it"),
    ("no path in the mesh", "give that node a path in the mesh: `litek8s doctor` says how"),
    (
        "were unschedulable",
        "`kubectl uncordon` a node that fits; to retire one, first `litek8s volume move` its volumes",
    ),
    (
        "node affinity/selector",
        "compare its nodeSelector and affinity with `kubectl get nodes --show-labels`",
    ),
    ("untolerated taint", "give it a toleration, or remove the taint"),
    (
        "PersistentVolume's node affinity",
        "its data is on a node that cannot take it: `litek8s volume list` says which",
    ),
];
/// By the words of a node that cannot set up a volume or a container.
const SETUP_FIXES: [(&str, &str); 8] = [
    ("litek8s volume", "do as the message says; a claim that is deleted and created again starts empty"),
    (
        "waiting for the terminating pod",
        "wait: it starts when that pod has stopped, which may take its grace period",
    ),
    ("ReadWriteOncePod", "end the pod that has the claim, or give this one a claim of its own"),
    ("runAsNonRoot", "set securityContext.runAsUser to a number other than 0"),
    (
        "hostPath",
        "mount its disk, or correct the volume's path or type; to start empty, create the path on that node",
    ),
    ("couldn't find key", "add that key, or correct its name"),
    ("non-existent", "add that key, or correct its name"),
    ("\" not found", "create it in the pod's namespace, or correct its name"),
];

/// By the words of a runtime that cannot start a container.
const START_FIXES: [(&str, &str); 5] = [
    ("format error", "use an image for the node's architecture; a script needs its #! line"),
    ("executable", COMMAND_FIX),
    ("memory", "raise its resources.limits.memory; the unit is Mi, and m is a thousandth of a byte"),
    ("ot a directory", "correct its volumeMounts: a single file needs subPath"),
    ("mount", "correct its volumeMounts"),
];
const COMMAND_FIX: &str = "correct its command, which must be a program of the image";

pub(crate) fn finding(
    pod: &Pod,
    reason: &str,
    message: impl Into<String>,
    cure: impl Into<String>,
) -> Finding {
    Finding::new(Severity::Warning, Area::Runtime, title(pod), reason, message).with_cure(cure)
}

pub(super) fn kubectl(verb: &str, pod: &Pod, flags: &str) -> String {
    format!("`kubectl {verb} -n {} {}{flags}`", pod.namespace().unwrap_or_default(), pod.name_any())
}

pub(super) fn setup_fix(pod: &Pod, message: &str) -> String {
    fix_for(message, &SETUP_FIXES)
        .map_or_else(|| format!("{} has its events", kubectl("describe pod", pod, "")), str::to_owned)
}

/// The finding about a pod that has not finished.
pub(super) fn problem(pod: &Pod, warnings: &Warnings<'_>, now: Timestamp) -> Option<Finding> {
    if let Some(deadline) = &pod.metadata.deletion_timestamp {
        let message = format!("it should have ended at {:.0}", deadline.0);
        let cure = match pod.finalizers() {
            [] => "see whether its node is ready".to_owned(),
            all => format!("start the controller that removes the finalizer {}", all.join(" and ")),
        };
        return (now.duration_since(deadline.0) > GRACE)
            .then(|| finding(pod, "StuckTerminating", message, cure));
    }
    let unscheduled = pod_condition(pod, "PodScheduled", "False");
    if let Some(found) = unscheduled.filter(|found| found.reason.as_deref() == Some("Unschedulable")) {
        let message = found.message.as_deref().unwrap_or_default();
        let cure =
            fix_for(message, &SCHEDULING_FIXES).unwrap_or("add or free a node that fits, or change the pod");
        return Some(finding(pod, "Unschedulable", message, cure).following(claims::of(pod)));
    }
    let of_container =
        |status| cannot_start(pod, status, warnings).or_else(|| keeps_ending(pod, status, warnings, now));
    container_statuses(pod).find_map(of_container).or_else(|| not_ready(pod, warnings, now))
}

fn cannot_start(pod: &Pod, container: &ContainerStatus, warnings: &Warnings<'_>) -> Option<Finding> {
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
    let cure = match reason {
        "CrashLoopBackOff" => return None,
        "ErrImageNeverPull" => "import the image on its node, or change imagePullPolicy".to_owned(),
        "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" => {
            "check the image's name, its pull secret, and that the node reaches the registry".to_owned()
        }
        "RunContainerError" | "CreateContainerError" => {
            fix_for(message, &START_FIXES).map_or_else(|| setup_fix(pod, message), str::to_owned)
        }
        _ => setup_fix(pod, message),
    };
    Some(finding(pod, reason, format!("container {}: {message}", container.name), cure))
}

/// A container in a crash loop is reported also in the moments in which it runs.
fn keeps_ending(
    pod: &Pod,
    container: &ContainerStatus,
    warnings: &Warnings<'_>,
    now: Timestamp,
) -> Option<Finding> {
    let last = container.last_state.as_ref()?.terminated.as_ref()?;
    let is_recent = last.finished_at.as_ref().is_some_and(|time| now.duration_since(time.0) < GRACE);
    let is_running = container.state.as_ref().is_some_and(|state| state.running.is_some());
    let probe = warnings.newest(&pod.metadata, &["Liveness probe", "Startup probe", "FailedPostStartHook"]);
    // A container that its node ends gets SIGTERM, on which it may exit with 0, and then SIGKILL.
    let probe = probe.filter(|_| [0, 137, 143].contains(&last.exit_code));
    let reason = last.reason.as_deref().unwrap_or("no reason");
    let repeats = container.restart_count >= 3 || probe.is_some() || reason == "OOMKilled";
    if container_problem(container).is_none() && !(is_running && is_recent && repeats) {
        return None;
    }
    let said = last.message.as_deref().and_then(|message| message.lines().last());
    let logs = kubectl("logs", pod, &format!(" -c {} --previous", container.name));
    let (evidence, cure) = match (reason, probe) {
        ("OOMKilled", _) => (None, "raise its resources.limits.memory".to_owned()),
        ("StartError", _) => {
            (said, said.and_then(|said| fix_for(said, &START_FIXES)).unwrap_or(COMMAND_FIX).to_owned())
        }
        (_, Some((_, failure))) => {
            (Some(failure), format!("correct that probe or hook, or give the program more time; {logs}"))
        }
        ("Completed", None) => (None, "keep its program in the foreground, or run it as a Job".to_owned()),
        (_, None) => (said, logs),
    };
    let evidence = evidence.map(|text| format!(": {text}")).unwrap_or_default();
    let message =
        format!("container {}: it last ended with {} ({reason}){evidence}", container.name, last.exit_code);
    Some(finding(pod, "CrashLoopBackOff", message, cure))
}

/// A failed pod is its controller's matter, and yet is not to be called well.
pub(super) fn failed_under_controller(pod: &Pod) -> Option<Finding> {
    pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Failed"))?;
    let owner = controller(&pod.metadata)?;
    let found = finding(
        pod,
        "PodFailed",
        format!("it has failed: {}", pod_state(pod)),
        kubectl("describe pod", pod, ""),
    );
    Some(found.following([format!("{} {}/{}", owner.kind, pod.namespace()?, owner.name)]))
}

/// A pod that has failed, and that no controller replaces.
pub(super) fn failed_for_good(pod: &Pod) -> Option<Finding> {
    let status = pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Failed"))?;
    if controller(&pod.metadata).is_some() || pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let message = format!("nothing starts it again: {}", status.message.as_deref().unwrap_or(pod_state(pod)));
    Some(finding(pod, "PodFailed", message, format!("{}; then delete it", kubectl("logs", pod, ""))))
}
