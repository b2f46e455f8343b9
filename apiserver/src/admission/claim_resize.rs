//! The `PersistentVolumeClaimResize` plugin: a claim grows only if its StorageClass allows it.

use litek8s_store::{GroupResource, ObjectKey};
use litek8s_workloads::amount;
use serde_json::Value;

use super::attributes::Attributes;
use super::default_class::STORAGE_NAME;
use crate::response::Failure;

/// Refuses an update that asks for more space than the claim's volume can be given.
pub(super) fn check(attributes: &Attributes<'_>, claim: &Value) -> Result<(), Failure> {
    let resource = attributes.cx.resource;
    let is_claim = resource.group.is_empty() && *resource.plural == *"persistentvolumeclaims";
    let size = |claim: &Value| amount::of(&claim["spec"]["resources"]["requests"]["storage"]);
    if !attributes.old.is_some_and(|old| is_claim && size(claim) > size(old)) {
        return Ok(());
    }
    let name = claim["metadata"]["annotations"][STORAGE_NAME]
        .as_str()
        .or(claim["spec"]["storageClassName"].as_str());
    let key =
        ObjectKey::new(GroupResource::new("storage.k8s.io", "storageclasses"), "", name.unwrap_or_default());
    let class =
        attributes.cx.view.get(&key).and_then(|class| serde_json::from_slice::<Value>(&class.json).ok());
    if class.is_some_and(|class| class["allowVolumeExpansion"] == true) {
        return Ok(());
    }
    Err(attributes.forbidden(
        "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
    ))
}
