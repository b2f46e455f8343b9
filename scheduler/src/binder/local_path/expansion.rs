//! Enlarges `local-path` volumes. A directory has no size, so only the objects change, and no pod has to restart.
//!
//! # Reasons: Volumes
//!
//! - `VolumeResizeSuccessful`: A local volume has got the larger size that its PVC asks for.

use litek8s_podspec::quantity;
use litek8s_protocol::local_path::{CLASS, PROVISIONER};
use serde_json::json;

use super::{PROVISIONED_BY, node_of};
use crate::storage::{Claim, Storage, Volume};
use crate::{Action, Event, LocalPath};

/// The class `local-path` of 0.4.0, and that of k3s, say nothing about expansion. An owner's `false` stays.
pub(super) fn allow(storage: &Storage) -> Vec<Action> {
    let class =
        storage.classes.get(CLASS).filter(|it| storage.is_built_in(it) && it.allows_expansion.is_none());
    Vec::from_iter(class.map(|class| Action::patch(&class.reference, json!({"allowVolumeExpansion": true}))))
}

/// The next step for a bound claim that asks for more than it has. `None` if its volume is another provisioner's.
pub(in crate::binder) fn expand(storage: &Storage, claim: &Claim, volume: &Volume) -> Option<Vec<Action>> {
    let is_from_k3s = storage.local_path == LocalPath::BuiltIn
        && volume.annotations.get(PROVISIONED_BY).is_some_and(|it| it == PROVISIONER);
    if !claim.is_expanding || (node_of(volume).is_none() && !is_from_k3s) {
        return None;
    }
    if quantity::units(&volume.size) < quantity::units(&claim.size) {
        let patch = json!({"spec": {"capacity": {"storage": claim.size}}});
        return Some(vec![Action::patch(&volume.reference, patch)]);
    }
    let message = format!("the volume {} now has a capacity of {}", volume.name(), volume.size.0);
    Some(vec![
        Action::patch_status(&claim.reference, json!({"capacity": {"storage": volume.size}})),
        Action::Record(Event::normal(&claim.reference, "VolumeResizeSuccessful", message)),
    ])
}
