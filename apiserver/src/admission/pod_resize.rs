//! The `PodResizeValidator` plugin: a pod is not resized beyond its whole node. Whether it fits beside the other pods is
//! left to the node.

use litek8s_store::{GroupResource, ObjectKey};
use litek8s_workloads::amount;
use serde_json::Value;

use super::attributes::Attributes;
use crate::response::Failure;

/// The resources that can be resized, with the units in which the message counts them.
const UNITS: [(&str, i128); 2] = [("cpu", amount::ONE / 1000), ("memory", amount::ONE)];

/// Refuses a resize that the pod's node could never grant.
pub(super) fn check(attributes: &Attributes<'_>, pod: &Value) -> Result<(), Failure> {
    let spec = &pod["spec"];
    if attributes.cx.subresource != "resize" || attributes.old.is_none_or(|old| old["spec"] == *spec) {
        return Ok(());
    }
    let node = spec["nodeName"].as_str().and_then(|name| {
        let stored = attributes.cx.view.get(&ObjectKey::new(GroupResource::new("", "nodes"), "", name))?;
        serde_json::from_slice::<Value>(&stored.json).ok()
    });
    let Some(node) = node else { return Ok(()) };
    let (requests, allocatable) =
        (amount::of_pod(spec, "requests"), amount::all(&node["status"]["allocatable"]));
    let shortage = |(name, unit): (&str, i128)| {
        let (requested, allocatable) = (*requests.get(name)?, *allocatable.get(name)?);
        (requested > allocatable)
            .then(|| format!("{name}, requested: {}, allocatable: {}", requested / unit, allocatable / unit))
    };
    let shortages: Vec<String> = UNITS.into_iter().filter_map(shortage).collect();
    if shortages.is_empty() {
        return Ok(());
    }
    let why = format!("node didn't have enough allocatable resources: {}", shortages.join("; "));
    Err(attributes.forbidden(why).with_cause("NodeCapacity", "", ""))
}
