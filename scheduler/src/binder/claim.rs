//! The next step of a claim towards `Bound`, as kube-controller-manager's PersistentVolume controller takes it.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use litek8s_podspec::quantity;
use serde_json::json;

use super::volume::{Binding, binding};
use super::{Binder, local_path};
use crate::storage::{BOUND_BY_CONTROLLER, Claim, Storage};
use crate::{Action, Event};

/// On a claim: it has been bound. If its volume is missing from then on, the claim is lost.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// On a claim: the provisioner that is asked for a volume. The second is the older name.
const PROVISIONER: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
/// On a volume, by the external-resizer: the size of its file system, which a node has yet to expand.
const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";

pub(super) fn decide(binder: &Binder, claim: &Claim) -> Vec<Action> {
    // Such a volume is about to be reserved for this claim, which must neither be lost nor get an empty one meanwhile.
    if binder.storage.naming(&claim.reference.key).any(|volume| binding(binder, volume) == Binding::Foreign) {
        return Vec::new();
    }
    match &claim.volume {
        Some(name) => with_volume(&binder.storage, claim, name),
        None if claim.terminating => Vec::new(),
        None => without_volume(binder, claim),
    }
}

fn without_volume(binder: &Binder, claim: &Claim) -> Vec<Action> {
    let (storage, reference) = (&binder.storage, &claim.reference);
    let class = storage.class_of(claim);
    let waits = class.is_some_and(|class| class.waits_for_consumer);
    let available = || storage.available_for(claim).first().copied().filter(|_| !waits);
    if let Some(volume) = storage.reserved_for(claim).or_else(available) {
        if volume.claim_uid.is_none() {
            return vec![volume.bind_to(claim)];
        }
        let annotations = json!({BIND_COMPLETED: "yes", BOUND_BY_CONTROLLER: "yes"});
        let patch = json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": volume.name()}});
        return vec![Action::patch(reference, patch)];
    }
    if let Some(default) = storage.default_class().filter(|_| claim.class.is_none()) {
        return vec![Action::patch(reference, json!({"spec": {"storageClassName": default}}))];
    }
    let event = match class {
        None if claim.class_name().is_empty() => {
            let message = "no persistent volumes available for this claim and no storage class is set";
            Event::normal(reference, "FailedBinding", message)
        }
        None => {
            let message = format!("storageclass.storage.k8s.io {:?} not found", claim.class_name());
            Event::warning(reference, "ProvisioningFailed", message)
        }
        Some(class) if storage.is_built_in(class) => return local_path::provision(binder, claim, class),
        Some(_) if waits && claim.selected_node().is_none() => waiting_for_consumer(claim),
        Some(class) if !class.provisions() => {
            Event::normal(reference, "FailedBinding", "no persistent volumes available for this claim")
        }
        Some(class) if claim.annotations.get(PROVISIONER[0]) != Some(&class.provisioner) => {
            let annotations = json!({PROVISIONER[0]: class.provisioner, PROVISIONER[1]: class.provisioner});
            return vec![Action::patch(reference, json!({"metadata": {"annotations": annotations}}))];
        }
        Some(class) => {
            let message = format!(
                "Waiting for a volume to be created either by the external provisioner '{}' or manually by the \
                 system administrator.",
                class.provisioner
            );
            Event::normal(reference, "ExternalProvisioning", message)
        }
    };
    vec![Action::Record(event)]
}

pub(super) fn waiting_for_consumer(claim: &Claim) -> Event {
    let message = "waiting for first consumer to be created before binding";
    Event::normal(&claim.reference, "WaitForFirstConsumer", message)
}

/// For a claim that names its volume, be it by its author or by an earlier step.
fn with_volume(storage: &Storage, claim: &Claim, name: &str) -> Vec<Action> {
    let reference = &claim.reference;
    let was_bound = claim.annotations.contains_key(BIND_COMPLETED);
    let warn = |reason, message| vec![Action::Record(Event::warning(reference, reason, message))];
    let Some(volume) = storage.volumes.get(name) else {
        if was_bound {
            let message = "Bound claim has lost its PersistentVolume. Data on the volume is lost!";
            return lose(claim, "ClaimLost", message);
        }
        return warn("FailedBinding", format!("volume {name:?} not found"));
    };
    if volume.claim.is_some() && !volume.refers_to(claim) {
        if was_bound {
            return lose(
                claim,
                "ClaimMisbound",
                "Two claims are bound to the same volume, this one is bound incorrectly",
            );
        }
        return warn("FailedBinding", format!("volume {name:?} already bound to a different claim."));
    }
    if let Some(reason) = volume.mismatch(claim).filter(|_| volume.claim.is_none() && !was_bound) {
        return warn("VolumeMismatch", format!("Cannot bind to requested volume {name:?}: {reason}"));
    }
    if volume.claim_uid.is_none() {
        vec![volume.bind_to(claim)]
    } else if !was_bound {
        vec![Action::patch(reference, json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}}))]
    } else if volume.phase == "Bound" && claim.phase != "Bound" {
        let unexpanded = volume.annotations.get(PRE_RESIZE_CAPACITY).cloned().map(Quantity);
        let size = unexpanded.as_ref().filter(|size| quantity::units(size) > 0).unwrap_or(&volume.size);
        let status = json!({
            "phase": "Bound", "accessModes": volume.access_modes, "capacity": {"storage": size},
            "currentVolumeAttributesClassName": volume.attributes_class,
        });
        vec![Action::patch_status(reference, status)]
    } else if claim.phase == "Bound" && claim.bound_access_modes != volume.access_modes {
        vec![Action::patch_status(reference, json!({"accessModes": volume.access_modes}))]
    } else if let Some(actions) = local_path::expand(storage, claim, volume) {
        actions
    } else if claim.is_expanding {
        let message = "waiting for an external controller to expand this PVC";
        vec![Action::Record(Event::normal(reference, "ExternalExpanding", message))]
    } else {
        Vec::new()
    }
}

fn lose(claim: &Claim, reason: &'static str, message: &str) -> Vec<Action> {
    if claim.phase == "Lost" {
        return Vec::new();
    }
    let status = json!({"phase": "Lost", "accessModes": null, "capacity": null, "currentVolumeAttributesClassName": null});
    vec![
        Action::patch_status(&claim.reference, status),
        Action::Record(Event::warning(&claim.reference, reason, message)),
    ]
}
