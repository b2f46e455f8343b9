//! What scheduling needs of a Node.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use litek8s_podspec::{Labels, Resources};
use litek8s_protocol::local_path;
use litek8s_protocol::local_path::inventory::{GENERATION_PREFIX, Inventory};
use litek8s_protocol::local_path::space::Space;
use litek8s_protocol::local_path::standby::node::{Assignment, SUPPORTED, assignments};

use crate::fault::{Fault, NETWORK_UNAVAILABLE_TAINT};
use crate::{Key, Kind, Reference};

/// The condition that is `False` on a node whose agent runs no pods.
const RUNTIME_READY: &str = "ContainerRuntimeReady";
/// The condition that is `True` on a node whose kernel cannot serve pods.
const KERNEL_FEATURE_MISSING: &str = "litek8s.dev/KernelFeatureMissing";
/// Taint of a Node: it keeps new pods off a node whose kernel lacks a required feature.
///
/// It follows from the condition a moment later.
pub(crate) const KERNEL_FEATURE_MISSING_TAINT: &str = "litek8s.dev/kernel-feature-missing";

/// A Node.
#[derive(Debug)]
pub(crate) struct NodeInfo {
    pub(crate) reference: Reference,
    /// The Node with only its name and labels, for selectors.
    pub(crate) identity: Node,
    /// Without the one that `fault` stands for.
    pub(crate) taints: Vec<Taint>,
    pub(crate) unschedulable: bool,
    pub(crate) lacks_runtime: bool,
    pub(crate) lacks_kernel_feature: bool,
    pub(crate) fault: Option<Fault>,
    pub(crate) allocatable: Resources,
    /// Sizes in bytes, by each name of an image.
    pub(crate) images: BTreeMap<String, i64>,
    pub(crate) local_path: LocalPathState,
    /// The room for `local-path` volumes. It changes no filter's answer, and gives the binder nothing to do.
    pub(crate) space: Space,
    /// Whether its agent can send and keep standby copies.
    pub(crate) keeps_standbys: bool,
    /// What it is to do for them, by group.
    pub(crate) assignments: BTreeMap<String, Assignment>,
}

/// The annotations of [`local_path`] on a Node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LocalPathState {
    /// Where the node keeps volumes.
    pub(crate) directory: Option<String>,
    /// Paths to delete, by volume.
    pub(crate) requests: BTreeMap<String, String>,
    /// The node's answers, by volume.
    pub(crate) answers: BTreeMap<String, String>,
    /// The volumes in its trash, separated by commas.
    pub(crate) trash: String,
    /// Paths to take out of the trash, by volume.
    pub(crate) restores: BTreeMap<String, String>,
    /// Generations to record, by volume.
    pub(crate) generations: BTreeMap<String, String>,
    pub(crate) inventory: Inventory,
}

impl NodeInfo {
    pub(crate) fn new(key: &Key, node: Node) -> Self {
        let reference = Reference::new(Kind::Node, key, &node.metadata);
        let (spec, status) = (node.spec.unwrap_or_default(), node.status.unwrap_or_default());
        let mut conditions = status.conditions.iter().flatten();
        let faults = Vec::from_iter(conditions.clone().filter_map(Fault::of));
        let mut taints = spec.taints.unwrap_or_default();
        if faults.contains(&Fault::NoMeshPath) {
            taints.retain(|taint| taint.key != NETWORK_UNAVAILABLE_TAINT || taint.effect != "NoSchedule");
        }
        let images = status.images.into_iter().flatten().flat_map(|image| {
            let size = image.size_bytes.unwrap_or(0).max(0);
            image.names.into_iter().flatten().map(move |name| (name, size))
        });
        let annotations = node.metadata.annotations.unwrap_or_default();
        let metadata = ObjectMeta {
            name: Some(key.name.to_string()),
            labels: node.metadata.labels,
            ..ObjectMeta::default()
        };
        Self {
            reference,
            identity: Node { metadata, spec: None, status: None },
            taints,
            fault: faults.into_iter().max(),
            unschedulable: spec.unschedulable == Some(true),
            lacks_kernel_feature: conditions
                .clone()
                .any(|it| it.type_ == KERNEL_FEATURE_MISSING && it.status == "True"),
            lacks_runtime: conditions.any(|it| it.type_ == RUNTIME_READY && it.status == "False"),
            allocatable: Resources::from_list(status.allocatable.as_ref()),
            images: images.collect(),
            local_path: LocalPathState::new(&annotations),
            space: Space::of(&annotations),
            keeps_standbys: annotations.get(SUPPORTED).is_some_and(|value| value == "true"),
            assignments: assignments(&annotations),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.reference.key.name
    }

    pub(crate) fn labels(&self) -> &Labels {
        static NONE: Labels = Labels::new();
        self.identity.metadata.labels.as_ref().unwrap_or(&NONE)
    }

    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.labels().get(key).map(String::as_str)
    }

    /// Whether every filter gives the same answer for both. It does after a heartbeat.
    pub(crate) fn filters_alike(&self, other: &Self) -> bool {
        self.identity == other.identity
            && self.taints == other.taints
            && self.unschedulable == other.unschedulable
            && self.lacks_runtime == other.lacks_runtime
            && self.lacks_kernel_feature == other.lacks_kernel_feature
            && self.fault == other.fault
            && self.allocatable == other.allocatable
            && self.local_path.directory == other.local_path.directory
    }
}

impl LocalPathState {
    fn new(annotations: &Labels) -> Self {
        let under = |prefix: &str| {
            let all = annotations.iter();
            all.filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())))
                .collect()
        };
        let is_usable = |path: &&String| local_path::is_absolute(path);
        Self {
            directory: annotations.get(local_path::DIRECTORY).filter(is_usable).cloned(),
            requests: under(local_path::DELETE_PREFIX),
            answers: under(local_path::DELETED_PREFIX),
            trash: annotations.get(local_path::TRASH).cloned().unwrap_or_default(),
            restores: under(local_path::RESTORE_PREFIX),
            generations: under(GENERATION_PREFIX),
            inventory: Inventory::of(annotations),
        }
    }
}
