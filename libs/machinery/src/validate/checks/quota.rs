//! ResourceQuotas: the names of what can be counted, and the scopes that apply to each.

use std::collections::BTreeSet;

use super::Checks;
use super::resources::{amount, resource_name};
use crate::validate::Field;

pub(super) const CHECKS: Checks =
    &[("quota-amounts", amounts), ("quota-scopes", scopes), ("quota-scope-selector", scope_selector)];

const COMPUTE: [&str; 6] =
    ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
const CLAIMS: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
const OTHERS: [&str; 11] = [
    "configmaps",
    "ephemeral-storage",
    "limits.ephemeral-storage",
    "pods",
    "replicationcontrollers",
    "requests.ephemeral-storage",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];
/// The scopes that a pod is in or not, without a value.
const FLAGS: [&str; 5] =
    ["BestEffort", "CrossNamespacePodAffinity", "NotBestEffort", "NotTerminating", "Terminating"];

fn is_standard(name: &str) -> bool {
    COMPUTE.iter().chain(&CLAIMS).chain(&OTHERS).any(|known| *known == name)
        || name.strip_prefix("requests.").unwrap_or(name).starts_with("hugepages-")
}

fn amounts(list: Field) {
    for (name, value) in list.entries() {
        resource_name(name, value);
        if !name.contains('/') && !is_standard(name) {
            value.invalid_as(name, "must be a standard resource for quota");
        }
        amount(name, value);
    }
}

/// Reports under `at` that a scope is unknown, or does not apply to a resource of the quota.
fn scope(scope: &str, at: Field) {
    if !FLAGS.contains(&scope) && !matches!(scope, "PriorityClass" | "VolumeAttributesClass") {
        return at.invalid("unsupported scope");
    }
    let applies = |name: &str| match scope {
        "VolumeAttributesClass" => CLAIMS.contains(&name),
        "BestEffort" => name == "pods",
        _ => name == "pods" || COMPUTE.contains(&name),
    };
    let mut names = at.root()["spec"]["hard"].as_object().into_iter().flatten();
    if names.any(|(name, _)| is_standard(name) && !applies(name)) {
        at.invalid("unsupported scope applied to resource");
    }
}

fn conflicts(names: &BTreeSet<&str>, at: Field) {
    for pair in [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]] {
        if pair.iter().all(|name| names.contains(name)) {
            at.invalid("conflicting scopes");
        }
    }
}

fn scopes(spec: Field) {
    let list = spec.get("scopes");
    let names: BTreeSet<&str> = list.items().map(|item| item.str()).collect();
    names.iter().for_each(|name| scope(name, list));
    conflicts(&names, list);
    let before = |old: &serde_json::Value| {
        old.as_array().into_iter().flatten().filter_map(|name| name.as_str()).collect::<BTreeSet<_>>()
            != names
    };
    if list.old().is_some_and(before) {
        list.invalid("field is immutable");
    }
}

/// kube-apiserver reports these errors without the index of the expression.
fn scope_selector(list: Field) {
    for item in list.items() {
        let expression = item.at(*list.path());
        let (name, operator, values) =
            (expression.get("scopeName"), expression.get("operator"), expression.get("values"));
        let is_known =
            FLAGS.contains(&name.str()) || matches!(name.str(), "PriorityClass" | "VolumeAttributesClass");
        scope(name.str(), if is_known { list } else { name });
        if FLAGS.contains(&name.str()) && operator.str() != "Exists" {
            operator.invalid("must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity");
        }
        match operator.str() {
            "In" | "NotIn" if values.is_empty() => {
                values.required(
                    "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector",
                );
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                values.invalid(
                    "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector",
                );
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => operator.invalid("not a valid selector operator"),
        }
    }
    conflicts(&list.items().map(|item| item.get("scopeName").str()).collect(), list);
}
