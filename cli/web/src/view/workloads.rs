//! Pods, grouped by the workload that controls them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt;
use kube::api::ObjectMeta;
use litek8s_doctor::inspect::objects::{
    container_statuses, containers, controller, is_pod_ready, pod_state, pull_progress,
};
use litek8s_doctor::inspect::{NodeState, NodeStates, Snapshot, stand_in_for};
use serde::Serialize;

use super::{Notice, notices};

#[derive(Debug, Serialize)]
pub(crate) struct WorkloadsView {
    workloads: Vec<Workload>,
    notices: Vec<Notice>,
}

/// A workload's identity. A pod without a controller is a workload of the kind `Pod`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Owner {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) kind: String,
}

#[derive(Debug, Default, Serialize)]
struct Workload {
    #[serde(flatten)]
    owner: Owner,
    /// How many pods it wants; `None` if it does not say, or may not be read.
    desired: Option<i32>,
    schedule: Option<String>,
    pods: Vec<PodView>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Health {
    Ready,
    Waiting,
    Failing,
    Finished,
}

#[derive(Debug, Serialize)]
struct PodView {
    name: String,
    node: Option<String>,
    address: Option<String>,
    health: Health,
    /// In the words of `kubectl get pods`, unless its node has failed.
    status: String,
    /// How far the pull of its image is, while that takes long.
    pull: Option<String>,
    restarts: i32,
    /// In Unix seconds.
    created: Option<i64>,
    /// Init containers last.
    containers: Vec<ContainerView>,
    crashes: Vec<Crash>,
}

/// The last run of a container that has ended, if it failed.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Crash {
    container: String,
    exit_code: i32,
    reason: Option<String>,
    /// In Unix seconds.
    finished: Option<i64>,
    /// Whether its log is the one of `kubectl logs --previous`.
    previous: bool,
    /// Whether the container is ready again.
    recovered: bool,
}

#[derive(Debug, Serialize)]
struct ContainerView {
    name: String,
    image: String,
}

pub(crate) fn workloads(objects: &Snapshot) -> WorkloadsView {
    let mut all: BTreeMap<Owner, Workload> = BTreeMap::new();
    let mut add = |kind, metadata: &ObjectMeta, desired, schedule| {
        if controller(metadata).is_none_or(|owner| owner.kind != "CronJob") {
            let owner = named(metadata, kind, metadata.name.as_deref().unwrap_or_default());
            all.insert(owner.clone(), Workload { owner, desired, schedule, pods: Vec::new() });
        }
    };
    for one in objects.deployments.iter() {
        add("Deployment", &one.metadata, one.spec.replicas, None);
    }
    for one in objects.stateful_sets.iter() {
        add("StatefulSet", &one.metadata, one.spec.replicas, None);
    }
    for one in objects.daemon_sets.iter() {
        add(
            "DaemonSet",
            &one.metadata,
            one.status.as_ref().map(|status| status.desired_number_scheduled),
            None,
        );
    }
    for one in objects.jobs.iter() {
        add("Job", &one.metadata, None, None);
    }
    for one in objects.cron_jobs.iter() {
        add("CronJob", &one.metadata, None, Some(one.spec.schedule.clone()));
    }
    for pod in objects.pods.sorted() {
        let entry = all.entry(owner(objects, pod));
        entry
            .or_insert_with_key(|owner| Workload { owner: owner.clone(), ..Workload::default() })
            .pods
            .push(view(pod, &objects.states));
    }
    let notices = notices([
        ("Pod", objects.pods.access()),
        ("Deployment", objects.deployments.access()),
        ("StatefulSet", objects.stateful_sets.access()),
        ("DaemonSet", objects.daemon_sets.access()),
        ("Job", objects.jobs.access()),
        ("CronJob", objects.cron_jobs.access()),
    ]);
    WorkloadsView { workloads: all.into_values().collect(), notices }
}

pub(super) fn owner(objects: &Snapshot, pod: &Pod) -> Owner {
    let own_name = pod.name_any();
    let (kind, name) = objects.workload_of(pod).unwrap_or(("Pod", &own_name));
    named(&pod.metadata, kind, name)
}

fn named(beside: &ObjectMeta, kind: &str, name: &str) -> Owner {
    Owner {
        namespace: beside.namespace.clone().unwrap_or_default(),
        name: name.to_owned(),
        kind: kind.to_owned(),
    }
}

fn health(pod: &Pod) -> (Health, &str) {
    match pod_state(pod) {
        "Running" if is_pod_ready(pod) => (Health::Ready, "Running"),
        "Running" => (Health::Waiting, "NotReady"),
        "Succeeded" => (Health::Finished, "Completed"),
        state @ ("Pending" | "SchedulingGated" | "Terminating" | "Unknown") => (Health::Waiting, state),
        problem => (Health::Failing, problem),
    }
}

fn crash(status: &ContainerStatus) -> Option<Crash> {
    let current = status.state.as_ref().and_then(|state| state.terminated.as_ref());
    let ended = current.or_else(|| status.last_state.as_ref()?.terminated.as_ref())?;
    (ended.exit_code != 0).then(|| Crash {
        container: status.name.clone(),
        exit_code: ended.exit_code,
        reason: ended.reason.clone(),
        finished: ended.finished_at.as_ref().map(|time| time.0.as_second()),
        previous: current.is_none(),
        recovered: status.ready,
    })
}

fn view(pod: &Pod, states: &NodeStates) -> PodView {
    let (health, status) = match (states.failed_host(pod).map(|host| host.state), health(pod)) {
        (Some(state @ NodeState::Dead), _) => (Health::Failing, format!("node {state}")),
        (Some(state), _) => (Health::Waiting, format!("node {state}")),
        (None, (health, status)) if stand_in_for(pod).is_some() => (health, format!("{status}, stand-in")),
        (None, (health, status)) => (health, status.to_owned()),
    };
    PodView {
        name: pod.name_any(),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        address: pod.status.as_ref().and_then(|status| status.pod_ip.clone()),
        health,
        status,
        pull: pull_progress(pod).filter(|_| states.failed_host(pod).is_none()).map(str::to_owned),
        restarts: container_statuses(pod).map(|status| status.restart_count).fold(0, i32::saturating_add),
        created: pod.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second()),
        crashes: container_statuses(pod).filter_map(crash).collect(),
        containers: containers(pod)
            .map(|one| ContainerView { name: one.name.clone(), image: one.image.clone().unwrap_or_default() })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::view::listing;

    fn owned(name: &str, kind: &str, owner: &str) -> Value {
        let owner = json!({"apiVersion": "v1", "kind": kind, "name": owner, "uid": "u", "controller": true});
        json!({"metadata": {"name": name, "labels": {"pod-template-hash": "abc"}, "ownerReferences": [owner]}})
    }

    #[test]
    fn pods_stand_under_their_topmost_controller() {
        let mut objects = Snapshot::default();
        objects.deployments = listing(json!([
            {"metadata": {"name": "web"}, "spec": {"replicas": 2}},
            {"metadata": {"name": "idle"}, "spec": {"replicas": 0}},
        ]));
        objects.jobs = listing(json!([owned("backup-1", "CronJob", "backup")]));
        objects.pods = listing(json!([
            owned("web-abc-1", "ReplicaSet", "web-abc"),
            owned("backup-1-x", "Job", "backup-1"),
            owned("plain-1", "ReplicaSet", "plain"),
            {"metadata": {"name": "alone"}},
        ]));
        let all = workloads(&objects).workloads;
        let found: Vec<_> = all
            .iter()
            .map(|one| (one.owner.kind.as_str(), one.owner.name.as_str(), one.desired, one.pods.len()))
            .collect();
        let expected = [
            ("Pod", "alone", None, 1),
            ("CronJob", "backup", None, 1),
            ("Deployment", "idle", Some(0), 0),
            ("ReplicaSet", "plain", None, 1),
            ("Deployment", "web", Some(2), 1),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_pods_status_names_what_keeps_it_from_running() {
        let with = |phase: &str, ready: &str, state: Value| {
            let container = json!({"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
            let status = json!({"phase": phase, "conditions": [{"type": "Ready", "status": ready}], "containerStatuses": [container]});
            let pod = view(
                &serde_json::from_value(json!({"metadata": {}, "status": status})).unwrap(),
                &NodeStates::default(),
            );
            (pod.health, pod.status)
        };
        let waiting = |reason: &str| json!({"waiting": {"reason": reason}});
        let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
        for (found, health, status) in [
            (with("Running", "True", json!({"running": {}})), Health::Ready, "Running"),
            (with("Running", "False", json!({"running": {}})), Health::Waiting, "NotReady"),
            (with("Pending", "False", waiting("ContainerCreating")), Health::Waiting, "Pending"),
            (with("Running", "False", waiting("CrashLoopBackOff")), Health::Failing, "CrashLoopBackOff"),
            (with("Failed", "False", killed), Health::Failing, "OOMKilled"),
            (with("Succeeded", "False", json!({})), Health::Finished, "Completed"),
        ] {
            assert_eq!(found, (health, status.to_owned()));
        }
    }
}
