//! The phase of a volume, and what becomes of it when its claim is gone.

use serde_json::json;

use super::{Binder, local_path};
use crate::storage::{BOUND_BY_CONTROLLER, Volume};
use crate::{Action, Event};

/// On a volume: the provisioner that made it, and deletes it.
pub(super) const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

/// How a volume stands to the claim that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Binding {
    /// It names none, or is only reserved by name.
    Free,
    /// The claim does not name a volume yet, or cannot be read.
    Undecided,
    Complete,
    /// The claim took another volume.
    Superseded,
    /// The claim is gone, or took another volume although this one was made for it.
    Released,
    /// It names a claim of another cluster.
    Foreign,
}

pub(super) fn binding(binder: &Binder, volume: &Volume) -> Binding {
    let (Some(key), Some(_)) = (&volume.claim, &volume.claim_uid) else { return Binding::Free };
    if binder.unreadable_claims.contains(key) {
        return Binding::Undecided;
    }
    let released = || match local_path::has_foreign_claim_ref(binder, volume) || is_exported(binder, volume) {
        true => Binding::Foreign,
        false => Binding::Released,
    };
    let Some(claim) = binder.storage.claims.get(key).filter(|claim| volume.refers_to(claim)) else {
        return released();
    };
    let is_disposable = volume.annotations.contains_key(PROVISIONED_BY) && volume.reclaim_policy == "Delete";
    match claim.volume.as_deref() {
        None => Binding::Undecided,
        Some(name) if name == volume.name() => Binding::Complete,
        Some(_) if is_disposable => released(),
        Some(_) => Binding::Superseded,
    }
}

/// Whether a CSI volume whose claim's UID is unknown comes from an export of another cluster. If it were released, its
/// provisioner would delete the data. One that the provisioner made for a claim that has gone meanwhile must be released.
fn is_exported(binder: &Binder, volume: &Volume) -> bool {
    let claim = volume.claim.as_ref().and_then(|key| binder.storage.claims.get(key));
    let is_at_risk = volume.csi.is_some() && volume.reclaim_policy == "Delete" && volume.is_from_manifest;
    is_at_risk
        && match volume.phase.as_str() {
            "Released" | "Failed" => false,
            // The export was applied a second time.
            "Bound" => claim.is_some_and(|claim| claim.volume.as_deref() == Some(volume.name())),
            _ => true,
        }
}

pub(super) fn decide(binder: &Binder, volume: &Volume) -> Vec<Action> {
    let binding = binding(binder, volume);
    let phase = match binding {
        Binding::Free => "Available",
        Binding::Undecided => &volume.phase,
        Binding::Complete => "Bound",
        Binding::Superseded => return vec![unbind(volume)],
        // It stays reserved for the claim's name.
        Binding::Foreign => {
            return vec![Action::patch(&volume.reference, json!({"spec": {"claimRef": {"uid": null}}}))];
        }
        Binding::Released if volume.phase == "Failed" => "Failed",
        Binding::Released => "Released",
    };
    if volume.phase != phase {
        vec![Action::patch_status(&volume.reference, json!({"phase": phase, "message": null}))]
    } else if local_path::node_of(volume).is_some() {
        local_path::reclaim(binder, volume)
    } else if phase == "Released" && binding == Binding::Released {
        reclaim(volume)
    } else {
        Vec::new()
    }
}

/// Frees a volume. A reservation that a user wrote stays.
fn unbind(volume: &Volume) -> Action {
    let patch = if volume.annotations.contains_key(BOUND_BY_CONTROLLER) {
        json!({"metadata": {"annotations": {BOUND_BY_CONTROLLER: null}}, "spec": {"claimRef": null}})
    } else {
        json!({"spec": {"claimRef": {"uid": null}}})
    };
    Action::patch(&volume.reference, patch)
}

/// A released volume that is not ours stays: either by its policy, or until its provisioner deletes it. If nobody is
/// going to carry out its policy, it fails.
fn reclaim(volume: &Volume) -> Vec<Action> {
    let has_deleter = volume.csi.is_some() || volume.annotations.contains_key(PROVISIONED_BY);
    let (reason, message) = match volume.reclaim_policy.as_str() {
        "Delete" if !has_deleter => (
            "VolumeFailedDelete",
            "this volume was not created by a provisioner, so it cannot be deleted automatically. If you no \
             longer need the data, delete the PersistentVolume and its data manually",
        ),
        "Recycle" => {
            ("VolumeFailedRecycle", "the reclaim policy Recycle is not supported: use Retain or Delete")
        }
        _ => return Vec::new(),
    };
    vec![
        Action::patch_status(&volume.reference, json!({"phase": "Failed", "message": message})),
        Action::Record(Event::warning(&volume.reference, reason, message)),
    ]
}
