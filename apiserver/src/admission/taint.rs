//! The `TaintNodesByCondition` plugin: a new Node is tainted as not ready, so that no pods are scheduled to it until
//! the node controller removes the taint.

use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

use super::attributes::Attributes;

const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// Adds the `NoSchedule` taint to a new Node.
pub(super) fn fill(attributes: &Attributes<'_>, object: &mut Value) {
    if !attributes.creates("", "nodes") {
        return;
    }
    let spec = metadata::object(object, "spec");
    let mut taints = spec["taints"].as_array().cloned().unwrap_or_default();
    if !taints.iter().any(|taint| taint["key"] == NOT_READY && taint["effect"] == "NoSchedule") {
        taints.push(json!({"key": NOT_READY, "effect": "NoSchedule"}));
    }
    spec["taints"] = Value::Array(taints);
}
