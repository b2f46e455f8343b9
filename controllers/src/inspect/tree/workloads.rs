//! The workloads of each namespace with their pods, by the controller in each object's owner references. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use kube::{Resource, ResourceExt};
use serde::Serialize;

use crate::inspect::node_state::{NodeStates, stand_in_for};

/// The objects that own pods, and the pods.
#[derive(Debug, Default)]
pub(in crate::inspect) struct Workloads {
    pub(in crate::inspect) deployments: Vec<Deployment>,
    pub(in crate::inspect) stateful_sets: Vec<StatefulSet>,
    pub(in crate::inspect) daemon_sets: Vec<DaemonSet>,
    pub(in crate::inspect) cron_jobs: Vec<CronJob>,
    pub(in crate::inspect) replica_sets: Vec<ReplicaSet>,
    pub(in crate::inspect) jobs: Vec<Job>,
    pub(in crate::inspect) pods: Vec<Pod>,
}

/// A workload or a pod.
#[derive(Debug, Serialize)]
pub(super) struct Workload {
    pub(super) kind: String,
    pub(super) name: String,
    /// In words.
    pub(super) status: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) owns: Vec<Workload>,
}

/// Objects whose owner has not been added yet, by namespace and the owner's UID.
#[derive(Default)]
struct Unclaimed(BTreeMap<(String, Option<String>), Vec<Workload>>);

impl Unclaimed {
    /// Adds objects with what they own. An object without a status is left out unless it owns something.
    fn add<K: Resource<DynamicType = ()>>(&mut self, objects: &[K], status: impl Fn(&K) -> Option<String>) {
        for object in objects {
            let namespace = object.namespace().unwrap_or_default();
            let owns = object
                .uid()
                .and_then(|uid| self.0.remove(&(namespace.clone(), Some(uid))))
                .unwrap_or_default();
            let Some(status) =
                status(object).or_else(|| (!owns.is_empty()).then(|| "scaled to 0".to_owned()))
            else {
                continue;
            };
            let owner = object.owner_references().iter().find(|owner| owner.controller == Some(true));
            let workload =
                Workload { kind: K::kind(&()).into_owned(), name: object.name_any(), status, owns };
            self.0.entry((namespace, owner.map(|owner| owner.uid.clone()))).or_default().push(workload);
        }
    }
}

/// By namespace. An object whose owner is of another kind, or is gone, stands at the top.
pub(super) fn by_namespace(all: &Workloads, states: &NodeStates) -> BTreeMap<String, Vec<Workload>> {
    let ready = |ready: Option<i32>, wanted: Option<i32>| {
        Some(format!("{}/{} ready", ready.unwrap_or(0), wanted.unwrap_or(1)))
    };
    let mut unclaimed = Unclaimed::default();
    unclaimed.add(&all.pods, |pod| Some(pod_status(pod, states)));
    unclaimed.add(&all.replica_sets, |set| {
        let wanted = set.spec.replicas;
        let owned = !set.owner_references().is_empty();
        // A Deployment keeps its earlier ReplicaSets.
        ready(set.status.as_ref().and_then(|status| status.ready_replicas), wanted)
            .filter(|_| !owned || wanted != Some(0))
    });
    unclaimed.add(&all.jobs, |job| Some(job_status(job)));
    unclaimed.add(&all.deployments, |one| {
        let wanted = one.spec.replicas;
        ready(one.status.as_ref().and_then(|status| status.ready_replicas), wanted)
    });
    unclaimed.add(&all.stateful_sets, |one| {
        let wanted = one.spec.replicas;
        ready(one.status.as_ref().and_then(|status| status.ready_replicas), wanted)
    });
    unclaimed.add(&all.daemon_sets, |one| {
        let status = one.status.clone().unwrap_or_default();
        ready(Some(status.number_ready), Some(status.desired_number_scheduled))
    });
    unclaimed.add(&all.cron_jobs, |one| Some(cron_job_status(one)));
    let mut namespaces: BTreeMap<String, Vec<Workload>> = BTreeMap::new();
    for ((namespace, _), workloads) in unclaimed.0 {
        namespaces.entry(namespace).or_default().extend(workloads);
    }
    for workloads in namespaces.values_mut() {
        workloads
            .sort_by(|a, b| (a.kind == "Pod", &a.kind, &a.name).cmp(&(b.kind == "Pod", &b.kind, &b.name)));
    }
    namespaces
}

fn job_status(job: &Job) -> String {
    let status = job.status.clone().unwrap_or_default();
    let mut holding = status.conditions.into_iter().flatten().filter(|condition| condition.status == "True");
    match holding.find(|condition| ["Complete", "Failed", "Suspended"].contains(&condition.type_.as_str())) {
        Some(condition) => condition.type_,
        None => format!("{} active, {} succeeded", status.active.unwrap_or(0), status.succeeded.unwrap_or(0)),
    }
}

fn cron_job_status(cron_job: &CronJob) -> String {
    let spec = &cron_job.spec;
    let suspended = if spec.suspend == Some(true) { ", suspended" } else { "" };
    format!("{}{suspended}", spec.schedule)
}

/// The state as `kubectl get pods` has it, the node and the address.
fn pod_status(pod: &Pod, states: &NodeStates) -> String {
    let status = pod.status.clone().unwrap_or_default();
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let mut waiting =
        containers.filter_map(|container| container.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    let false_condition = |kind: &str| {
        status
            .conditions
            .iter()
            .flatten()
            .find(|condition| condition.type_ == kind && condition.status != "True")
    };
    let unscheduled = false_condition("PodScheduled").and_then(|condition| condition.reason.as_deref());
    let failed_host = states.failed_host(pod);
    let state = match status.phase.as_deref().unwrap_or("Pending") {
        _ if pod.metadata.deletion_timestamp.is_some() => "Terminating",
        _ if failed_host.is_some() => "Unknown",
        phase => status.reason.as_deref().or(waiting.next()).or(unscheduled).unwrap_or(phase),
    };
    let unready = (state == "Running" && false_condition("Ready").is_some()).then(|| "not ready".to_owned());
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
    let node = node.map(|node| match failed_host {
        Some(host) => format!("on {node} ({})", host.state),
        None => format!("on {node}"),
    });
    let stand_in = stand_in_for(pod).map(|pod| format!("stand-in for {pod}"));
    let parts: Vec<String> = [Some(state.to_owned()), unready, node, status.pod_ip.clone(), stand_in]
        .into_iter()
        .flatten()
        .collect();
    parts.join(", ")
}
