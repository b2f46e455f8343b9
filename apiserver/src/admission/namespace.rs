//! Admission by namespace, like `NamespaceLifecycle` in kube-apiserver: objects are created only in namespaces that
//! exist and are not terminating, and some namespaces cannot be deleted.

use litek8s_machinery::gvk::GroupResource;
use litek8s_machinery::object::metadata;
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource as StoreResource, ObjectKey};
use serde_json::Value;

use crate::admission::Context;
use crate::response::Failure;

/// The namespaces that cannot be deleted.
const IMMORTAL: [&str; 3] = ["default", "kube-public", "kube-system"];

/// Checks that the namespace of a new object exists and is not terminating.
pub(super) fn admit_create(cx: &Context<'_>, object: &Value) -> Result<(), Failure> {
    // Access reviews are exempt, because their answer must not reveal whether the namespace exists.
    if *cx.resource.group == *"authorization.k8s.io" {
        return Ok(());
    }
    check_namespace(cx, metadata::text(object, "name"))
}

/// Checks that what contains an object still exists: its namespace and, for a custom resource, the
/// CustomResourceDefinition with the uid `definition`. Another definition with the same name may have another schema.
pub(crate) fn check_parents(cx: &Context<'_>, definition: Option<&str>, name: &str) -> Result<(), Failure> {
    if let Some(uid) = definition {
        let definitions = StoreResource::new("apiextensions.k8s.io", "customresourcedefinitions");
        let of = format!("{}.{}", cx.resource.plural, cx.resource.group);
        let found = cx.view.get(&ObjectKey::new(definitions, "", &of));
        let Some(definition) = found.filter(|found| found.meta.uid == uid) else {
            return Err(Status::unknown_resource());
        };
        if definition.meta.is_terminating() {
            let why = "create not allowed while custom resource definition is terminating";
            return Err(Status::forbidden(&cx.resource.group_resource(), name, why));
        }
    }
    check_namespace(cx, name)
}

fn check_namespace(cx: &Context<'_>, name: &str) -> Result<(), Failure> {
    if cx.namespace.is_empty() {
        return Ok(());
    }
    let namespaces = StoreResource::new("", "namespaces");
    let found = cx.view.get(&ObjectKey::new(namespaces, "", cx.namespace));
    let Some(namespace) = found else {
        return Err(Status::not_found(&GroupResource::new("", "namespaces"), cx.namespace));
    };
    if !namespace.meta.is_terminating() {
        return Ok(());
    }
    let gr = GroupResource::new(cx.resource.group.clone(), cx.resource.plural.clone());
    let ns = cx.namespace;
    let why = format!("unable to create new content in namespace {ns} because it is being terminated");
    let status = Status::forbidden(&gr, name, why);
    Err(status.with_cause(
        "NamespaceTerminating",
        format!("namespace {ns} is being terminated"),
        "metadata.namespace",
    ))
}

/// Refuses to delete the namespaces in [`IMMORTAL`].
pub(super) fn admit_delete(cx: &Context<'_>, name: &str) -> Result<(), Failure> {
    let namespace = cx.resource.group.is_empty() && *cx.resource.plural == *"namespaces";
    if namespace && IMMORTAL.contains(&name) {
        return Err(Status::forbidden(
            &GroupResource::new("", "namespaces"),
            name,
            "this namespace may not be deleted",
        ));
    }
    Ok(())
}
