//! Applies the change of one object to the [`Cluster`], and finds the items whose decision it can change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litek8s_store::{Object, ObjectKey};

use crate::attach::cluster::Cluster;
use crate::attach::name::VolumeName;
use crate::attach::objects::{Attachment, Claim, Driver, Node, Parsed, PersistentVolume, Pod};
use crate::attach::plan::Item;

const DRIVERS: (&str, &str) = ("storage.k8s.io", "csidrivers");
const NODES: (&str, &str) = ("", "nodes");
const PODS: (&str, &str) = ("", "pods");
const CLAIMS: (&str, &str) = ("", "persistentvolumeclaims");
const ATTACHMENTS: (&str, &str) = ("storage.k8s.io", "volumeattachments");
const VOLUMES: (&str, &str) = ("", "persistentvolumes");
/// The API group and the plural of each resource that is read.
pub(crate) const RESOURCES: [(&str, &str); 6] = [DRIVERS, NODES, PODS, CLAIMS, ATTACHMENTS, VOLUMES];

pub(crate) fn apply(cluster: &mut Cluster, key: &ObjectKey, object: Option<&Object>) -> BTreeSet<Item> {
    let mut update = Update { cluster, key, object, items: BTreeSet::new() };
    match (&*key.resource.group, &*key.resource.resource) {
        DRIVERS => update.driver(),
        NODES => update.node(),
        PODS => update.pod(),
        CLAIMS => update.claim(),
        ATTACHMENTS => update.attachment(),
        VOLUMES => update.persistent_volume(),
        _ => {}
    }
    update.items
}

struct Update<'a> {
    cluster: &'a mut Cluster,
    key: &'a ObjectKey,
    object: Option<&'a Object>,
    items: BTreeSet<Item>,
}

impl Update<'_> {
    fn driver(&mut self) {
        let name = &self.key.name;
        if !replace(&mut self.cluster.drivers, name, self.object.map(Driver::parse)).is_empty() {
            let volumes = self.cluster.persistent_volumes.values().map(|it| &it.volume);
            for volume in volumes.filter(|volume| *volume.driver() == **name) {
                self.items.extend(affected(self.cluster, volume, None));
            }
        }
    }

    fn node(&mut self) {
        let name = &self.key.name;
        let states = replace(&mut self.cluster.nodes, name, self.object.map(Node::parse));
        let mut volumes = BTreeSet::new();
        match states.as_slice() {
            [] => return,
            [(old, _), (new, _)] if old.health == new.health => {
                volumes.extend(old.attached.symmetric_difference(&new.attached).cloned());
                volumes.extend(old.in_use.symmetric_difference(&new.in_use).cloned());
            }
            _ => {
                volumes.extend(states.iter().flat_map(|(node, _)| node.volumes()).cloned());
                let pods = self.cluster.pods.values().filter(|pod| pod.node == *name);
                volumes.extend(pods.flat_map(|pod| volumes_of_pod(self.cluster, pod)).cloned());
            }
        }
        let node = self.cluster.nodes.get(name);
        for volume in &volumes {
            let is_named =
                node.is_some_and(|node| node.attached.contains(volume) || node.in_use.contains(volume));
            self.cluster.nodes_by_volume.set(volume, name, is_named);
            self.items.extend(affected(self.cluster, volume, Some(name)));
        }
        self.items.insert(Item::Node(name.clone()));
    }

    fn pod(&mut self) {
        for (pod, is_present) in replace(&mut self.cluster.pods, self.key, self.object.map(Pod::parse)) {
            for claim in &pod.claims {
                self.cluster.pods_by_claim.set(claim, self.key, is_present);
            }
            for volume in volumes_of_pod(self.cluster, &pod) {
                self.items.extend(affected(self.cluster, volume, Some(&pod.node)));
            }
        }
    }

    fn claim(&mut self) {
        let key = (self.key.namespace.clone(), self.key.name.clone());
        for (claim, _) in replace(&mut self.cluster.claims, &key, self.object.map(Claim::parse)) {
            if let Some(volume) = self.cluster.volume_of(&claim.persistent_volume) {
                self.items.extend(affected(self.cluster, volume, None));
            }
        }
    }

    fn attachment(&mut self) {
        let name = &self.key.name;
        for (it, is_present) in
            replace(&mut self.cluster.attachments, name, self.object.map(Attachment::parse))
        {
            self.cluster.attachments_by_node.set(&it.node, name, is_present);
            self.cluster.attachments_by_persistent_volume.set(&it.persistent_volume, name, is_present);
            if let Some(volume) = self.cluster.volume_of(&it.persistent_volume) {
                self.items.extend(affected(self.cluster, volume, Some(&it.node)));
            }
            self.items.insert(Item::Node(it.node));
        }
    }

    fn persistent_volume(&mut self) {
        let (name, parsed) = (&self.key.name, self.object.map(PersistentVolume::parse));
        for (it, is_present) in replace(&mut self.cluster.persistent_volumes, name, parsed) {
            self.cluster.persistent_volumes_by_volume.set(&it.volume, name, is_present);
            self.items.extend(affected(self.cluster, &it.volume, None));
        }
    }
}

/// Stores the new state of an object. If it differs, returns the old one with `false` and the new one with `true`, as
/// far as they exist. An object that cannot be read keeps its last state: taking it for deleted would detach volumes.
fn replace<K: Ord + Clone, T: Clone + PartialEq>(
    map: &mut BTreeMap<K, T>,
    key: &K,
    parsed: Option<Parsed<T>>,
) -> Vec<(T, bool)> {
    let Some(new) = parsed.unwrap_or(Ok(None)).ok().filter(|new| new.as_ref() != map.get(key)) else {
        return Vec::new();
    };
    let old = match &new {
        Some(new) => map.insert(key.clone(), new.clone()),
        None => map.remove(key),
    };
    old.map(|old| (old, false)).into_iter().chain(new.map(|new| (new, true))).collect()
}

fn volumes_of_pod<'a>(cluster: &'a Cluster, pod: &'a Pod) -> impl Iterator<Item = &'a VolumeName> {
    pod.claims.iter().filter_map(|claim| cluster.volume_of(&cluster.claims.get(claim)?.persistent_volume))
}

/// The items that depend on a volume's state on one node, or on all. Only the nodes of an exclusive volume depend on
/// each other.
fn affected(cluster: &Cluster, volume: &VolumeName, node: Option<&Arc<str>>) -> Vec<Item> {
    let others = (node.is_none() || cluster.is_exclusive(volume)).then(|| cluster.nodes_of(volume));
    let nodes = others.into_iter().flatten().chain(node).cloned().map(Item::Node);
    nodes.chain([Item::Volume(volume.text().clone())]).collect()
}
