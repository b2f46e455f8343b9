//! The `Priority` plugin: sets a pod's priority from its PriorityClass. A pod that gives another value itself is
//! refused.

use litek8s_machinery::json::field_range;
use litek8s_machinery::object::metadata;
use litek8s_store::{GroupResource, ObjectKey};
use serde_json::{Value, json};

use super::attributes::Attributes;
use crate::response::Failure;

/// The PriorityClasses that exist in every cluster, even before their objects have been created.
pub(crate) const SYSTEM: [(&str, i64); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

/// Refuses a second PriorityClass that is the default.
pub(super) fn check_default(attributes: &Attributes<'_>, class: &Value) -> Result<(), Failure> {
    let resource = attributes.cx.resource;
    let is_class = *resource.group == *"scheduling.k8s.io" && *resource.plural == *"priorityclasses";
    let is_default = |class: &Value| class["globalDefault"] == true;
    if !is_class || !is_default(class) || attributes.old.is_some_and(is_default) {
        return Ok(());
    }
    let classes = GroupResource::new("scheduling.k8s.io", "priorityclasses");
    let mut others =
        attributes.cx.view.list(&classes, None).filter(|other| *other.key.name != *attributes.name);
    match others.find(|other| serde_json::from_slice(&other.json).is_ok_and(|other| is_default(&other))) {
        Some(other) => Err(attributes.forbidden(format!(
            "PriorityClass {} is already marked as default. Only one default can exist",
            other.key.name
        ))),
        None => Ok(()),
    }
}

/// Resolves the PriorityClass of a new pod. Updates keep the priority that was resolved then.
pub(super) fn resolve(attributes: &Attributes<'_>, object: &mut Value) -> Result<(), Failure> {
    if !attributes.creates("", "pods") {
        return Ok(());
    }
    let classes = GroupResource::new("scheduling.k8s.io", "priorityclasses");
    let view = attributes.cx.view;
    let spec = metadata::object(object, "spec");
    let name = spec["priorityClassName"].as_str().unwrap_or_default().to_owned();
    let parsed = |json: &[u8]| serde_json::from_slice::<Value>(json).unwrap_or_default();
    let class = if name.is_empty() {
        let defaults = view
            .list(&classes, None)
            .filter(|class| field_range(&class.json, "globalDefault").is_some())
            .map(|class| parsed(&class.json));
        let defaults = defaults.filter(|class| class["globalDefault"] == true);
        defaults.min_by_key(|class| class["value"].as_i64().unwrap_or(0))
    } else {
        let stored = view.get(&ObjectKey::new(classes, "", &name)).map(|class| parsed(&class.json));
        let system = SYSTEM.iter().find(|(system, _)| *system == name);
        let known = stored
            .or_else(|| system.map(|(name, value)| json!({"metadata": {"name": name}, "value": value})));
        match known {
            Some(class) => Some(class),
            None => return Err(attributes.forbidden(format!("no PriorityClass with name {name} was found"))),
        }
    };
    let value = class.as_ref().and_then(|class| class["value"].as_i64()).unwrap_or(0);
    let policy = class
        .as_ref()
        .and_then(|class| class["preemptionPolicy"].as_str())
        .unwrap_or("PreemptLowerPriority")
        .to_owned();
    if let Some(given) = spec["priority"].as_i64().filter(|given| *given != value) {
        return Err(attributes.forbidden(format!(
            "the integer value of priority ({given}) must not be provided in pod spec; priority admission controller \
             computed {value} from the given PriorityClass name"
        )));
    }
    if let Some(given) = spec["preemptionPolicy"].as_str().filter(|given| *given != policy) {
        return Err(attributes.forbidden(format!(
            "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; priority admission \
             controller computed {policy} from the given PriorityClass name"
        )));
    }
    if let Some(class) = &class {
        spec["priorityClassName"] = class["metadata"]["name"].clone();
    }
    spec["priority"] = json!(value);
    spec["preemptionPolicy"] = json!(policy);
    if let Some(map) = spec.as_object_mut() {
        map.retain(|_, value| !value.is_null());
    }
    Ok(())
}
