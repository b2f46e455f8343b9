//! `pods/resize`: changes the CPU and memory of a pod and its containers and nothing else, as `ValidatePodResize` upstream.

use litek8s_machinery::field::FieldError;
use litek8s_machinery::object::metadata;
use litek8s_machinery::validate::same;
use litek8s_workloads::amount;
use serde_json::Value;

use super::change::LISTS;
use super::{copy_field, list, qos_class};

const IMMUTABLE: &str = "only cpu and memory resources are mutable";

/// Reverts all changes to the pod except those of resources. Added, removed or renamed containers are
/// left for [`validate`] to refuse.
pub(super) fn prepare(object: &mut Value, old: &Value) {
    let given = std::mem::replace(object, old.clone());
    metadata::set(object, "managedFields", metadata::field(&given, "managedFields").cloned());
    if !same(&given["spec"]["resources"], &old["spec"]["resources"]) {
        copy_field(&mut object["spec"], &given["spec"], "resources");
        amount::default_pod_requests(&mut object["spec"]);
    }
    for name in LISTS {
        let containers = list(&given["spec"], name);
        if !same_names(containers, list(&old["spec"], name)) {
            copy_field(&mut object["spec"], &given["spec"], name);
            continue;
        }
        let kept = object["spec"].get_mut(name).and_then(Value::as_array_mut);
        for (kept, given) in kept.into_iter().flatten().zip(containers) {
            for field in ["resources", "resizePolicy"] {
                copy_field(kept, given, field);
            }
        }
    }
}

/// The errors in a resize of the pod `old` to `new`.
pub(super) fn validate(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors: Vec<FieldError> = LISTS
        .into_iter()
        .flat_map(|name| moved(list(&new["spec"], name), list(&old["spec"], name), name))
        .collect();
    if !errors.is_empty() {
        return errors;
    }
    let class = qos_class(&new["spec"]);
    if old["status"]["qosClass"] != class {
        errors.push(FieldError::invalid(
            "spec",
            class,
            "Pod QOS Class may not change as a result of resizing",
        ));
    }
    if !is_supported(new, old) {
        errors.push(FieldError::forbidden("spec", "Pod running on node without support for resize"));
    }
    errors.extend(resources(&new["spec"]["resources"], &old["spec"]["resources"], "spec"));
    for name in LISTS {
        for (at, (new, old)) in list(&new["spec"], name).iter().zip(list(&old["spec"], name)).enumerate() {
            errors.extend(container(new, old, name == "containers", &format!("spec.{name}[{at}]")));
        }
    }
    errors
}

/// The errors for the containers of the list `name` that are not where they were.
fn moved(new: &[Value], old: &[Value], name: &str) -> Vec<FieldError> {
    if new.len() != old.len() {
        return vec![FieldError::forbidden(
            format!("spec.{name}"),
            format!("{name} may not be added or removed on resize"),
        )];
    }
    let error = |at| {
        FieldError::forbidden(
            format!("spec.{name}[{at}].name"),
            format!("{name} may not be renamed or reordered on resize"),
        )
    };
    (0..new.len()).filter(|at| new[*at]["name"] != old[*at]["name"]).map(error).collect()
}

fn container(new: &Value, old: &Value, regular: bool, at: &str) -> Vec<FieldError> {
    if same(new, old) {
        return Vec::new();
    }
    let restarts = |container: &Value| {
        list(container, "resizePolicy").iter().any(|it| it["restartPolicy"] == "RestartContainer")
    };
    if !regular && old["restartPolicy"] != "Always" && (restarts(old) || restarts(new)) {
        let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
        return vec![FieldError::forbidden(at, detail)];
    }
    if !same(&new["resizePolicy"], &old["resizePolicy"]) {
        return vec![FieldError::forbidden(at, IMMUTABLE)];
    }
    resources(&new["resources"], &old["resources"], at)
}

/// The errors in the change of the `resources` of the pod spec or container `at`.
fn resources(new: &Value, old: &Value, at: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut masked = new.clone();
    for kind in ["requests", "limits"] {
        let (now, before) = (&new[kind], &old[kind]);
        if before.as_object().into_iter().flatten().any(|(name, _)| now.get(name).is_none()) {
            let detail = format!("resource {kind} cannot be removed");
            errors.push(FieldError::forbidden(format!("{at}.resources.{kind}"), detail));
        }
        for amount in ["cpu", "memory"] {
            masked[kind][amount] = before[amount].clone();
        }
    }
    if !same(&masked, old) {
        errors.push(FieldError::forbidden(at, IMMUTABLE));
    }
    errors
}

/// Whether the node supports this resize. If it does, it reports the resources that are to change.
fn is_supported(new: &Value, pod: &Value) -> bool {
    let pod_level = &pod["spec"]["resources"];
    let is_unreported = !same(pod_level, &Value::Null) && pod["status"]["resources"].is_null();
    let would_be_ignored = is_unreported && !same(&new["spec"]["resources"], pod_level);
    let statuses = list(&pod["status"], "containerStatuses");
    let running = statuses.iter().find(|status| status["state"]["running"].is_object());
    running.is_none_or(|status| status["resources"].is_object() && !would_be_ignored)
}

fn same_names(new: &[Value], old: &[Value]) -> bool {
    new.len() == old.len() && new.iter().zip(old).all(|(new, old)| new["name"] == old["name"])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(resources: Value) -> Value {
        let container = json!({"name": "c", "image": "i", "resources": resources});
        json!({
            "metadata": {"name": "p", "labels": {"a": "b"}}, "status": {"qosClass": "Burstable"},
            "spec": {"containers": [container], "initContainers": [{"name": "once", "image": "i"}]},
        })
    }

    #[test]
    fn nothing_but_resources_passes_the_door() {
        let old = pod(json!({"requests": {"cpu": "1"}}));
        let mut new = pod(json!({"requests": {"cpu": "2"}}));
        new["spec"]["hostNetwork"] = json!(true);
        new["spec"]["containers"][0]["image"] = json!("other");
        new["metadata"]["labels"] = json!({});
        prepare(&mut new, &old);
        assert_eq!(new["spec"]["containers"][0]["resources"]["requests"]["cpu"], "2");
        new["spec"]["containers"][0]["resources"] = old["spec"]["containers"][0]["resources"].clone();
        assert!(same(&new, &old), "{new}");
    }

    #[test]
    fn cpu_and_memory_alone_change_and_never_vanish() {
        let old = pod(json!({"requests": {"cpu": "1", "a/b": "1"}}));
        let errors = |resources: Value| {
            let errors = validate(&pod(resources), &old);
            errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        };
        assert_eq!(errors(json!({"requests": {"cpu": "2", "memory": "1Gi", "a/b": "1"}})), "");
        assert!(errors(json!({"requests": {"cpu": "1", "a/b": "2"}})).contains("only cpu and memory"));
        assert!(errors(json!({"requests": {"a/b": "1"}})).contains("resource requests cannot be removed"));
        let mut guaranteed = old.clone();
        guaranteed["status"]["qosClass"] = json!("Guaranteed");
        assert!(validate(&old, &guaranteed)[0].to_string().contains("QOS Class may not change"));
        let mut other = old.clone();
        other["spec"]["containers"][0]["name"] = json!("d");
        assert!(validate(&other, &old)[0].to_string().contains("renamed"));
        let mut other = old.clone();
        other["spec"]["initContainers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
        assert!(validate(&other, &old).is_empty());
        other["spec"]["initContainers"][0]["resizePolicy"] = json!([{"restartPolicy": "RestartContainer"}]);
        assert!(validate(&other, &old)[0].to_string().contains("non-sidecar init containers"));
    }

    #[test]
    fn a_node_that_tells_no_resources_resizes_nothing() {
        let mut old = pod(json!({"requests": {"cpu": "1"}}));
        old["status"]["containerStatuses"] = json!([{"state": {"running": {}}}]);
        let new = pod(json!({"requests": {"cpu": "2"}}));
        assert!(validate(&new, &old)[0].to_string().contains("without support for resize"));
    }
}
