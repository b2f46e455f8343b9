//! The `DefaultStorageClass` and `DefaultIngressClass` plugins: a new PersistentVolumeClaim or Ingress without a
//! class gets the class that is marked as the default.

use std::cmp::Reverse;
use std::sync::Arc;

use litek8s_machinery::object::metadata;
use litek8s_store::{GroupResource, Object, View};
use serde_json::Value;

use super::attributes::Attributes;

/// The annotations that mark a StorageClass as the default, and the legacy annotation by which a claim names its
/// class.
const STORAGE_MARKS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
pub(super) const STORAGE_NAME: &str = "volume.beta.kubernetes.io/storage-class";
/// The same for IngressClasses and Ingresses.
const INGRESS_MARKS: [&str; 1] = ["ingressclass.kubernetes.io/is-default-class"];
const INGRESS_NAME: &str = "kubernetes.io/ingress.class";

/// Sets `storageClassName` of a new PersistentVolumeClaim.
pub(super) fn of_claim(attributes: &Attributes<'_>, object: &mut Value) {
    if attributes.creates("", "persistentvolumeclaims") {
        let classes = GroupResource::new("storage.k8s.io", "storageclasses");
        let class = || default(attributes.cx.view, &classes, &STORAGE_MARKS);
        fill(object, "storageClassName", STORAGE_NAME, class);
    }
}

/// Sets `ingressClassName` of a new Ingress.
pub(super) fn of_ingress(attributes: &Attributes<'_>, object: &mut Value) {
    if attributes.creates("networking.k8s.io", "ingresses") {
        let classes = GroupResource::new("networking.k8s.io", "ingressclasses");
        let class = || default(attributes.cx.view, &classes, &INGRESS_MARKS);
        fill(object, "ingressClassName", INGRESS_NAME, class);
    }
}

/// Sets the class unless the object names one in its spec (an empty name counts) or by the legacy annotation.
fn fill(object: &mut Value, field: &str, annotation: &str, class: impl FnOnce() -> Option<String>) {
    let annotated = metadata::field(object, "annotations").is_some_and(|all| !all[annotation].is_null());
    let spec = metadata::object(object, "spec");
    if annotated || spec.get(field).is_some_and(|named| !named.is_null()) {
        return;
    }
    if let Some(class) = class() {
        spec[field] = Value::from(class);
    }
}

/// The default class. If several are marked, the newest wins, then the first by name.
fn default(view: &View, classes: &GroupResource, marks: &[&str]) -> Option<String> {
    let marked = |class: &&Arc<Object>| {
        let value: Value = serde_json::from_slice(&class.json).unwrap_or_default();
        marks.iter().any(|mark| value["metadata"]["annotations"][mark] == "true")
    };
    let classes = view.list(classes, None).filter(marked);
    let first = classes
        .min_by_key(|class| (Reverse(class.meta.creation_timestamp.clone()), class.key.name.clone()))?;
    Some(first.key.name.to_string())
}
