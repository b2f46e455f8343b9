//! What scheduling needs of a Pod. The spec is kept only until the pod has a node, unless it has claims.

mod parse;

use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaimTemplate, PodSpec, PodStatus, ResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use litek8s_podspec::{self as podspec, CPU, HostPort, Labels, MEMORY, Resources};

use crate::affinity::Terms;
use crate::object::non_empty;
use crate::{Key, Kind, Reference, SCHEDULER_NAME};
use parse::PartialPod;

/// What a container without a request counts as in scores, so that such pods do not pile up on one node.
const DEFAULT_REQUESTS: [(&str, i64); 2] = [(CPU, 100), (MEMORY, 200 << 20)];

/// A Pod.
#[derive(Debug)]
pub(crate) struct PodInfo {
    pub(crate) reference: Reference,
    pub(crate) labels: Labels,
    pub(crate) priority: i32,
    pub(crate) requests: Resources,
    /// The requests with [`DEFAULT_REQUESTS`] filled in.
    pub(crate) scored_requests: Resources,
    pub(crate) ports: Vec<HostPort>,
    pub(crate) affinity: Option<Box<Terms>>,
    pub(crate) claims: Vec<ClaimUse>,
    /// Present if it has claims, to find a node for their standbys. Only the fields of [`parse`].
    pub(crate) spec: Option<Box<PodSpec>>,
    pub(crate) node: Option<String>,
    /// In seconds since 1970.
    pub(crate) start_time: Option<i64>,
    pub(crate) terminating: bool,
    pub(crate) terminal: bool,
    /// Present if this scheduler is to find the pod a node now.
    pub(crate) pending: Option<Box<Pending>>,
}

/// A volume of a pod that is backed by a claim.
#[derive(Debug)]
pub(crate) struct ClaimUse {
    pub(crate) key: Key,
    /// Whether a container has been created with it.
    pub(crate) was_mounted: bool,
    /// Present for a generic ephemeral volume.
    pub(crate) template: Option<Box<PersistentVolumeClaimTemplate>>,
}

/// The rest of a pod that waits for a node.
#[derive(Debug)]
pub(crate) struct Pending {
    /// Only the fields of [`parse`].
    pub(crate) spec: PodSpec,
    pub(crate) controller: Option<(Kind, Key)>,
    /// In seconds since 1970.
    pub(crate) creation_time: i64,
    /// The message of the condition `PodScheduled`.
    pub(crate) message: Option<String>,
    pub(crate) nominated_node: Option<String>,
}

impl PodInfo {
    pub(crate) fn new(key: &Key, pod: PartialPod) -> Self {
        let pod = pod.into_api();
        let terminal = podspec::is_terminal(&pod);
        let (metadata, mut spec, status) =
            (pod.metadata, pod.spec.unwrap_or_default(), pod.status.unwrap_or_default());
        if let (Some(wanted), Some(actual)) = (&mut spec.resources, &status.resources) {
            let requests = Resources::from_list(wanted.requests.as_ref());
            let allocated = Resources::from_list(status.allocated_resources.as_ref());
            wanted.requests = Some(held(&requests, &allocated, actual, &status).to_list());
        }
        let claims = spec.volumes.iter().flatten().filter_map(|volume| {
            let name = podspec::claim_name(&key.name, volume)?;
            let template = volume.ephemeral.as_ref().and_then(|it| it.volume_claim_template.clone());
            Some(ClaimUse {
                key: Key::new(&key.namespace, &name),
                was_mounted: was_mounted(&volume.name, &spec, &status),
                template: template.map(Box::new),
            })
        });
        let mut info = Self {
            reference: Reference::new(Kind::Pod, key, &metadata),
            labels: metadata.labels.unwrap_or_default(),
            priority: spec.priority.unwrap_or(0),
            requests: podspec::requests_with(&spec, |container| held_by(container, &status)),
            scored_requests: podspec::requests_with(&spec, |it| with_defaults(held_by(it, &status))),
            ports: podspec::host_ports(&spec),
            affinity: spec.affinity.as_ref().and_then(|it| Terms::new(it, &key.namespace)).map(Box::new),
            claims: claims.collect(),
            spec: spec.volumes.iter().flatten().next().map(|_| Box::new(spec.clone())),
            node: non_empty(spec.node_name.clone()),
            start_time: status.start_time.as_ref().map(|time| time.0.as_second()),
            terminating: metadata.deletion_timestamp.is_some(),
            terminal,
            pending: None,
        };
        let is_ours = spec.scheduler_name.as_deref().is_none_or(|name| name == SCHEDULER_NAME);
        let is_gated = spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty());
        if is_ours && !is_gated && info.node.is_none() && !info.terminating && !terminal {
            let scheduled = status.conditions.into_iter().flatten().find(|it| it.type_ == "PodScheduled");
            info.pending = Some(Box::new(Pending {
                spec,
                controller: controller(key, metadata.owner_references.as_deref().unwrap_or_default()),
                creation_time: metadata.creation_timestamp.map_or(0, |time| time.0.as_second()),
                message: scheduled.and_then(|condition| condition.message),
                nominated_node: non_empty(status.nominated_node_name),
            }));
        }
        info
    }

    pub(crate) fn key(&self) -> &Key {
        &self.reference.key
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.reference.key.namespace
    }
}

fn was_mounted(volume: &str, spec: &PodSpec, status: &PodStatus) -> bool {
    let mut statuses = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    // A node sets up all volumes that have a mount before the first container.
    statuses.any(|it| it.container_id.is_some())
        && containers.flat_map(|it| it.volume_mounts.iter().flatten()).any(|mount| mount.name == volume)
}

/// What a container holds of its node.
fn held_by(container: &Container, status: &PodStatus) -> Resources {
    let wanted = podspec::container_requests(container);
    let mut statuses = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let Some(status_of_container) = statuses.find(|it| it.name == container.name) else { return wanted };
    let Some(actual) = &status_of_container.resources else { return wanted };
    held(&wanted, &Resources::from_list(status_of_container.allocated_resources.as_ref()), actual, status)
}

/// During a resize, the larger of the old and the new request, unless the node has refused the new one for good.
fn held(
    wanted: &Resources,
    allocated: &Resources,
    actual: &ResourceRequirements,
    status: &PodStatus,
) -> Resources {
    let mut held = Resources::from_list(actual.requests.as_ref());
    held.raise_to(allocated);
    let mut conditions = status.conditions.iter().flatten();
    if !conditions.any(|it| it.type_ == "PodResizePending" && it.reason.as_deref() == Some("Infeasible")) {
        held.raise_to(wanted);
    }
    held
}

fn with_defaults(requests: Resources) -> Resources {
    let or_default =
        |(name, default)| (name, Some(requests.get(name)).filter(|&it| it > 0).unwrap_or(default));
    DEFAULT_REQUESTS.into_iter().map(or_default).collect()
}

/// The pod's controller, if it is of a kind whose pods are spread by default.
fn controller(pod: &Key, owners: &[OwnerReference]) -> Option<(Kind, Key)> {
    let owner = owners.iter().find(|owner| owner.controller == Some(true))?;
    let kind = match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("v1", "ReplicationController") => Kind::ReplicationController,
        ("apps/v1", "ReplicaSet") => Kind::ReplicaSet,
        ("apps/v1", "StatefulSet") => Kind::StatefulSet,
        _ => return None,
    };
    Some((kind, Key::new(&pod.namespace, &owner.name)))
}
