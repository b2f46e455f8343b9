//! What a notification treats differently from a report. `doctor` lists a finding separately if it has a fix of its own,
//! and also explains why an application that is just starting does not answer. Neither deserves a message. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::inspect::objects::{container_statuses, is_pod_ready, node_condition, title};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use litek8s_podspec::matches_node;

use super::keys::{parts, pod, workload};
use crate::{Finding, Snapshot, claims, services, stranded};

/// How long a container may take to become ready: the default `progressDeadlineSeconds` of a Deployment.
const START_TIME: SignedDuration = SignedDuration::from_mins(10);
/// The reasons of a Service none of whose pods is ready.
const UNSERVED: [&str; 3] = ["NoReadyPod", "NoEndpoints", "NoReadyEndpoint"];
/// The reasons of a pod that may be waiting for the room, the port or the volume of its predecessor.
const BLOCKED: [&str; 3] = ["Unschedulable", "FailedMount", "FailedAttachVolume"];
/// The conditions under which a node evicts pods and takes no new ones.
const PRESSURES: [&str; 3] = ["DiskPressure", "MemoryPressure", "PIDPressure"];

pub(super) struct Causes<'a> {
    cluster: &'a Snapshot,
    /// For each workload that has one: a failed node with one of its pods.
    failed_hosts: BTreeMap<String, &'a str>,
    /// For each workload that has one: the title of a node that has evicted one of its pods, and is still under pressure.
    evicting: BTreeMap<String, String>,
    /// The workloads with a pod that is stopping, and is not late yet.
    replacing: BTreeSet<String>,
}

impl<'a> Causes<'a> {
    pub(super) fn new(cluster: &'a Snapshot) -> Self {
        let (mut failed_hosts, mut evicting, mut replacing) =
            (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for pod in cluster.pods.iter() {
            let is_evicted = pod.status.as_ref().is_some_and(|it| it.reason.as_deref() == Some("Evicted"));
            let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
            if let Some(host) = cluster.states.failed_host(pod) {
                failed_hosts.insert(workload(cluster, pod), host.name.as_str());
            } else if is_evicted {
                let cause = PRESSURES.iter().find_map(|kind| pressed(cluster, node, kind));
                evicting.extend(cause.map(|cause| (workload(cluster, pod), cause)));
            } else if pod.metadata.deletion_timestamp.as_ref().is_some_and(|end| end.0 > cluster.now) {
                replacing.insert(workload(cluster, pod));
            }
        }
        Self { cluster, failed_hosts, evicting, replacing }
    }

    /// The finding as a consequence of the failed machine, the full disk or the pods that explain it.
    pub(super) fn link(&self, finding: Finding) -> Finding {
        if let Some(node) = self.failed_node(&finding).filter(|_| finding.cause().is_none()) {
            return finding.caused_by(node);
        }
        let (cluster, object) = (self.cluster, finding.object.as_str());
        let causes = match finding.reason.as_str() {
            "DiskNearlyFull" => Vec::from_iter(
                object.strip_prefix("Server ").and_then(|it| pressed(cluster, it, "DiskPressure")),
            ),
            "PodFailed" => Vec::from_iter(self.evicting.get(object).cloned()),
            "Unschedulable" => Vec::from_iter(self.full_node(&finding)),
            _ => self.unready_backends(&finding).into_iter().map(title).collect(),
        };
        finding.following(causes)
    }

    /// For a pod that cannot be scheduled: a node that would fit, but is tainted because it is under pressure.
    fn full_node(&self, finding: &Finding) -> Option<String> {
        let pod =
            pod(self.cluster, &finding.object).filter(|_| finding.message.contains("untolerated taint"))?;
        let spec = pod.spec.as_ref()?;
        let mut fitting = self.cluster.nodes.iter().filter(|node| matches_node(spec, node));
        fitting
            .find_map(|node| PRESSURES.iter().find_map(|kind| pressed(self.cluster, &node.name_any(), kind)))
    }

    fn failed_node(&self, finding: &Finding) -> Option<&'a str> {
        let (cluster, object) = (self.cluster, finding.object.as_str());
        let of_claim = |claim: &str| {
            let (namespace, name) = claim.rsplit(' ').next()?.split_once('/')?;
            stranded::failed_holder(cluster, cluster.claims.named(namespace, name)?)
        };
        let node = match (finding.reason.as_str(), pod(cluster, object)) {
            ("ServerDown", _) => cluster.states.failed(object.strip_prefix("Server ")?),
            ("NotReplaced", Some(pod)) => cluster.states.failed_host(pod),
            ("VolumeOnLostNode", Some(pod)) => claims::of(pod).find_map(|claim| of_claim(&claim)),
            ("VolumeOnLostNode" | "NoAutomaticFailover" | "BackupFailed", None) => of_claim(object),
            // The replacement for a pod on that node fits nowhere else.
            ("Unschedulable", Some(pod)) => return self.failed_hosts.get(&workload(cluster, pod)).copied(),
            _ => None,
        };
        node.map(|node| node.name.as_str())
    }

    /// For a Service without an endpoint: its pods, if none of them is ready and staying.
    fn unready_backends(&self, finding: &Finding) -> Vec<&'a Pod> {
        let service = parts(&finding.object)
            .filter(|(kind, ..)| *kind == "Service" && UNSERVED.contains(&finding.reason.as_str()))
            .and_then(|(_, namespace, name)| self.cluster.services.named(namespace, name));
        let pods = service.map(|it| services::selected(it, &self.cluster.pods)).unwrap_or_default();
        let serves = |pod: &&Pod| is_pod_ready(pod) && pod.metadata.deletion_timestamp.is_none();
        if pods.iter().any(serves) { Vec::new() } else { pods }
    }

    /// Whether a finding without a cause only shows that pods are starting or being replaced.
    pub(super) fn is_starting(&self, finding: &Finding) -> bool {
        let Some(pod) = pod(self.cluster, &finding.object) else {
            return !self.unready_backends(finding).is_empty();
        };
        let is_recent = |time: Timestamp| self.cluster.now.duration_since(time) < START_TIME;
        match finding.reason.as_str() {
            // After a reboot, the pod is old and its containers are new.
            "PodNotReady" | "PullingImage" => {
                let unready = container_statuses(pod).filter(|container| !container.ready);
                let first_start = unready
                    .filter_map(|one| Some(one.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0))
                    .min();
                first_start.or(pod.creation_timestamp().map(|time| time.0)).is_some_and(is_recent)
            }
            reason => BLOCKED.contains(&reason) && self.replacing.contains(&workload(self.cluster, pod)),
        }
    }
}

/// The title of the node, if it has this condition.
fn pressed(cluster: &Snapshot, node: &str, kind: &str) -> Option<String> {
    let node = cluster.nodes.named("", node)?;
    node_condition(node, kind).filter(|found| found.status == "True").map(|_| title(node))
}
