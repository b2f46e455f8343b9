//! Validation: the types, limits and formats in the schema, the rules for metadata, and for built-in types the rows of
//! `types/validations/`. Messages are those of kube-apiserver.
//!
//! Some of kube-apiserver's rules are left out on purpose. An update may repeat an immutable field as it is stored,
//! such as a StorageClass's empty `parameters`, so that the manifest that created an object can be applied again. One
//! term without expressions in `allowedTopologies` is no duplicate. litek8s allocates no devices, so the CEL
//! expressions that select them are checked only for their length, and `adminAccess` needs no label on the namespace.

mod checks;
mod cursor;
mod decodable;
mod equality;
mod format;
mod limits;
mod lists;
mod meta;
mod name;
mod ratchet;
mod rows;
mod rules;
mod walk;

use serde_json::Value;

use crate::field::{FieldError, Path};
use crate::resource::{Resource, type_of};
use crate::schema::Schema;

pub use checks::service_addresses;
pub use cursor::{Field, check, same};
pub use decodable::{mistyped, well_typed, well_typed_metadata};
pub use equality::same_as;
pub use meta::{MetaRules, object_meta, object_meta_update};
pub use name::{is_dns_label, is_dns_subdomain, label_value_errors, name_errors, qualified_name_errors};
pub use ratchet::{drop_inherited, drop_stored};
pub(crate) use walk::each_type;

/// Validation of an object stops after about this many errors.
pub const MAX_ERRORS: usize = 1000;

/// Whether validation can stop. What one rule finds at one place may exceed the limit.
fn full(errors: &[FieldError]) -> bool {
    errors.len() >= MAX_ERRORS
}

/// Checks a value against its schema: types, required fields, limits, formats and the uniqueness of list items. CEL
/// rules are not evaluated here.
pub fn structural(schema: &Schema, value: &Value, path: &Path<'_>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    limits::check(schema, value, path, &mut errors);
    lists::check(schema, value, path, &mut errors);
    errors
}

/// Checks an object of a resource: its metadata, its schema and, for a built-in type, the rules of that type. `old` is
/// the object that an update replaces.
pub fn object(resource: &Resource, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    object_without(&["metadata"], resource, new, old)
}

/// Like [`object`] for an update, but without the errors inside a built-in `spec` that stays as it is, which
/// [`drop_stored`] would drop. Most updates change only the status or the metadata.
pub fn update(resource: &Resource, new: &Value, old: &Value) -> Vec<FieldError> {
    if !resource.custom && new["spec"] == old["spec"] {
        return object_without(&["metadata", "spec"], resource, new, Some(old));
    }
    object(resource, new, Some(old))
}

/// [`object`] without the rules of the built-in types inside the `skipped` fields.
fn object_without(
    skipped: &[&str],
    resource: &Resource,
    new: &Value,
    old: Option<&Value>,
) -> Vec<FieldError> {
    let rules = MetaRules { namespaced: resource.namespaced, name: resource.name_rule };
    let mut errors = match old {
        Some(old) => object_meta_update(new, old, &rules),
        None => object_meta(new, &rules),
    };
    let schema = resource.schema.get();
    if resource.custom {
        // The metadata was checked above.
        errors.extend(structural_without_metadata(schema, new));
    } else if let Some(ty) = type_of(&resource.gvk()) {
        let effective = checks::without_replaced_volumes(new);
        errors.extend(check(effective.as_ref().unwrap_or(new), old, |object| {
            meta::finalizer_domains(resource, object.get("metadata.finalizers"));
            walk::types(ty, object, skipped, &mut |ty, value| {
                rows::apply(ty, value);
                !value.is_full()
            });
        }));
    }
    errors
}

/// [`structural`] for a custom object. Its schema may restrict nothing of the metadata but the names.
fn structural_without_metadata(schema: &Schema, object: &Value) -> Vec<FieldError> {
    let errors = structural(schema, object, &Path::root());
    // Only a limit of the root can count or forbid the other fields of the metadata. Most objects thus need no copy.
    if errors.is_empty() && schema.constraints.is_none() {
        return errors;
    }
    structural(schema, &with_names_only(object), &Path::root())
}

/// A copy with only the names in its metadata.
fn with_names_only(object: &Value) -> Value {
    let Value::Object(fields) = object else { return object.clone() };
    let copy = |name: &str, value: &Value| -> Value {
        if name != "metadata" || !value.is_object() {
            return value.clone();
        }
        ["name", "generateName"]
            .into_iter()
            .filter_map(|name| Some((name, value.get(name)?.clone())))
            .collect()
    };
    fields.iter().map(|(name, value)| (name.clone(), copy(name, value))).collect()
}

#[cfg(test)]
mod tests;
