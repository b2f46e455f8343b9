//! The state of one pod, and of the runs of its containers.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kube::ResourceExt;
use litek8s_doctor::inspect::objects::{
    container_statuses, containers, controller, is_pod_ready, pod_state, pull_progress,
};
use litek8s_doctor::inspect::{NodeHealth, NodeState, NodeStates, stand_in_for};
use litek8s_podspec::is_terminal;
use serde::Serialize;

/// A container with this many restarts, the last one this recent, still fails in the moments in which it runs.
const LOOP_RESTARTS: i32 = 3;
const LOOP_TIME: SignedDuration = SignedDuration::from_mins(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Health {
    Ready,
    Waiting,
    Failing,
    Finished,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PodView {
    pub(super) name: String,
    /// Its controller, as `Kind/name`.
    controller: Option<String>,
    node: Option<String>,
    address: Option<String>,
    pub(super) health: Health,
    /// In the words of `kubectl get pods`, unless its node has failed.
    pub(super) status: String,
    #[serde(skip)]
    pub(super) is_ready: bool,
    pub(super) has_ended: bool,
    pub(super) is_replaced: bool,
    /// The state of its node, if that cannot be asked for logs.
    pub(super) silent_host: Option<String>,
    has_empty_dir: bool,
    /// How far the pull of its image is, while that takes long.
    pull: Option<String>,
    restarts: i32,
    /// In Unix seconds.
    pub(super) created: Option<i64>,
    /// Init containers last.
    containers: Vec<ContainerView>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ContainerView {
    name: String,
    image: String,
    is_running: bool,
    /// Whether there is a log for `kubectl logs --previous`.
    has_previous: bool,
    ended: Option<Run>,
}

/// The last run of a container that has ended.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Run {
    exit_code: i32,
    reason: Option<String>,
    /// In Unix seconds.
    finished: Option<i64>,
    /// Whether its log is the one of `kubectl logs --previous`.
    is_previous: bool,
    /// Whether it has failed, and the container has not recovered since.
    is_crash: bool,
}

/// The pod's node, if its agent does not answer.
pub(crate) fn silent_host<'a>(pod: &Pod, states: &'a NodeStates) -> Option<&'a NodeHealth> {
    states.failed(pod.spec.as_ref()?.node_name.as_deref()?).filter(|host| host.state != NodeState::NotReady)
}

pub(super) fn view(pod: &Pod, states: &NodeStates, now: Timestamp) -> PodView {
    let host = states.failed_host(pod).map(|host| host.state);
    let (health, status) = match (host, health(pod, now)) {
        (Some(state @ NodeState::Dead), _) => (Health::Failing, format!("node {state}")),
        (Some(state), _) => (Health::Waiting, format!("node {state}")),
        (None, (health, status)) if stand_in_for(pod).is_some() => (health, format!("{status}, stand-in")),
        (None, (health, status)) => (health, status.to_owned()),
    };
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let container = |name: &String, image: &Option<String>| {
        let status = container_statuses(pod).find(|status| status.name == *name);
        ContainerView {
            name: name.clone(),
            image: image.clone().unwrap_or_default(),
            is_running: status.is_some_and(is_running),
            has_previous: status.and_then(previous_run).is_some(),
            ended: status.and_then(|status| last_run(status, now)),
        }
    };
    PodView {
        name: pod.name_any(),
        controller: controller(&pod.metadata).map(|owner| format!("{}/{}", owner.kind, owner.name)),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        address: pod.status.as_ref().and_then(|status| status.pod_ip.clone()),
        health,
        status,
        is_ready: host.is_none() && is_pod_ready(pod) && pod.metadata.deletion_timestamp.is_none(),
        has_ended: is_terminal(pod),
        is_replaced: false,
        silent_host: silent_host(pod, states).map(ToString::to_string),
        has_empty_dir: volumes.any(|volume| volume.empty_dir.is_some()),
        pull: pull_progress(pod).filter(|_| host.is_none()).map(str::to_owned),
        restarts: container_statuses(pod).map(|status| status.restart_count).fold(0, i32::saturating_add),
        created: pod.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second()),
        containers: containers(pod).map(|one| container(&one.name, &one.image)).collect(),
    }
}

fn health(pod: &Pod, now: Timestamp) -> (Health, &str) {
    match pod_state(pod) {
        "Running" if container_statuses(pod).any(|status| is_running(status) && is_looping(status, now)) => {
            (Health::Failing, "Restarting")
        }
        "Running" if is_pod_ready(pod) => (Health::Ready, "Running"),
        "Running" => (Health::Waiting, "NotReady"),
        "Succeeded" => (Health::Finished, "Completed"),
        state @ ("Pending" | "SchedulingGated" | "Terminating" | "Unknown") => (Health::Waiting, state),
        problem => (Health::Failing, problem),
    }
}

fn is_running(status: &ContainerStatus) -> bool {
    status.state.iter().any(|state| state.running.is_some())
}

fn previous_run(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    status.last_state.as_ref()?.terminated.as_ref()
}

fn is_looping(status: &ContainerStatus, now: Timestamp) -> bool {
    let finished = previous_run(status).and_then(|run| run.finished_at.as_ref());
    status.restart_count >= LOOP_RESTARTS
        && finished.is_some_and(|time| now.duration_since(time.0) < LOOP_TIME)
}

fn last_run(status: &ContainerStatus, now: Timestamp) -> Option<Run> {
    let current = status.state.as_ref().and_then(|state| state.terminated.as_ref());
    let ended = current.or_else(|| previous_run(status))?;
    let waits_to_restart = current.is_none() && !is_running(status);
    Some(Run {
        exit_code: ended.exit_code,
        reason: ended.reason.clone(),
        finished: ended.finished_at.as_ref().map(|time| time.0.as_second()),
        is_previous: current.is_none(),
        is_crash: waits_to_restart || is_looping(status, now) || (ended.exit_code != 0 && !status.ready),
    })
}
