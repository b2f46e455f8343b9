//! What CSI drivers publish for the scheduler: where they run, how many volumes a node takes, and where there is space.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::storage::v1::{CSINode, CSIStorageCapacity, VolumeAttachment};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use litek8s_podspec::{Labels, matches_labels, quantity};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// A kind of `storage.k8s.io` that the scheduler reads and never writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CsiKind {
    /// CSIDriver.
    Driver,
    /// CSINode.
    Node,
    /// CSIStorageCapacity.
    StorageCapacity,
    /// VolumeAttachment.
    VolumeAttachment,
}

impl CsiKind {
    /// All kinds.
    pub const ALL: &[Self] = &[Self::Driver, Self::Node, Self::StorageCapacity, Self::VolumeAttachment];

    /// The API group and the plural name.
    pub fn resource(self) -> (&'static str, &'static str) {
        let plural = match self {
            Self::Driver => "csidrivers",
            Self::Node => "csinodes",
            Self::StorageCapacity => "csistoragecapacities",
            Self::VolumeAttachment => "volumeattachments",
        };
        ("storage.k8s.io", plural)
    }

    /// The kind of a resource, if it is one of these.
    pub fn of_resource(group: &str, plural: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.resource() == (group, plural))
    }
}

/// The `spec` of a CSIDriver.
#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Driver {
    storage_capacity: bool,
    prevent_pod_scheduling_if_missing: bool,
}

/// A CSIStorageCapacity that some node can use.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Capacity {
    class: String,
    topology: LabelSelector,
    /// The largest volume that can be made, in bytes.
    max_size: i64,
}

/// The drivers of a CSINode, each with the number of volumes that it takes.
type Limits = BTreeMap<String, Option<usize>>;

/// The new state of an object; `None` if it is gone or says nothing.
#[derive(Debug)]
pub(crate) enum CsiObject {
    Driver(Option<Driver>),
    Node(Option<Limits>),
    Capacity(Option<Capacity>),
    /// The node and the PersistentVolume.
    Attachment(Option<(String, String)>),
}

impl CsiObject {
    pub(crate) fn parse(kind: CsiKind, json: Option<&[u8]>) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct CsiDriver {
            spec: Option<Driver>,
        }
        fn read<T: DeserializeOwned>(json: Option<&[u8]>) -> serde_json::Result<Option<T>> {
            json.map(serde_json::from_slice).transpose()
        }
        Ok(match kind {
            CsiKind::Driver => Self::Driver(read::<CsiDriver>(json)?.and_then(|driver| driver.spec)),
            CsiKind::Node => Self::Node(read::<CSINode>(json)?.map(|node| {
                let drivers = node.spec.drivers.into_iter();
                drivers
                    .map(|it| (it.name, it.allocatable.and_then(|it| usize::try_from(it.count?).ok())))
                    .collect()
            })),
            CsiKind::StorageCapacity => Self::Capacity(read::<CSIStorageCapacity>(json)?.and_then(|it| {
                let max_size = quantity::units(&it.maximum_volume_size.or(it.capacity)?);
                Some(Capacity { class: it.storage_class_name, topology: it.node_topology?, max_size })
            })),
            CsiKind::VolumeAttachment => Self::Attachment(
                read::<VolumeAttachment>(json)?
                    .and_then(|it| Some((it.spec.node_name, it.spec.source.persistent_volume_name?))),
            ),
        })
    }
}

/// All objects of the [`CsiKind`]s.
#[derive(Debug, Default)]
pub(crate) struct Csi {
    drivers: BTreeMap<Arc<str>, Driver>,
    nodes: BTreeMap<Arc<str>, Limits>,
    /// By namespace and name.
    capacities: BTreeMap<(Arc<str>, Arc<str>), Capacity>,
    /// The node of each VolumeAttachment.
    attachment_nodes: BTreeMap<Arc<str>, String>,
    /// The PersistentVolume of each VolumeAttachment, by node and name.
    attachments: BTreeMap<(String, Arc<str>), String>,
}

impl Csi {
    /// Takes the new state of an object. Returns whether that may let a pod fit.
    pub(crate) fn apply(&mut self, namespace: &Arc<str>, name: Arc<str>, object: &CsiObject) -> bool {
        fn update<K: Ord, V: Clone + PartialEq>(map: &mut BTreeMap<K, V>, key: K, value: Option<&V>) -> bool {
            let has_changed = map.remove(&key).as_ref() != value;
            map.extend(value.map(|value| (key, value.clone())));
            has_changed
        }
        match object {
            CsiObject::Driver(driver) => update(&mut self.drivers, name, driver.as_ref()),
            CsiObject::Node(limits) => update(&mut self.nodes, name, limits.as_ref()),
            CsiObject::Capacity(it) => update(&mut self.capacities, (namespace.clone(), name), it.as_ref()),
            CsiObject::Attachment(Some((node, volume))) => {
                self.attachment_nodes.insert(name.clone(), node.clone());
                self.attachments.insert((node.clone(), name), volume.clone());
                false
            }
            CsiObject::Attachment(None) => self
                .attachment_nodes
                .remove(&name)
                .and_then(|node| self.attachments.remove(&(node, name)))
                .is_some(),
        }
    }

    /// Whether a node lacks a driver that asks to keep pods away from such nodes.
    pub(crate) fn is_missing(&self, driver: &str, node: &str) -> bool {
        self.drivers.get(driver).is_some_and(|it| it.prevent_pod_scheduling_if_missing)
            && self.nodes.get(node).is_none_or(|limits| !limits.contains_key(driver))
    }

    /// How many volumes of a driver a node takes.
    pub(crate) fn limit(&self, driver: &str, node: &str) -> Option<usize> {
        *self.nodes.get(node)?.get(driver)?
    }

    /// The PersistentVolumes that have a VolumeAttachment for a node.
    pub(crate) fn attached_to<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a str> {
        let from = self.attachments.range((node.to_owned(), Arc::<str>::from(""))..);
        from.take_while(move |((on, _), _)| on == node).map(|(_, volume)| volume.as_str())
    }

    /// Whether a volume of `size` bytes can be made for a node with these labels, as far as the driver says (KEP-1472).
    pub(crate) fn has_capacity(&self, driver: &str, class: &str, size: i64, labels: &Labels) -> bool {
        let suffices =
            |it: &Capacity| it.class == class && it.max_size >= size && matches_labels(&it.topology, labels);
        self.drivers.get(driver).is_none_or(|it| !it.storage_capacity)
            || self.capacities.values().any(suffices)
    }
}
