//! Claims, volumes and classes, and which volume suits which claim. The scheduler and the binder both match by this.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use k8s_openapi::api::core::v1::{
    NodeSelector, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimCondition,
    TopologySelectorTerm,
};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use litek8s_podspec::{self as podspec, Labels, quantity};
use litek8s_protocol::local_path;
use litek8s_protocol::local_path::config::{self, Config};
use litek8s_protocol::local_path::inventory::Generation;
use litek8s_protocol::local_path::placement::Placement;
use serde_json::{Value, json};

use crate::csi::Csi;
use crate::node::NodeInfo;
use crate::object::non_empty;
use crate::{Action, Key, Kind, LocalPath, Reference};

/// On a claim, by the scheduler: the node for which to provision.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// On a claim or a volume: the binding was not written by a user.
pub(crate) const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// On a class: `true` for the default. The second is the older name.
pub(crate) const IS_DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
/// The annotation that named the class before `storageClassName`; it takes precedence.
const LEGACY_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
/// How the field managers of kubectl, the manifests folder, Helm, Flux and Argo CD begin.
const MANIFEST_MANAGERS: [&str; 5] =
    ["kubectl", "litek8s-manifests", "helm", "kustomize-controller", "argocd"];

/// A PersistentVolumeClaim.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) reference: Reference,
    pub(crate) labels: Labels,
    pub(crate) annotations: Labels,
    pub(crate) controller_uid: Option<String>,
    /// Whether it belongs to a pod, and is deleted with that.
    pub(crate) is_ephemeral: bool,
    pub(crate) terminating: bool,
    /// `None` asks for the default class, an empty name for none.
    pub(crate) class: Option<String>,
    pub(crate) attributes_class: Option<String>,
    pub(crate) volume: Option<String>,
    pub(crate) size: Quantity,
    pub(crate) access_modes: Vec<String>,
    pub(crate) block: bool,
    pub(crate) selector: Option<LabelSelector>,
    pub(crate) has_data_source: bool,
    pub(crate) phase: String,
    /// `status.accessModes`.
    pub(crate) bound_access_modes: Vec<String>,
    pub(crate) conditions: Vec<PersistentVolumeClaimCondition>,
    /// Whether it asks for more than `status.capacity`.
    pub(crate) is_expanding: bool,
}

impl Claim {
    pub(crate) fn new(key: &Key, claim: PersistentVolumeClaim) -> Self {
        let reference = Reference::new(Kind::PersistentVolumeClaim, key, &claim.metadata);
        let (metadata, spec) = (claim.metadata, claim.spec.unwrap_or_default());
        let annotations = metadata.annotations.unwrap_or_default();
        let mut owners = metadata.owner_references.into_iter().flatten();
        let status = claim.status.unwrap_or_default();
        let size = spec.resources.and_then(|it| it.requests?.remove("storage")).unwrap_or_default();
        let capacity = status.capacity.and_then(|mut capacity| capacity.remove("storage"));
        Self {
            reference,
            labels: metadata.labels.unwrap_or_default(),
            is_ephemeral: owners.clone().any(|owner| owner.kind == "Pod"),
            controller_uid: owners.find(|owner| owner.controller == Some(true)).map(|owner| owner.uid),
            terminating: metadata.deletion_timestamp.is_some(),
            class: annotations.get(LEGACY_CLASS).cloned().or(spec.storage_class_name),
            attributes_class: non_empty(spec.volume_attributes_class_name),
            volume: non_empty(spec.volume_name),
            is_expanding: capacity.is_some_and(|it| quantity::units(&it) < quantity::units(&size)),
            size,
            access_modes: spec.access_modes.unwrap_or_default(),
            block: spec.volume_mode.as_deref() == Some("Block"),
            selector: spec.selector,
            has_data_source: spec.data_source.is_some() || spec.data_source_ref.is_some(),
            phase: status.phase.unwrap_or_default(),
            bound_access_modes: status.access_modes.unwrap_or_default(),
            conditions: status.conditions.unwrap_or_default(),
            annotations,
        }
    }

    pub(crate) fn class_name(&self) -> &str {
        self.class.as_deref().unwrap_or_default()
    }

    pub(crate) fn selected_node(&self) -> Option<&str> {
        self.annotations.get(SELECTED_NODE).map(String::as_str)
    }

    /// The `claimRef` of a volume that is bound to this claim.
    pub(crate) fn as_claim_ref(&self) -> Value {
        let Reference { key, uid, resource_version, .. } = &self.reference;
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": &*key.namespace, "name": &*key.name,
            "uid": uid, "resourceVersion": resource_version,
        })
    }
}

/// A PersistentVolume.
#[derive(Debug)]
pub(crate) struct Volume {
    pub(crate) reference: Reference,
    pub(crate) labels: Labels,
    pub(crate) annotations: Labels,
    pub(crate) finalizers: Vec<String>,
    pub(crate) terminating: bool,
    class: String,
    pub(crate) attributes_class: Option<String>,
    pub(crate) size: Quantity,
    pub(crate) access_modes: Vec<String>,
    block: bool,
    /// The claim that it is bound to, or reserved for if `claim_uid` is `None`.
    pub(crate) claim: Option<Key>,
    pub(crate) claim_uid: Option<String>,
    node_affinity: Option<NodeSelector>,
    pub(crate) reclaim_policy: String,
    /// `spec.local.path`.
    pub(crate) path: Option<String>,
    /// The driver and the handle.
    pub(crate) csi: Option<(String, String)>,
    /// Whether one of its field managers is a program that applies manifests.
    pub(crate) is_from_manifest: bool,
    pub(crate) phase: String,
}

impl Volume {
    pub(crate) fn new(key: &Key, volume: PersistentVolume) -> Self {
        let reference = Reference::new(Kind::PersistentVolume, key, &volume.metadata);
        let (metadata, spec) = (volume.metadata, volume.spec.unwrap_or_default());
        let annotations = metadata.annotations.unwrap_or_default();
        let mut managers = metadata.managed_fields.into_iter().flatten().filter_map(|entry| entry.manager);
        let claim = spec.claim_ref.as_ref().map(|claim| {
            Key::new(
                claim.namespace.as_deref().unwrap_or_default(),
                claim.name.as_deref().unwrap_or_default(),
            )
        });
        Self {
            reference,
            labels: metadata.labels.unwrap_or_default(),
            finalizers: metadata.finalizers.unwrap_or_default(),
            terminating: metadata.deletion_timestamp.is_some(),
            class: annotations.get(LEGACY_CLASS).cloned().or(spec.storage_class_name).unwrap_or_default(),
            attributes_class: non_empty(spec.volume_attributes_class_name),
            size: spec.capacity.and_then(|mut capacity| capacity.remove("storage")).unwrap_or_default(),
            access_modes: spec.access_modes.unwrap_or_default(),
            block: spec.volume_mode.as_deref() == Some("Block"),
            claim,
            claim_uid: non_empty(spec.claim_ref.and_then(|claim| claim.uid)),
            node_affinity: spec.node_affinity.and_then(|affinity| affinity.required),
            reclaim_policy: spec.persistent_volume_reclaim_policy.unwrap_or_default(),
            path: spec.local.map(|local| local.path),
            csi: spec.csi.map(|csi| (csi.driver, csi.volume_handle)),
            is_from_manifest: managers
                .any(|manager| MANIFEST_MANAGERS.iter().any(|name| manager.starts_with(name))),
            phase: volume.status.and_then(|status| status.phase).unwrap_or_default(),
            annotations,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.reference.key.name
    }

    /// Where it is, if it is of `local-path`.
    pub(crate) fn placement(&self) -> Placement<'_> {
        let directory = self.path.as_deref().unwrap_or_default();
        Placement { name: self.name(), annotations: &self.annotations, directory }
    }

    /// `None` unless it is of `local-path`.
    pub(crate) fn generation(&self) -> Option<Generation> {
        Generation::of(&self.annotations, self.path.as_ref()?)
    }

    pub(crate) fn is_reachable_from(&self, node: &NodeInfo) -> bool {
        self.node_affinity.as_ref().is_none_or(|it| podspec::matches_node_selector(it, &node.identity))
    }

    /// Whether it is reserved for this claim, or bound to it.
    pub(crate) fn refers_to(&self, claim: &Claim) -> bool {
        self.claim.as_ref() == Some(&claim.reference.key)
            && self.claim_uid.as_ref().is_none_or(|uid| *uid == claim.reference.uid)
    }

    /// Whether it is a `local-path` volume that is reserved for this claim. It then takes the claim's size and access modes:
    /// a directory has neither, and the claim would otherwise get an empty volume.
    fn adapts_to(&self, claim: &Claim) -> bool {
        self.annotations.contains_key(local_path::NODE) && self.claim_uid.is_none() && self.refers_to(claim)
    }

    /// Why it cannot serve a claim. Its class does not matter if it is reserved for the claim.
    pub(crate) fn mismatch(&self, claim: &Claim) -> Option<&'static str> {
        let is_fixed = !self.adapts_to(claim);
        let objections = [
            (self.terminating, "the volume is marked for deletion"),
            (
                is_fixed && quantity::units(&self.size) < quantity::units(&claim.size),
                "requested PV is too small",
            ),
            (self.class != claim.class_name() && !self.refers_to(claim), "storageClassName does not match"),
            (self.attributes_class != claim.attributes_class, "volumeAttributesClassName does not match"),
            (self.block != claim.block, "incompatible volumeMode"),
            (
                is_fixed && claim.access_modes.iter().any(|it| !self.access_modes.contains(it)),
                "incompatible accessMode",
            ),
        ];
        objections.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// The first half of a binding. The binder then writes the volume's name into the claim.
    pub(crate) fn bind_to(&self, claim: &Claim) -> Action {
        let mut patch = json!({"spec": {"claimRef": claim.as_claim_ref()}});
        if self.claim.is_none() {
            patch["metadata"] = json!({"annotations": {BOUND_BY_CONTROLLER: "yes"}});
        }
        if self.adapts_to(claim) {
            patch["spec"]["capacity"] = json!({"storage": claim.size});
            patch["spec"]["accessModes"] = json!(claim.access_modes);
        }
        Action::patch(&self.reference, patch)
    }
}

/// A StorageClass.
#[derive(Debug)]
pub(crate) struct Class {
    pub(crate) reference: Reference,
    pub(crate) provisioner: String,
    pub(crate) reclaim_policy: String,
    pub(crate) waits_for_consumer: bool,
    pub(crate) mount_options: Option<Vec<String>>,
    /// The parameter `nodePath`: the folder of its `local-path` volumes on every node.
    pub(crate) node_path: Option<String>,
    /// The parameter `pathPattern`: where in that folder.
    pub(crate) path_pattern: Option<String>,
    /// Its [`local_path::standby::ANNOTATION`].
    pub(crate) standby: Option<String>,
    /// The parameter or annotation `allowUnsafePathPattern`.
    pub(crate) allows_unsafe_path: bool,
    pub(crate) allows_expansion: Option<bool>,
    allowed_topologies: Vec<TopologySelectorTerm>,
    is_default: bool,
    creation_time: i64,
}

impl Class {
    pub(crate) fn new(key: &Key, class: StorageClass) -> Self {
        let reference = Reference::new(Kind::StorageClass, key, &class.metadata);
        let annotations = class.metadata.annotations.unwrap_or_default();
        let allows_unsafe_path = (class.parameters.iter().chain([&annotations]))
            .any(|all| all.get("allowUnsafePathPattern").is_some_and(|it| it == "true"));
        Self {
            reference,
            allows_expansion: class.allow_volume_expansion,
            provisioner: class.provisioner,
            reclaim_policy: class.reclaim_policy.unwrap_or_else(|| "Delete".to_owned()),
            waits_for_consumer: class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"),
            mount_options: class.mount_options,
            standby: annotations.get(local_path::standby::ANNOTATION).cloned(),
            allows_unsafe_path,
            path_pattern: non_empty(class.parameters.as_ref().and_then(|it| it.get("pathPattern").cloned())),
            node_path: non_empty(class.parameters.and_then(|mut parameters| parameters.remove("nodePath"))),
            allowed_topologies: class.allowed_topologies.unwrap_or_default(),
            is_default: IS_DEFAULT.iter().any(|key| annotations.get(*key).is_some_and(|it| it == "true")),
            creation_time: class.metadata.creation_timestamp.map_or(0, |time| time.0.as_second()),
        }
    }

    /// Whether anybody provisions its volumes.
    pub(crate) fn provisions(&self) -> bool {
        self.provisioner != "kubernetes.io/no-provisioner"
    }

    pub(crate) fn allows(&self, node: &NodeInfo) -> bool {
        let holds = |term: &TopologySelectorTerm| {
            let mut labels = term.match_label_expressions.iter().flatten();
            labels.all(|it| node.label(&it.key).is_some_and(|value| it.values.iter().any(|one| one == value)))
        };
        self.allowed_topologies.is_empty() || self.allowed_topologies.iter().any(holds)
    }
}

/// All claims, volumes and classes.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    pub(crate) local_path: LocalPath,
    /// By namespace.
    pub(crate) local_path_configs: BTreeMap<Arc<str>, Arc<Config>>,
    pub(crate) claims: BTreeMap<Key, Arc<Claim>>,
    pub(crate) volumes: BTreeMap<Arc<str>, Arc<Volume>>,
    /// The claim that each volume names, with the volume.
    pub(crate) claim_refs: BTreeSet<(Key, Arc<str>)>,
    pub(crate) classes: BTreeMap<Arc<str>, Arc<Class>>,
    /// Volumes whose `claimRef` the scheduler is writing, with the claim and the pod for which it does.
    pub(crate) assumed: BTreeMap<Arc<str>, (Key, Key)>,
    pub(crate) csi: Csi,
    /// For each claim without a volume, how often its provisioner has given up on each node.
    pub(crate) provisioning_failures: BTreeMap<Key, BTreeMap<String, u32>>,
}

impl Storage {
    pub(crate) fn class_of(&self, claim: &Claim) -> Option<&Class> {
        self.classes.get(claim.class_name()).map(|class| &**class)
    }

    /// Adds, replaces or removes a volume, and returns the earlier one.
    pub(crate) fn set_volume(&mut self, name: Arc<str>, volume: Option<&Arc<Volume>>) -> Option<Arc<Volume>> {
        let old = self.volumes.remove(&name);
        if let Some(claim) = old.as_ref().and_then(|old| old.claim.clone()) {
            self.claim_refs.remove(&(claim, name.clone()));
        }
        if let Some(volume) = volume {
            self.claim_refs.extend(volume.claim.clone().map(|claim| (claim, name.clone())));
            self.volumes.insert(name, volume.clone());
        }
        old
    }

    /// The volumes whose `claimRef` has a claim's name.
    pub(crate) fn naming<'a>(&'a self, claim: &Key) -> impl Iterator<Item = &'a Volume> + use<'a> {
        let claim = claim.clone();
        let from = self.claim_refs.range((claim.clone(), Arc::<str>::default())..);
        from.take_while(move |(key, _)| *key == claim)
            .filter_map(|(_, name)| self.volumes.get(name).map(|it| &**it))
    }

    pub(crate) fn local_path_config(&self) -> &Config {
        static NONE: LazyLock<Config> = LazyLock::new(Config::default);
        config::NAMESPACES.iter().find_map(|it| self.local_path_configs.get(*it)).map_or(&*NONE, |it| &**it)
    }

    /// The default class; of several the newest, then the first by name.
    pub(crate) fn default_class(&self) -> Option<&str> {
        let defaults = self.classes.iter().filter(|(_, class)| class.is_default);
        defaults.min_by_key(|(_, class)| Reverse(class.creation_time)).map(|(name, _)| &**name)
    }

    /// Whether the binder provisions the volumes of a class.
    pub(crate) fn is_built_in(&self, class: &Class) -> bool {
        self.local_path == LocalPath::BuiltIn && class.provisioner == local_path::PROVISIONER
    }

    /// The `local-path` volumes that are reserved for a claim's name.
    pub(crate) fn directories_for<'a>(&'a self, claim: &'a Claim) -> impl Iterator<Item = &'a Volume> {
        self.naming(&claim.reference.key).filter(|volume| volume.adapts_to(claim))
    }

    /// The volume that is reserved for a claim and can serve it. Of several directories, only a person knows the right one.
    pub(crate) fn reserved_for(&self, claim: &Claim) -> Option<&Volume> {
        if self.directories_for(claim).nth(1).is_some() {
            return None;
        }
        let key = &claim.reference.key;
        let assumed =
            self.assumed.iter().filter(|(_, to)| to.0 == *key).filter_map(|(name, _)| self.volumes.get(name));
        let mut volumes = self.naming(key).filter(|it| it.refers_to(claim)).chain(assumed.map(|it| &**it));
        volumes.find(|it| it.mismatch(claim).is_none())
    }

    /// The free volumes that can serve a claim: those with the fewest access modes first, then the smallest.
    pub(crate) fn available_for(&self, claim: &Claim) -> Vec<&Volume> {
        let suits = |volume: &&Volume| {
            volume.claim.is_none()
                && volume.phase == "Available"
                && !self.assumed.contains_key(volume.name())
                && volume.mismatch(claim).is_none()
                && claim.selector.as_ref().is_none_or(|it| podspec::matches_labels(it, &volume.labels))
        };
        let mut volumes: Vec<&Volume> = self.volumes.values().map(|volume| &**volume).filter(suits).collect();
        volumes.sort_by_cached_key(|volume| (volume.access_modes.len(), quantity::units(&volume.size)));
        volumes
    }
}
