//! The metadata that a write to the `status` subresource cannot change, by kind, as in kube-apiserver.
//!
//! Who may write only the status of an admission policy must not be able to give it an owner that is gone: the garbage
//! collector would delete it.

use litek8s_machinery::resource::Resource;
use serde_json::Value;

use super::metadata;

/// All that a client can change in the metadata of an existing object, except for `managedFields`.
const ALL: &[&str] = &["annotations", "finalizers", "generateName", "labels", "ownerReferences"];

fn reset_fields(resource: &Resource) -> &'static [&'static str] {
    match &*resource.kind {
        _ if resource.custom => ALL,
        "APIService"
        | "FlowSchema"
        | "PriorityLevelConfiguration"
        | "ResourceClaim"
        | "ServiceCIDR"
        | "ValidatingAdmissionPolicy"
        | "VolumeAttachment" => ALL,
        "Deployment" => &["labels"],
        "Pod" => &["ownerReferences"],
        _ => &[],
    }
}

/// Gives those fields of `new` their values in `old`.
pub(super) fn reset(resource: &Resource, new: &mut Value, old: &Value) {
    for field in reset_fields(resource) {
        let kept = metadata::field(old, field);
        if kept != metadata::field(new, field) {
            metadata::set(new, field, kept.cloned());
        }
    }
}

/// Removes those fields from an applied configuration, so that its manager does not come to own them.
pub(super) fn remove(resource: &Resource, applied: &mut Value) {
    reset_fields(resource).iter().for_each(|field| metadata::set(applied, field, None));
}
