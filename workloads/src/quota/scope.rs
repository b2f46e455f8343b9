//! Quota scopes: which objects a quota with `scopes` or a `scopeSelector` counts. Only pods and
//! PersistentVolumeClaims have scopes.

use litek8s_store::GroupResource;
use serde_json::Value;

use crate::amount;

/// Whether all scopes of the quota select the object.
pub fn covers(spec: &Value, resource: &GroupResource, object: &Value) -> bool {
    let scopes = spec["scopes"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let scopes = scopes.map(|scope| (scope, "Exists", &Value::Null));
    let selected = spec["scopeSelector"]["matchExpressions"].as_array().into_iter().flatten().map(|term| {
        let text = |field: &str| term[field].as_str().unwrap_or_default();
        (text("scopeName"), text("operator"), &term["values"])
    });
    let about = if resource.group.is_empty() { &*resource.resource } else { "" };
    scopes.chain(selected).all(|(scope, operator, values)| match about {
        "pods" => has(scope, operator, values, object),
        "persistentvolumeclaims" if scope == "VolumeAttributesClass" => {
            selects(operator, values, &volume_classes(object))
        }
        _ => false,
    })
}

/// The VolumeAttributesClasses of a claim: the desired one, the current one, and the target of a modification in
/// progress.
pub(super) fn volume_classes(claim: &Value) -> Vec<&str> {
    let status = &claim["status"];
    let names = [
        &claim["spec"]["volumeAttributesClassName"],
        &status["currentVolumeAttributesClassName"],
        &status["modifyVolumeStatus"]["targetVolumeAttributesClassName"],
    ];
    names.into_iter().filter_map(Value::as_str).filter(|name| !name.is_empty()).collect()
}

/// Whether a scope selector's term matches a list of names. An operator without values tests only whether there are
/// any.
fn selects(operator: &str, values: &Value, names: &[&str]) -> bool {
    let named = |name: &&str| values.as_array().into_iter().flatten().any(|value| value == *name);
    match operator {
        "In" => names.iter().any(named),
        "NotIn" => names.is_empty() || !names.iter().all(named),
        "DoesNotExist" => names.is_empty(),
        _ => !names.is_empty(),
    }
}

fn has(scope: &str, operator: &str, values: &Value, pod: &Value) -> bool {
    let spec = &pod["spec"];
    match scope {
        "Terminating" => spec["activeDeadlineSeconds"].as_i64().is_some_and(|seconds| seconds >= 0),
        "NotTerminating" => spec["activeDeadlineSeconds"].as_i64().is_none_or(|seconds| seconds < 0),
        "BestEffort" => is_best_effort(spec),
        "NotBestEffort" => !is_best_effort(spec),
        "CrossNamespacePodAffinity" => crosses_namespaces(spec),
        "PriorityClass" => {
            let class = spec["priorityClassName"].as_str().filter(|class| !class.is_empty());
            selects(operator, values, class.as_slice())
        }
        _ => false,
    }
}

fn is_best_effort(spec: &Value) -> bool {
    // The pod as a whole has its resources in the same field as a container.
    amount::containers(spec).map(|(_, container)| container).chain([spec]).all(|container| {
        let given = |field: &str| {
            let amounts = amount::all(&container["resources"][field]);
            ["cpu", "memory"].iter().any(|name| amounts.get(*name).is_some_and(|amount| *amount != 0))
        };
        !given("requests") && !given("limits")
    })
}

fn crosses_namespaces(spec: &Value) -> bool {
    let affinity = &spec["affinity"];
    let terms = ["podAffinity", "podAntiAffinity"].into_iter().flat_map(|kind| {
        let list = |field: &str| affinity[kind][field].as_array().into_iter().flatten();
        let preferred =
            list("preferredDuringSchedulingIgnoredDuringExecution").map(|term| &term["podAffinityTerm"]);
        list("requiredDuringSchedulingIgnoredDuringExecution").chain(preferred).collect::<Vec<_>>()
    });
    terms.into_iter().any(|term| {
        term["namespaces"].as_array().is_some_and(|list| !list.is_empty())
            || term["namespaceSelector"].is_object()
    })
}
