//! The objects with their references in both directions, so that a question about one volume reads no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litek8s_store::ObjectKey;

use crate::attach::name::VolumeName;
use crate::attach::objects::{Attachment, Claim, ClaimKey, Driver, Health, Node, PersistentVolume, Pod};

/// A set of values for each key. No set is empty.
#[derive(Debug)]
pub(crate) struct Multimap<K, V>(BTreeMap<K, BTreeSet<V>>);

impl<K, V> Default for Multimap<K, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Clone, V: Ord + Clone> Multimap<K, V> {
    pub(crate) fn get<'a>(&'a self, key: &K) -> impl Iterator<Item = &'a V> + use<'a, K, V> {
        self.0.get(key).into_iter().flatten()
    }

    /// Adds or removes a pair.
    pub(crate) fn set(&mut self, key: &K, value: &V, is_present: bool) {
        if is_present {
            self.0.entry(key.clone()).or_default().insert(value.clone());
        } else if self.0.get_mut(key).is_some_and(|values| values.remove(value) && values.is_empty()) {
            self.0.remove(key);
        }
    }
}

/// A pod that needs a volume attached, and the PersistentVolume through which it does.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Consumer<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) persistent_volume: &'a str,
}

#[derive(Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) pods: BTreeMap<ObjectKey, Pod>,
    pub(crate) claims: BTreeMap<ClaimKey, Claim>,
    pub(crate) persistent_volumes: BTreeMap<Arc<str>, PersistentVolume>,
    pub(crate) drivers: BTreeMap<Arc<str>, Driver>,
    pub(crate) attachments: BTreeMap<Arc<str>, Attachment>,
    pub(crate) nodes: BTreeMap<Arc<str>, Node>,

    pub(crate) pods_by_claim: Multimap<ClaimKey, ObjectKey>,
    pub(crate) persistent_volumes_by_volume: Multimap<VolumeName, Arc<str>>,
    pub(crate) attachments_by_persistent_volume: Multimap<Arc<str>, Arc<str>>,
    pub(crate) attachments_by_node: Multimap<Arc<str>, Arc<str>>,
    /// The nodes whose status names a volume.
    pub(crate) nodes_by_volume: Multimap<VolumeName, Arc<str>>,
}

impl Cluster {
    fn persistent_volumes_of<'a>(
        &'a self,
        volume: &VolumeName,
    ) -> impl Iterator<Item = &'a PersistentVolume> + use<'a> {
        self.persistent_volumes_by_volume.get(volume).filter_map(|name| self.persistent_volumes.get(name))
    }

    pub(crate) fn volume_of(&self, persistent_volume: &str) -> Option<&VolumeName> {
        self.persistent_volumes.get(persistent_volume).map(|it| &it.volume)
    }

    /// Without a CSIDriver, it is.
    pub(crate) fn is_attach_required(&self, volume: &VolumeName) -> bool {
        self.drivers.get(volume.driver()).is_none_or(|driver| driver.attach_required)
    }

    /// Whether only one node may have it.
    pub(crate) fn is_exclusive(&self, volume: &VolumeName) -> bool {
        !self.persistent_volumes_of(volume).any(|it| it.is_shared)
    }

    pub(crate) fn consumers(&self, volume: &VolumeName) -> Vec<Consumer<'_>> {
        let mut consumers = Vec::new();
        for persistent in self.persistent_volumes_of(volume).filter(|_| self.is_attach_required(volume)) {
            let Some((key, uid)) = &persistent.claim else { continue };
            let is_bound = |claim: &&Claim| claim.uid == *uid && claim.persistent_volume == persistent.name;
            let Some(claim) = self.claims.get(key).filter(is_bound) else { continue };
            let pods = self.pods_by_claim.get(key).filter_map(|pod| self.pods.get(pod));
            let pods = pods.filter(|pod| {
                !pod.ephemeral.contains(key) || claim.controller_uid.as_ref() == Some(&pod.uid)
            });
            consumers.extend(pods.map(|pod| Consumer { pod, persistent_volume: &persistent.name }));
        }
        consumers
    }

    pub(crate) fn consumers_on(&self, volume: &VolumeName, node: &str) -> Vec<Consumer<'_>> {
        self.consumers(volume).into_iter().filter(|consumer| *consumer.pod.node == *node).collect()
    }

    /// A VolumeAttachment of any other name is not the controller's.
    pub(crate) fn attachment(&self, volume: &VolumeName, node: &str) -> Option<&Attachment> {
        self.attachments.get(volume.attachment(node).as_str())
    }

    /// The nodes that have a VolumeAttachment of a volume, or name it in their status.
    pub(crate) fn nodes_of(&self, volume: &VolumeName) -> BTreeSet<&Arc<str>> {
        let names = self
            .persistent_volumes_of(volume)
            .flat_map(|it| self.attachments_by_persistent_volume.get(&it.name));
        let attachments = names.filter_map(|name| self.attachments.get(name));
        attachments.map(|attachment| &attachment.node).chain(self.nodes_by_volume.get(volume)).collect()
    }

    /// The inverse of [`Cluster::nodes_of`].
    pub(crate) fn volumes_of(&self, node: &Arc<str>) -> BTreeSet<&VolumeName> {
        let attachments = self.attachments_by_node.get(node).filter_map(|name| self.attachments.get(name));
        let volumes = attachments.filter_map(|attachment| self.volume_of(&attachment.persistent_volume));
        volumes.chain(self.nodes.get(node).into_iter().flat_map(|node| node.volumes())).collect()
    }

    /// Whether a volume is in a node's `volumesAttached`.
    pub(crate) fn is_reported(&self, volume: &VolumeName, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|node| node.attached.contains(volume))
    }

    /// Another node that must give up an exclusive volume before `node` may mount it.
    pub(crate) fn other_holder(&self, volume: &VolumeName, node: &str) -> Option<&Arc<str>> {
        if !self.is_exclusive(volume) {
            return None;
        }
        // There are two attachments only if a write that had timed out took effect, or a person made one.
        let order = |node: &str| self.attachment(volume, node).map(|it| (it.created, &it.node));
        let precedes = |other: &str| {
            self.is_reported(volume, other)
                || order(other).is_some_and(|other| order(node).is_none_or(|own| other < own))
        };
        // Its pod and its attachment were deleted by force, or lost in a restore from a backup.
        let has_yet_to_unmount = |other: &str| {
            self.nodes.get(other).is_some_and(|it| it.health == Health::Ready && it.in_use.contains(volume))
                && self.consumers_on(volume, other).is_empty()
        };
        let mut others = self.nodes_of(volume).into_iter().filter(|other| ***other != *node);
        others.find(|other| has_yet_to_unmount(other) || (!self.is_reported(volume, node) && precedes(other)))
    }
}
