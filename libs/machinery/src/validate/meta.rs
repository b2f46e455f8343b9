//! The rules for an object's metadata on creation and on update.

use std::collections::BTreeSet;

use litek8s_reconcile::strconv::quote;
use serde_json::Value;

use super::Field;
use super::name::{label_value_errors, name_errors, qualified_name_errors};
use crate::field::{FieldError, Path};
use crate::resource::{NameRule, Resource};

/// The rules for the metadata of a resource's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetaRules {
    /// Whether the objects are namespaced.
    pub namespaced: bool,
    /// The rule for their names.
    pub name: NameRule,
}

/// The most bytes that all annotations of an object may have together.
const MAX_ANNOTATIONS: usize = 256 * 1024;

/// The errors in the metadata of a new object.
pub fn object_meta(object: &Value, rules: &MetaRules) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let path = Path::new("metadata");
    let Some(meta) = object.get("metadata") else {
        errors.push(FieldError::required(path.child("name"), "name or generateName is required"));
        return errors;
    };
    let text = |name: &str| meta.get(name).and_then(Value::as_str).unwrap_or("");
    let (name, prefix) = (text("name"), text("generateName"));
    if !prefix.is_empty() {
        for detail in name_errors(rules.name, prefix, true) {
            errors.push(FieldError::invalid(path.child("generateName"), prefix, detail));
        }
    }
    if name.is_empty() {
        errors.push(FieldError::required(path.child("name"), "name or generateName is required"));
    } else {
        for detail in name_errors(rules.name, name, false) {
            errors.push(FieldError::invalid(path.child("name"), name, detail));
        }
    }
    namespace(text("namespace"), rules, &path, &mut errors);
    if let Some(generation) = meta.get("generation").and_then(Value::as_i64).filter(|&value| value < 0) {
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid(path.child("generation"), generation, detail));
    }
    labels(meta.get("labels"), &path.child("labels"), &mut errors);
    annotations(meta.get("annotations"), &path.child("annotations"), &mut errors);
    owners(meta.get("ownerReferences"), &path.child("ownerReferences"), &mut errors);
    finalizers(meta.get("finalizers"), &path.child("finalizers"), &mut errors);
    errors
}

fn namespace(namespace: &str, rules: &MetaRules, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let at = path.child("namespace");
    match (rules.namespaced, namespace.is_empty()) {
        (true, true) => errors.push(FieldError::required(at, "")),
        (true, false) => {
            let broken = name_errors(NameRule::Label, namespace, false);
            errors.extend(broken.into_iter().map(|detail| FieldError::invalid(at, namespace, detail)));
        }
        (false, false) => errors.push(FieldError::forbidden(at, "not allowed on this type")),
        (false, true) => {}
    }
}

/// Checks a map of labels.
pub(super) fn labels(labels: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for (key, value) in labels.and_then(Value::as_object).into_iter().flatten() {
        for detail in qualified_name_errors(key) {
            errors.push(FieldError::invalid(path, key.as_str(), detail));
        }
        let value = value.as_str().unwrap_or("");
        for detail in label_value_errors(value) {
            errors.push(FieldError::invalid(path.key(key), value, detail));
        }
    }
}

/// Checks a map of annotations.
pub(super) fn annotations(annotations: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut bytes = 0;
    for (key, value) in annotations.and_then(Value::as_object).into_iter().flatten() {
        // Annotation keys follow the rules for label keys, except that upper case is allowed.
        let lower = key.contains(|c: char| c.is_uppercase()).then(|| key.to_lowercase());
        for detail in qualified_name_errors(lower.as_deref().unwrap_or(key)) {
            errors.push(FieldError::invalid(path, key.as_str(), detail));
        }
        bytes += key.len() + value.as_str().map_or(0, str::len);
    }
    if bytes > MAX_ANNOTATIONS {
        errors.push(FieldError::too_long(path, MAX_ANNOTATIONS));
    }
}

fn owners(owners: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut controllers = Vec::new();
    for owner in owners.and_then(Value::as_array).into_iter().flatten() {
        let text = |name: &str| owner.get(name).and_then(Value::as_str).unwrap_or("");
        if crate::gvk::GroupVersion::parse(text("apiVersion")).is_none() {
            errors.push(FieldError::invalid(
                path.child("apiVersion"),
                text("apiVersion"),
                "version must not be empty",
            ));
        }
        for (field, detail) in
            [("kind", "must not be empty"), ("name", "must not be empty"), ("uid", "must not be empty")]
        {
            if text(field).is_empty() {
                errors.push(FieldError::invalid(path.child(field), "", detail));
            }
        }
        if text("apiVersion") == "v1" && text("kind") == "Event" {
            errors.push(FieldError::invalid(path, "/v1, Kind=Event", "is disallowed from being an owner"));
        }
        if owner.get("controller") == Some(&Value::Bool(true)) {
            controllers.push(format!("{}/{}", text("kind"), text("name")));
        }
    }
    if let [first, second, ..] = controllers.as_slice() {
        let list = owners.cloned().unwrap_or_default();
        let detail = format!(
            "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {second}"
        );
        errors.push(FieldError::invalid(path, list, detail));
    }
}

fn finalizers(finalizers: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for finalizer in finalizers.and_then(Value::as_array).into_iter().flatten() {
        let finalizer = finalizer.as_str().unwrap_or("");
        for detail in qualified_name_errors(finalizer) {
            errors.push(FieldError::invalid(path, finalizer, detail));
        }
    }
    if let Some(list) = finalizers
        && PROPAGATION.iter().all(|name| list.as_array().into_iter().flatten().any(|other| other == name))
    {
        let detail = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(FieldError::invalid(path, list.clone(), detail));
    }
}

/// The finalizers that say what becomes of an object's dependents.
const PROPAGATION: [&str; 2] = ["orphan", "foregroundDeletion"];

/// In most built-in groups a finalizer is a standard one or has a domain.
pub(super) fn finalizer_domains(resource: &Resource, finalizers: Field) {
    const EXEMPT: [&str; 6] = [
        "admissionregistration.k8s.io",
        "apiextensions.k8s.io",
        "apiregistration.k8s.io",
        "coordination.k8s.io",
        "node.k8s.io",
        "policy",
    ];
    for finalizer in finalizers.items().filter(|_| !EXEMPT.contains(&&*resource.group)) {
        let name = finalizer.str();
        if !name.contains('/') && name != "kubernetes" && !PROPAGATION.contains(&name) {
            finalizer.invalid("name is neither a standard finalizer name nor is it fully qualified");
        }
    }
}

/// The errors in the metadata of an object that replaces `old`.
pub fn object_meta_update(new: &Value, old: &Value, rules: &MetaRules) -> Vec<FieldError> {
    let mut errors = object_meta(new, rules);
    let path = Path::new("metadata");
    let field =
        |object: &'_ Value, name: &str| object.get("metadata").and_then(|meta| meta.get(name)).cloned();
    for name in
        ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"]
    {
        let (new, old) = (field(new, name), field(old, name));
        // This write may be the one that begins the deletion, and an update may omit fields that it cannot change.
        let began = old.is_none() && name.starts_with("deletion");
        if new.is_some() && new != old && !began {
            errors.push(FieldError::invalid(path.child(name), new.unwrap_or_default(), IMMUTABLE));
        }
    }
    let (before, after) = (field(old, "generation"), field(new, "generation"));
    if let (Some(before), Some(after)) =
        (before.as_ref().and_then(Value::as_i64), after.as_ref().and_then(Value::as_i64))
        && after < before
    {
        errors.push(FieldError::invalid(path.child("generation"), after, "must not be decremented"));
    }
    if field(old, "deletionTimestamp").is_some() {
        let list = |object: &Value| {
            field(object, "finalizers").and_then(|list| list.as_array().cloned()).unwrap_or_default()
        };
        let (before, after) = (list(old), list(new));
        let before: BTreeSet<&str> = before.iter().filter_map(Value::as_str).collect();
        let added = after.iter().filter_map(Value::as_str).filter(|name| !before.contains(name));
        let quoted: Vec<String> = added.map(quote).collect();
        if !quoted.is_empty() {
            let detail = format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                quoted.join(", ")
            );
            errors.push(FieldError::forbidden(path.child("finalizers"), detail));
        }
    }
    errors
}

/// The message for a field that may not change.
pub(super) const IMMUTABLE: &str = "field is immutable";
