//! The `LimitRanger` plugin: LimitRanges give containers default requests and limits, and bound those of containers,
//! pods and PersistentVolumeClaims.

use std::collections::BTreeMap;

use litek8s_machinery::object::metadata;
use litek8s_store::GroupResource;
use litek8s_workloads::amount::{self, Amounts, show};
use serde_json::{Map, Value, json};

use super::attributes::{Attributes, Operation};
use crate::decoding;
use crate::response::Failure;

/// The annotation that lists the defaults that the plugin filled in.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";

/// The limit items of all LimitRanges in the namespace.
fn items(attributes: &Attributes<'_>) -> Vec<Value> {
    let cx = attributes.cx;
    if cx.namespace.is_empty() {
        return Vec::new();
    }
    let ranges = cx.view.list(&GroupResource::new("", "limitranges"), Some(cx.namespace));
    let items = ranges.flat_map(|range| {
        let value: Value = decoding::stored(range).unwrap_or_default();
        value["spec"]["limits"].as_array().cloned().unwrap_or_default()
    });
    items.collect()
}

fn is(attributes: &Attributes<'_>, plural: &str, subresource: &str) -> bool {
    let cx = attributes.cx;
    cx.resource.group.is_empty() && *cx.resource.plural == *plural && cx.subresource == subresource
}

/// Fills missing requests and limits into the containers of a new pod.
pub(super) fn fill(attributes: &Attributes<'_>, object: &mut Value) {
    if attributes.operation != Operation::Create || !is(attributes, "pods", "") {
        return;
    }
    let (mut requests, mut limits) = (Map::new(), Map::new());
    for item in items(attributes).iter().filter(|item| item["type"] == "Container") {
        for (target, fields) in [
            (&mut limits, &["default", "max"][..]),
            (&mut requests, &["defaultRequest", "default", "max", "min"]),
        ] {
            for field in fields {
                for (name, value) in item[*field].as_object().into_iter().flatten() {
                    target.entry(name.clone()).or_insert_with(|| value.clone());
                }
            }
        }
    }
    let mut said = Vec::new();
    for list in ["initContainers", "containers"] {
        let containers = object.get_mut("spec").and_then(|spec| spec.get_mut(list));
        for container in containers.and_then(Value::as_array_mut).into_iter().flatten() {
            let name = container["name"].as_str().unwrap_or_default().to_owned();
            for (field, word, defaults) in [("requests", "request", &requests), ("limits", "limit", &limits)]
            {
                let set = fill_one(container, field, defaults);
                if !set.is_empty() {
                    said.push(format!("{} {word} for container {name}", set.join(", ")));
                }
            }
        }
    }
    if !said.is_empty() {
        let annotations = metadata::object(metadata::object(object, "metadata"), "annotations");
        annotations[ANNOTATION] = json!(format!("LimitRanger plugin set: {}", said.join("; ")));
    }
}

fn fill_one(container: &mut Value, field: &str, defaults: &Map<String, Value>) -> Vec<String> {
    let given = container["resources"].get(field);
    let missing: Vec<_> = defaults
        .iter()
        .filter(|(name, _)| given.and_then(|given| given.get(name.as_str())).is_none())
        .collect();
    if missing.is_empty() {
        if let Some(map) = container.as_object_mut() {
            map.retain(|_, value| !value.is_null());
        }
        return Vec::new();
    }
    let slot = metadata::object(metadata::object(container, "resources"), field);
    for (name, value) in &missing {
        slot[name.as_str()] = (*value).clone();
    }
    missing.into_iter().map(|(name, _)| name.clone()).collect()
}

/// 403 for a pod or a claim outside the limits.
///
/// Violations that the stored object already has are accepted: a LimitRange that was added later must not block the
/// deletion of a claim or the resize of another container.
pub(super) fn check(attributes: &Attributes<'_>, object: &Value) -> Result<(), Failure> {
    let made = is(attributes, "pods", "") && attributes.operation == Operation::Create;
    let pod = made || is(attributes, "pods", "resize");
    if !pod && !is(attributes, "persistentvolumeclaims", "") {
        return Ok(());
    }
    let items = items(attributes);
    let mut known: BTreeMap<String, usize> = BTreeMap::new();
    for error in attributes.old.into_iter().flat_map(|old| outside(&items, &old["spec"], pod)) {
        *known.entry(error).or_default() += 1;
    }
    let mut errors = outside(&items, &object["spec"], pod);
    errors.retain(|error| match known.get_mut(error).filter(|left| **left > 0) {
        Some(left) => {
            *left -= 1;
            false
        }
        None => true,
    });
    match errors.as_slice() {
        [] => Ok(()),
        [one] => Err(attributes.forbidden(one)),
        many => Err(attributes.forbidden(format!("[{}]", many.join(", ")))),
    }
}

/// The violations of a pod's spec (`pod`) or a claim's spec.
fn outside(items: &[Value], spec: &Value, pod: bool) -> Vec<String> {
    let mut errors = Vec::new();
    for item in items {
        match item["type"].as_str() {
            Some("Container") if pod => {
                for (_, container) in amount::containers(spec) {
                    let resources = &container["resources"];
                    let of = |field: &str| amount::all(&resources[field]);
                    within(item, "Container", &of("requests"), &of("limits"), &mut errors);
                }
            }
            Some("Pod") if pod => {
                let of = |field: &str| amount::of_pod(spec, field);
                within(item, "Pod", &of("requests"), &of("limits"), &mut errors);
            }
            Some("PersistentVolumeClaim") if !pod => {
                let requests = amount::all(&spec["resources"]["requests"]);
                within(item, "PersistentVolumeClaim", &requests, &requests, &mut errors);
            }
            _ => {}
        }
    }
    errors
}

fn within(item: &Value, kind: &str, requests: &Amounts, limits: &Amounts, errors: &mut Vec<String>) {
    let bounds = |field: &str| item[field].as_object().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    for (name, bound) in bounds("min") {
        let (least, like) = (amount::of(&bound).unwrap_or(0), text(&bound));
        let told = format!("minimum {name} usage per {kind} is {like}");
        match (requests.get(&name), limits.get(&name)) {
            (None, _) => errors.push(format!("{told}.  No request is specified")),
            (Some(given), _) if *given < least => {
                errors.push(format!("{told}, but request is {}", show(*given, &like)));
            }
            (_, Some(given)) if *given < least => {
                errors.push(format!("{told}, but limit is {}", show(*given, &like)));
            }
            _ => {}
        }
    }
    for (name, bound) in bounds("max") {
        let (most, like) = (amount::of(&bound).unwrap_or(0), text(&bound));
        let told = format!("maximum {name} usage per {kind} is {like}");
        match (limits.get(&name), requests.get(&name)) {
            (None, _) => errors.push(format!("{told}.  No limit is specified")),
            (Some(given), _) if *given > most => {
                errors.push(format!("{told}, but limit is {}", show(*given, &like)));
            }
            (_, Some(given)) if *given > most => {
                errors.push(format!("{told}, but request is {}", show(*given, &like)));
            }
            _ => {}
        }
    }
    for (name, bound) in bounds("maxLimitRequestRatio") {
        let told = format!("{name} max limit to request ratio per {kind} is {}", text(&bound));
        let most = amount::of(&bound).unwrap_or(0);
        match (requests.get(&name).filter(|r| **r != 0), limits.get(&name).filter(|l| **l != 0)) {
            (None, _) => errors.push(format!("{told}, but no request is specified or request is 0")),
            (_, None) => errors.push(format!("{told}, but no limit is specified or limit is 0")),
            (Some(request), Some(limit)) => {
                let ratio = limit.saturating_mul(amount::ONE) / request;
                if ratio > most {
                    #[expect(clippy::cast_precision_loss, reason = "only shown, with six digits")]
                    let ratio = ratio as f64 / amount::ONE as f64;
                    errors.push(format!("{told}, but provided ratio is {ratio:.6}"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
