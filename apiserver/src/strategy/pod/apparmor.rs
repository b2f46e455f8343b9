//! The AppArmor annotation of a new pod's container becomes its `appArmorProfile` (KEP-24).

use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

/// Followed by the name of a container.
const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Sets the profile of each annotated container that has none, unless it inherits the same from its pod.
pub(super) fn fill(pod: &mut Value) {
    let annotations = pod["metadata"]["annotations"].as_object().into_iter().flatten();
    let profiles: Vec<(String, Value)> = annotations
        .filter_map(|(key, value)| {
            Some((key.strip_prefix(ANNOTATION)?.to_owned(), profile(value.as_str()?)?))
        })
        .filter(|(_, profile)| *profile != pod["spec"]["securityContext"]["appArmorProfile"])
        .collect();
    if profiles.is_empty() || pod["spec"]["os"]["name"] == "windows" {
        return;
    }
    for list in ["/spec/containers", "/spec/initContainers"] {
        for container in pod.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some((_, profile)) = profiles.iter().find(|(name, _)| container["name"] == *name)
                && container["securityContext"]["appArmorProfile"].is_null()
            {
                metadata::object(container, "securityContext")["appArmorProfile"] = profile.clone();
            }
        }
    }
}

fn profile(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some(json!({"type": "Unconfined"})),
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        _ => {
            let name = annotation
                .strip_prefix("localhost/")
                .filter(|name| !name.is_empty() && name.trim() == *name)?;
            Some(json!({"type": "Localhost", "localhostProfile": name}))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_becomes_a_field_where_it_says_something_new() {
        let key = |name: &str| format!("{ANNOTATION}{name}");
        let mut pod = json!({
            "metadata": {"annotations": {key("a"): "localhost/p", key("b"): "unconfined", key("c"): "odd"}},
            "spec": {
                "securityContext": {"appArmorProfile": {"type": "Unconfined"}},
                "containers": [{"name": "a"}, {"name": "b"}, {"name": "c"}],
            },
        });
        fill(&mut pod);
        let own = json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": "p"}});
        assert_eq!(
            pod["spec"]["containers"],
            json!([{"name": "a", "securityContext": own}, {"name": "b"}, {"name": "c"}])
        );
    }
}
