//! Turns a CustomResourceDefinition into the versions of its resource that are served.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use litek8s_machinery::discovery::compare_versions;
use litek8s_machinery::field::aggregate;
use litek8s_machinery::object::metadata;
use litek8s_machinery::resource::{Resource, custom};
use serde_json::Value;

use super::conversion::Converter;
use super::custom::CustomObjects;
use crate::api::registry::CustomVersion;

/// The served versions, with the accepted names.
///
/// Objects are stored in one version. To serve another one, either `apiVersion` is changed or a webhook converts the
/// object. If the definition needs a webhook and there is none, only the storage version is served, because a wrong
/// object would be worse than none.
pub(super) fn of_definition(
    mut definition: Value,
    converter: Option<Converter>,
) -> Result<Vec<CustomVersion>, String> {
    let (converter, hash) = (converter.map(Arc::new), fingerprint(&definition));
    if let Some(accepted) = definition.pointer("/status/acceptedNames").and_then(Value::as_object).cloned() {
        let names = metadata::object(metadata::object(&mut definition, "spec"), "names");
        for (field, name) in accepted {
            names[field.as_str()] = name;
        }
    }
    let versions =
        definition.pointer("/spec/versions").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    let storage = versions.iter().find(|version| version["storage"] == true);
    let storage: Arc<str> = storage.and_then(|version| version["name"].as_str()).unwrap_or_default().into();
    let needs = definition.pointer("/spec/conversion/strategy").and_then(Value::as_str) == Some("Webhook");
    let has_changed = metadata::field(&definition, "generation").and_then(Value::as_i64).unwrap_or(1) > 1
        || versions.len() > 1;
    let resources = custom::resources(&definition).map_err(|errors| aggregate(&errors))?;
    let stored = resources.iter().find(|resource| resource.version == storage);
    let storage_schema = stored.map(|resource| resource.schema.clone());
    let served =
        resources.into_iter().filter(|resource| !needs || converter.is_some() || resource.version == storage);
    Ok(served
        .map(|mut resource| {
            name_successor(&mut resource, versions);
            let schema = resource.schema.clone();
            CustomVersion {
                strategy: Arc::new(CustomObjects::new(
                    &definition,
                    hash,
                    schema,
                    storage_schema.clone().filter(|_| resource.version != storage),
                    has_changed,
                    converter.clone(),
                )),
                storage_version: storage.clone(),
                resource: Arc::new(resource),
            }
        })
        .collect())
}

/// A hash of everything in a definition that affects how it is served.
pub(super) fn fingerprint(definition: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    for pointer in ["/spec", "/status/acceptedNames"] {
        definition.pointer(pointer).hash(&mut hasher);
    }
    metadata::text(definition, "uid").hash(&mut hasher);
    hasher.finish()
}

/// Adds the best later version to the default warning of a deprecated one.
fn name_successor(resource: &mut Resource, versions: &[Value]) {
    let has_own_text = |it: &Value| it["name"] == *resource.version && it["deprecationWarning"].is_string();
    let Some(warning) = resource.deprecation.as_ref().filter(|_| !versions.iter().any(has_own_text)) else {
        return;
    };
    let current = versions.iter().filter(|it| it["served"] == true && it["deprecated"] != true);
    let best = current.filter_map(|it| it["name"].as_str()).max_by(|a, b| compare_versions(a, b));
    if let Some(best) = best.filter(|best| compare_versions(best, &resource.version).is_gt()) {
        resource.deprecation =
            Some(format!("{warning}; use {}/{best} {}", resource.group, resource.kind).into());
    }
}
