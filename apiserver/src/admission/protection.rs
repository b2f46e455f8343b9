//! The `StorageObjectInUseProtection` plugin: puts a finalizer on new volumes, claims and VolumeAttributesClasses,
//! which the protection controllers remove when the object is no longer used.

use litek8s_machinery::object::metadata;
use litek8s_workloads::{ATTRIBUTES_CLASS_PROTECTION, CLAIM_PROTECTION, VOLUME_PROTECTION};
use serde_json::Value;

use super::attributes::Attributes;

/// Adds the finalizer to a new object of these kinds.
pub(super) fn fill(attributes: &Attributes<'_>, object: &mut Value) {
    let finalizer = if attributes.creates("", "persistentvolumeclaims") {
        CLAIM_PROTECTION
    } else if attributes.creates("", "persistentvolumes") {
        VOLUME_PROTECTION
    } else if attributes.creates("storage.k8s.io", "volumeattributesclasses") {
        ATTRIBUTES_CLASS_PROTECTION
    } else {
        return;
    };
    let mut finalizers: Vec<String> = metadata::finalizers(object).into_iter().map(str::to_owned).collect();
    if !finalizers.iter().any(|known| known == finalizer) {
        finalizers.push(finalizer.to_owned());
        metadata::set(object, "finalizers", Some(Value::from(finalizers)));
    }
}
