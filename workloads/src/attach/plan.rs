//! What the controller asks its caller to do. Nothing here writes.

use std::sync::Arc;

use jiff::Timestamp;
use litek8s_store::{GroupResource, ObjectKey};
use serde_json::Value;

use crate::attach::objects::{AttachedVolume, Pod};

/// The resource in the key of an [`Item::Volume`]. No object has it.
const VOLUMES: &str = "volumes";

/// What one sync is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// The attaching of a volume, named as in a Node's status.
    Volume(Arc<str>),
    /// The `volumesAttached` of a Node, and the detaching of its volumes. The Node need not exist.
    Node(Arc<str>),
}

impl Item {
    /// Its key in a work queue. That of a node is the Node's.
    pub fn key(&self) -> ObjectKey {
        match self {
            Self::Volume(name) => ObjectKey::new(GroupResource::new("", VOLUMES), "", name),
            Self::Node(name) => ObjectKey::new(GroupResource::new("", "nodes"), "", name),
        }
    }

    /// The inverse of [`Item::key`].
    pub fn from_key(key: &ObjectKey) -> Self {
        let name = key.name.clone();
        if *key.resource.resource == *VOLUMES { Self::Volume(name) } else { Self::Node(name) }
    }
}

/// The writes of one sync, in the order of the fields. None may be made if one of an earlier field has failed.
#[derive(Debug, Default)]
pub struct Plan {
    /// The new `status.volumesAttached` of the item's Node. The write must fail if the Node has changed since the sync.
    pub volumes_attached: Option<Vec<AttachedVolume>>,
    /// The VolumeAttachments to delete.
    pub detach: Vec<ObjectKey>,
    /// The VolumeAttachments to create.
    pub attach: Vec<Value>,
    /// The Events to record.
    pub events: Vec<Event>,
    /// The Events to record instead if the API refuses a write, with its message appended.
    pub on_failure: Vec<Event>,
    /// When to sync the item again, even if nothing changes.
    pub requeue_at: Option<Timestamp>,
}

impl Plan {
    /// Whether it has anything to write.
    pub fn has_writes(&self) -> bool {
        self.volumes_attached.is_some()
            || !(self.detach.is_empty() && self.attach.is_empty() && self.events.is_empty())
    }

    pub(crate) fn requeue(&mut self, at: Timestamp) {
        self.requeue_at = Some(self.requeue_at.map_or(at, |other| other.min(at)));
    }
}

/// An Event about an object of the core group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Event {
    /// The object.
    pub regarding: ObjectKey,
    /// `Normal` or `Warning`.
    pub type_: &'static str,
    /// The reason, in CamelCase.
    pub reason: &'static str,
    /// The message.
    pub message: String,
    /// Tells a pod from an earlier one of the same name.
    uid: String,
    /// When the attacher last failed, so that each of its failures is counted.
    pub(crate) time: Option<Timestamp>,
}

impl Event {
    pub(crate) fn attached(pod: &Pod, volume: &str) -> Self {
        let message = format!("AttachVolume.Attach succeeded for volume {volume:?} ");
        Self { type_: "Normal", reason: "SuccessfulAttachVolume", ..Self::not_attached(pod, message) }
    }

    pub(crate) fn not_attached(pod: &Pod, message: String) -> Self {
        let (regarding, uid) = (pod.key.clone(), pod.uid.clone());
        Self { regarding, type_: "Warning", reason: "FailedAttachVolume", message, uid, time: None }
    }

    /// A warning about a PersistentVolume.
    pub(crate) fn about_volume(name: &str, reason: &'static str, message: String) -> Self {
        let regarding = ObjectKey::new(GroupResource::new("", "persistentvolumes"), "", name);
        Self { regarding, type_: "Warning", reason, message, uid: String::new(), time: None }
    }
}
