//! Has CSI drivers confirm the attachments of a snapshot. A volume may have been detached since, and its device given to
//! another volume.
//!
//! An attacher calls `ControllerPublishVolume`, which is idempotent, for each VolumeAttachment that is not `attached`.
//! Until then no node stages the volume. Mounts that exist stay.

use litek8s_store::{Command, GroupResource, Object, Precondition, View};
use serde_json::Value;

/// The commands that set `status.attached` to false.
pub(super) fn reset(view: &View) -> Vec<Command> {
    let resource = GroupResource::new("storage.k8s.io", "volumeattachments");
    view.list(&resource, None).filter_map(|attachment| unattached(attachment)).collect()
}

fn unattached(attachment: &Object) -> Option<Command> {
    let mut object: Value = serde_json::from_slice(&attachment.json).ok()?;
    *object.pointer_mut("/status/attached")? = false.into();
    Some(Command::Update {
        key: attachment.key.clone(),
        object: object.to_string().into(),
        precondition: Precondition::default(),
        claims: Vec::new(),
    })
}
