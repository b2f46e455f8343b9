//! The attach and detach controller as pure code: which CSI volume gets a VolumeAttachment for which node, and when it
//! loses it. The driver's external-attacher does the rest.
//!
//! A node mounts a volume only if one revision of its Node lists it both in `volumesInUse`, which the node writes, and in
//! `volumesAttached`, which is written here. A detach begins by taking it out of `volumesAttached`, on the condition that
//! the Node has not changed. So of a mount and a detach that race, only one goes on.
//!
//! The caller passes every change to [`AttachDetach::apply`] and syncs the [`Item`]s that it returns. Two syncs of one
//! item must not overlap, and each must see the writes of those before. That orders all attaches of a volume, and all
//! reports and detaches of a node. A new leader needs only the objects; its timers start again.

mod name;
mod objects;
mod plan;

mod cluster;
mod index;

mod node;
mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use litek8s_store::{GroupResource, Object, ObjectKey, View};

use cluster::Cluster;
pub use objects::AttachedVolume;
pub use plan::{Event, Item, Plan};

/// The controller's state.
#[derive(Debug, Default)]
pub struct AttachDetach {
    cluster: Cluster,
    is_force_detach_disabled: bool,
    /// By node.
    unmount_deadlines: BTreeMap<Arc<str>, node::Deadlines>,
    /// The warnings that hold for each volume, so that each is recorded once.
    warnings: BTreeMap<Arc<str>, BTreeSet<Event>>,
}

impl AttachDetach {
    /// The controller for the objects of a view, and the items to sync.
    pub fn new(view: &View) -> (Self, BTreeSet<Item>) {
        let mut this = Self::default();
        let resources = index::RESOURCES.iter().map(|(group, plural)| GroupResource::new(group, plural));
        let objects = resources.flat_map(|resource| view.list(&resource, None));
        let items = objects.flat_map(|object| this.apply(&object.key, Some(object))).collect();
        (this, items)
    }

    /// With `true`, no timeout takes a volume from a node that may have it mounted; only its taint does.
    pub fn disable_force_detach(&mut self, disabled: bool) {
        self.is_force_detach_disabled = disabled;
    }

    /// Takes the new state of any object, `None` if it was deleted, and returns the items to sync.
    pub fn apply(&mut self, key: &ObjectKey, object: Option<&Object>) -> BTreeSet<Item> {
        index::apply(&mut self.cluster, key, object)
    }

    /// The writes that an item needs.
    pub fn sync(&mut self, item: &Item, now: Timestamp) -> Plan {
        match item {
            Item::Node(name) => {
                let earlier = self.unmount_deadlines.remove(name).unwrap_or_default();
                let (plan, deadlines) =
                    node::decide(&self.cluster, name, &earlier, !self.is_force_detach_disabled, now);
                if !deadlines.is_empty() {
                    self.unmount_deadlines.insert(name.clone(), deadlines);
                }
                plan
            }
            Item::Volume(name) => {
                let Some(volume) = name::VolumeName::parse(name) else { return Plan::default() };
                let mut plan = volume::decide(&self.cluster, &volume, now);
                let recorded = self.warnings.remove(name).unwrap_or_default();
                if !plan.events.is_empty() {
                    self.warnings.insert(name.clone(), plan.events.iter().cloned().collect());
                }
                plan.events.retain(|event| !recorded.contains(event));
                plan
            }
        }
    }
}

#[cfg(test)]
mod tests;
