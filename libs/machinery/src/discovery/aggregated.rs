//! Aggregated discovery, `apidiscovery.k8s.io/v2`: all groups, versions and resources in one document.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::groups;
use crate::resource::{Resource, Subresource};

/// An `APIGroupDiscoveryList` of these resources.
pub fn aggregated(resources: &[Arc<Resource>]) -> Value {
    let items: Vec<Value> = groups(resources)
        .into_iter()
        .map(|(group, versions)| {
            let versions: Vec<Value> =
                versions.iter().map(|version| one_version(group, version, resources)).collect();
            let metadata = if group.is_empty() {
                json!({"creationTimestamp": null})
            } else {
                json!({"name": group, "creationTimestamp": null})
            };
            json!({"metadata": metadata, "versions": versions})
        })
        .collect();
    json!({
        "kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "metadata": {}, "items": items,
    })
}

fn one_version(group: &str, version: &str, resources: &[Arc<Resource>]) -> Value {
    let rows: BTreeMap<&str, Value> = resources
        .iter()
        .filter(|one| &*one.group == group && &*one.version == version)
        .map(|resource| (&*resource.plural, row(resource)))
        .collect();
    json!({"version": version, "resources": rows.into_values().collect::<Vec<_>>(), "freshness": "Current"})
}

fn row(resource: &Resource) -> Value {
    let scope = if resource.namespaced { "Namespaced" } else { "Cluster" };
    let mut row = json!({
        "resource": resource.plural,
        "responseKind": response_kind("", "", &resource.kind),
        "scope": scope, "singularResource": resource.singular, "verbs": resource.verbs,
    });
    for (field, names) in [("shortNames", &resource.short_names), ("categories", &resource.categories)] {
        if !names.is_empty() {
            row[field] = json!(names);
        }
    }
    if !resource.subresources.is_empty() {
        row["subresources"] = resource.subresources.iter().map(|sub| sub_row(resource, sub)).collect();
    }
    row
}

/// The kind that a resource answers with. Group and version are empty where they are the resource's own.
fn response_kind(group: &str, version: &str, kind: &str) -> Value {
    json!({"group": group, "version": version, "kind": kind})
}

fn sub_row(resource: &Resource, sub: &Subresource) -> Value {
    let own = sub.group == resource.group && sub.version == resource.version;
    let (group, version) = if own { ("", "") } else { (&*sub.group, &*sub.version) };
    json!({
        "subresource": sub.name, "verbs": sub.verbs, "responseKind": response_kind(group, version, &sub.kind),
    })
}

/// Converts an `APIResourceList` into the resources of aggregated discovery; `None` when the document is no such list.
///
/// If the list has a subresource but not its resource, the resource is added without verbs.
pub fn aggregated_resources(list: &Value) -> Option<Vec<Value>> {
    let rows = list["resources"].as_array()?;
    let mut all: BTreeMap<&str, Value> = BTreeMap::new();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let kind = |row: &Value| response_kind(&text(&row["group"]), &text(&row["version"]), &text(&row["kind"]));
    let verbs = |row: &Value| if row["verbs"].is_array() { row["verbs"].clone() } else { json!([]) };
    let scope = |row: &Value| if row["namespaced"] == true { "Namespaced" } else { "Cluster" };
    for row in rows {
        let name = row["name"].as_str()?;
        if name.contains('/') {
            continue;
        }
        let mut shown = json!({
            "resource": name, "responseKind": kind(row), "scope": scope(row),
            "singularResource": text(&row["singularName"]), "verbs": verbs(row),
        });
        for field in ["shortNames", "categories"] {
            if row[field].as_array().is_some_and(|names| !names.is_empty()) {
                shown[field] = row[field].clone();
            }
        }
        all.insert(name, shown);
    }
    for row in rows {
        let Some((parent, name)) = row["name"].as_str().and_then(|name| name.split_once('/')) else {
            continue;
        };
        let shown = all.entry(parent).or_insert_with(
            || json!({"resource": parent, "scope": scope(row), "singularResource": "", "verbs": []}),
        );
        if !shown["subresources"].is_array() {
            shown["subresources"] = json!([]);
        }
        let sub = json!({"subresource": name, "responseKind": kind(row), "verbs": verbs(row)});
        shown["subresources"].as_array_mut()?.push(sub);
    }
    Some(all.into_values().collect())
}
