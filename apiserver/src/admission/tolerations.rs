//! The `DefaultTolerationSeconds` plugin: a pod stays bound to a node that is not ready or unreachable for as long
//! as the flags say, unless its own tolerations say otherwise.

use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

const TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// Adds the tolerations that the pod does not have, also when its manifest is sent again. `seconds` are in the order of
/// [`TAINTS`].
pub(super) fn admit(object: &mut Value, old: Option<&Value>, seconds: [u32; 2]) {
    if old.is_some_and(|old| old["spec"]["tolerations"] == object["spec"]["tolerations"]) {
        return;
    }
    let spec = metadata::object(object, "spec");
    let mut tolerations = spec["tolerations"].as_array().cloned().unwrap_or_default();
    for (key, seconds) in TAINTS.into_iter().zip(seconds) {
        let covers = |toleration: &Value| {
            let same_key = toleration["key"].as_str().is_none_or(|k| k.is_empty() || k == key);
            let same_effect = toleration["effect"].as_str().is_none_or(|e| e.is_empty() || e == "NoExecute");
            same_key && same_effect
        };
        if !tolerations.iter().any(covers) {
            tolerations.push(
                json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}),
            );
        }
    }
    spec["tolerations"] = Value::Array(tolerations);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_pod_says_itself_is_left_alone() {
        let added = |tolerations: Value| {
            let mut pod = json!({"spec": {"tolerations": tolerations}});
            admit(&mut pod, None, [300, 300]);
            pod["spec"]["tolerations"].as_array().map(Vec::len)
        };
        assert_eq!(added(json!([])), Some(2));
        assert_eq!(added(json!([{"operator": "Exists"}])), Some(1));
        assert_eq!(added(json!([{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"}])), Some(2));
    }
}
