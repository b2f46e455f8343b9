//! What an update may not change, where the rule has exceptions or a message of its own. A create always passes.

use serde_json::Value;

use crate::field::{FieldError, Path};
use crate::quantity;
use crate::schema::TypeName;
use crate::validate::meta::IMMUTABLE;

/// Whether two values mean the same: clients differ in the empty objects that they send, and in the unit of a size.
fn same(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => keys(new, old).all(|key| {
            let size = |of: &Value| of[key].as_str().filter(|_| key == "storage").and_then(quantity::nanos);
            size(new).zip(size(old)).map_or_else(|| same(&new[key], &old[key]), |(new, old)| new == old)
        }),
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| same(new, old))
        }
        _ => new == old,
    }
}

/// The keys of two objects, each once.
fn keys<'a>(new: &'a Value, old: &'a Value) -> impl Iterator<Item = &'a str> {
    let of = |value: &'a Value| value.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
    of(new).chain(of(old).filter(move |key| new.get(*key).is_none()))
}

fn changes(new: &Value, old: &Value, field: &str) -> bool {
    !same(&new[field], &old[field])
}

fn changes_once_set(new: &Value, old: &Value, field: &str) -> bool {
    !old[field].is_null() && changes(new, old, field)
}

pub(super) fn node(new: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(old) = old else { return };
    for (field, name) in [("podCIDRs", "podCIDR"), ("providerID", "providerID")] {
        if changes_once_set(new, old, field) {
            let detail = format!(r#"node updates may not change {name} except from "" to valid"#);
            errors.push(FieldError::forbidden(path.child(field), detail));
        }
    }
}

pub(super) fn stateful_set(new: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(old) = old else { return };
    let fixed = ["podManagementPolicy", "selector", "serviceName", "volumeClaimTemplates"];
    if fixed.iter().any(|field| changes(new, old, field)) {
        let detail = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
            'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and \
            'minReadySeconds' are forbidden";
        errors.push(FieldError::forbidden(path, detail));
    }
}

pub(super) fn claim(new: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(old) = old else { return };
    if ["accessModes", "selector", "volumeMode"].iter().any(|field| changes(new, old, field))
        || ["storageClassName", "volumeName"].iter().any(|field| changes_once_set(new, old, field))
        || !same(data_source(new), data_source(old))
    {
        let detail = "spec is immutable after creation except resources.requests and \
            volumeAttributesClassName for bound claims";
        errors.push(FieldError::forbidden(path, detail));
    }
    volume_mode(new, old, errors);
}

/// What a claim is filled from. Either field may name it, but `dataSource` counts only for two kinds (KEP-1495).
fn data_source(spec: &Value) -> &Value {
    let source = &spec["dataSource"];
    let kind = (source["apiGroup"].as_str().unwrap_or(""), source["kind"].as_str().unwrap_or(""));
    match kind {
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot") => source,
        _ => &spec["dataSourceRef"],
    }
}

pub(super) fn volume(new: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(old) = old else { return };
    let Some(sources) = TypeName::find("core/v1.PersistentVolumeSource") else { return };
    let changed = sources.schema().properties.keys().any(|source| {
        let (new, old) = (&new[&**source], &old[&**source]);
        keys(new, old).any(|field| match field {
            "controllerExpandSecretRef" => changes_once_set(new, old, field),
            _ => changes(new, old, field),
        })
    });
    if changed {
        let detail = "spec.persistentvolumesource is immutable after creation";
        errors.push(FieldError::forbidden(path.child("persistentvolumesource"), detail));
    }
    volume_mode(new, old, errors);
}

fn volume_mode(new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
    if changes(new, old, "volumeMode") {
        // kube-apiserver names this field without `spec`.
        errors.push(FieldError::invalid("volumeMode", new["volumeMode"].clone(), IMMUTABLE));
    }
}

pub(super) fn storage_class(new: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(old) = old else { return };
    for field in ["parameters", "reclaimPolicy"] {
        if changes(new, old, field) {
            errors
                .push(FieldError::forbidden(path.child(field), format!("updates to {field} are forbidden.")));
        }
    }
}
