//! The workloads of each namespace with their pods, by the controller in each object's owner references. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use kube::{Resource, ResourceExt};

use crate::inspect::network::Item;
use crate::inspect::node_state::{NodeStates, stand_in_for};
use crate::inspect::objects::{controller, pod_condition, pod_state};
use crate::inspect::snapshot::{Listed, Snapshot};

/// Objects whose owner has not been added yet, by namespace and the owner's UID.
#[derive(Default)]
struct Unclaimed(BTreeMap<(String, Option<String>), Vec<Item>>);

impl Unclaimed {
    /// Adds objects with what they own. An object without a status is left out unless it owns something.
    fn add<K: Resource<DynamicType = ()>>(
        &mut self,
        objects: &Listed<K>,
        status: impl Fn(&K) -> Option<String>,
    ) {
        for object in objects.iter() {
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
            let owner = controller(object.meta());
            let workload = Item::new(&K::kind(&()), object.name_any(), status).owning(owns);
            self.0.entry((namespace, owner.map(|owner| owner.uid.clone()))).or_default().push(workload);
        }
    }
}

/// By namespace. An object whose owner is of another kind, or is gone, stands at the top.
pub(super) fn by_namespace(all: &Snapshot) -> BTreeMap<String, Vec<Item>> {
    let ready = |ready: Option<i32>, wanted: Option<i32>| {
        Some(format!("{}/{} ready", ready.unwrap_or(0), wanted.unwrap_or(1)))
    };
    let mut unclaimed = Unclaimed::default();
    unclaimed.add(&all.pods, |pod| Some(pod_status(pod, &all.states)));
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
    let mut namespaces: BTreeMap<String, Vec<Item>> = BTreeMap::new();
    for ((namespace, _), workloads) in unclaimed.0 {
        namespaces.entry(namespace).or_default().extend(workloads);
    }
    for workloads in namespaces.values_mut() {
        workloads.sort_by(|a, b| a.order().cmp(&b.order()));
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
    let failed_host = states.failed_host(pod);
    let is_unknown = failed_host.is_some() && pod.metadata.deletion_timestamp.is_none();
    let state = if is_unknown { "Unknown" } else { pod_state(pod) };
    let unready =
        pod_condition(pod, "Ready", "False").filter(|_| state == "Running").map(|_| "not ready".to_owned());
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.clone());
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
    let node = node.map(|node| match failed_host {
        Some(host) => format!("on {node} ({})", host.state),
        None => format!("on {node}"),
    });
    let stand_in = stand_in_for(pod).map(|pod| format!("stand-in for {pod}"));
    let parts: Vec<String> =
        [Some(state.to_owned()), unready, node, address, stand_in].into_iter().flatten().collect();
    parts.join(", ")
}
