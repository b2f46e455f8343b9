//! Checks of what decides where a pod runs: affinities, tolerations, topology spread and scheduling gates.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Checks;
use crate::field::FieldError;
use crate::resource::NameRule;
use crate::validate::{Field, label_value_errors};

pub(super) const CHECKS: Checks = &[
    ("node-selector", node_selector),
    ("preferred-nodes", |term| node_term(term, false)),
    ("weight", weight),
    ("pod-affinity-term", pod_affinity_term),
    ("topology-spread", topology_spread),
    ("toleration", toleration),
    ("scheduling-gates", scheduling_gates),
];

pub(super) fn node_selector(selector: Field) {
    let terms = selector.get("nodeSelectorTerms");
    if terms.is_empty() {
        terms.required("must have at least one node selector term");
    }
    terms.items().for_each(|term| node_term(term, true));
}

/// A preferred term may have values that no label can have.
fn node_term(term: Field, required: bool) {
    const OPERATOR: &str = "not a valid selector operator";
    for requirement in term.get("matchExpressions").items() {
        let (operator, values) = (requirement.get("operator"), requirement.get("values"));
        match (operator.str(), values.list().len()) {
            ("In" | "NotIn", 0) => values.required("must be specified when `operator` is 'In' or 'NotIn'"),
            ("Exists" | "DoesNotExist", 1..) => {
                values.forbidden("may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
            }
            ("Gt" | "Lt", 0 | 2..) => {
                values.required("must be specified single value when `operator` is 'Lt' or 'Gt'")
            }
            ("In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt", _) => {}
            (other, _) => operator.invalid_as(other, OPERATOR),
        }
        requirement.get("key").qualified_name();
        values.items().filter(|_| required).for_each(|value| value.label_value());
    }
    for requirement in term.get("matchFields").items() {
        let (key, operator, values) =
            (requirement.get("key"), requirement.get("operator"), requirement.get("values"));
        if !matches!(operator.str(), "In" | "NotIn") {
            operator.invalid_as(operator.str(), OPERATOR);
        } else if values.list().len() != 1 {
            values.required(
                "must be only one value when `operator` is 'In' or 'NotIn' for node field selector",
            );
        }
        if key.str() == "metadata.name" {
            values.items().for_each(|value| value.name(NameRule::Subdomain));
        } else {
            key.invalid_as(key.str(), "not a valid field selector key");
        }
    }
}

fn weight(weight: Field) {
    if weight.int().is_some_and(|weight| !(1..=100).contains(&weight)) {
        weight.invalid("must be in the range 1-100");
    }
}

fn pod_affinity_term(term: Field) {
    for namespace in term.get("namespaces").list() {
        term.get("namespace").with(namespace).name(NameRule::Label);
    }
    let (same, other) = (term.get("matchLabelKeys"), term.get("mismatchLabelKeys"));
    let selector = term.get("labelSelector");
    label_keys(same, selector);
    label_keys(other, selector);
    selected_twice(same, selector, term);
    let others: BTreeSet<&str> = other.list().iter().filter_map(Value::as_str).collect();
    for key in same.items().filter(|key| others.contains(key.str())) {
        key.invalid("exists in both matchLabelKeys and mismatchLabelKeys");
    }
    let topology = term.get("topologyKey");
    if topology.is_empty() {
        topology.required("can not be empty");
    } else {
        topology.qualified_name();
    }
}

fn label_keys(keys: Field, selector: Field) {
    if !keys.is_empty() && !selector.is_set() {
        keys.forbidden("must not be specified when labelSelector is not set");
    } else {
        keys.items().for_each(|key| key.qualified_name());
    }
}

/// A pod's selector has one requirement for each of `keys` already, which the server added. A second one is the user's.
fn selected_twice(keys: Field, selector: Field, shown_at: Field) {
    if keys.is_empty() {
        return;
    }
    let mut selected: BTreeSet<&str> = selector.get("matchLabels").keys().collect();
    let expressions = selector.get("matchExpressions").list().iter().filter_map(|it| it["key"].as_str());
    let twice: BTreeSet<&str> = expressions.filter(|key| !selected.insert(key)).collect();
    for (at, key) in keys.items().enumerate().filter(|(_, key)| twice.contains(key.str())) {
        shown_at.index(at).invalid_as(key.str(), "exists in both matchLabelKeys and labelSelector");
    }
}

fn topology_spread(constraints: Field) {
    const POSITIVE: &str = "must be greater than zero";
    let mut seen = BTreeSet::new();
    for (at, constraint) in constraints.items().enumerate() {
        let (key, action) = (constraint.get("topologyKey"), constraint.get("whenUnsatisfiable"));
        let (skew, domains) = (constraint.get("maxSkew"), constraint.get("minDomains"));
        if skew.int().unwrap_or(0) <= 0 {
            skew.invalid(POSITIVE);
        }
        if key.is_empty() {
            key.required("can not be empty");
        }
        action.must_be_among(&["DoNotSchedule", "ScheduleAnyway"]);
        let pair = (key.str(), action.str());
        if let Some(&(_, first)) = seen.range((pair, 0)..(pair, at)).next_back() {
            let shown = format!("{{{}, {}}}", pair.0, pair.1);
            constraints
                .index(first)
                .get("{topologyKey, whenUnsatisfiable}")
                .report(|path| FieldError::duplicate(path, shown));
        }
        seen.insert((pair, at));
        if domains.int().is_some_and(|domains| domains <= 0) {
            domains.invalid(POSITIVE);
        }
        if domains.is_set() && action.str() != "DoNotSchedule" {
            domains.invalid(format!(
                "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {}",
                action.str()
            ));
        }
        let (keys, selector) = (constraint.get("matchLabelKeys"), constraint.get("labelSelector"));
        label_keys(keys, selector);
        selected_twice(keys, selector, constraint);
    }
}

pub(super) fn toleration(toleration: Field) {
    let (key, operator, effect) =
        (toleration.get("key"), toleration.get("operator"), toleration.get("effect"));
    let value = toleration.get("value").str();
    if !key.is_empty() {
        key.qualified_name();
    } else if operator.str() != "Exists" {
        let detail =
            "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
        operator.invalid_as(operator.str(), detail);
    }
    if toleration.get("tolerationSeconds").is_set() && effect.str() != "NoExecute" {
        effect.invalid_as(effect.str(), "effect must be 'NoExecute' when `tolerationSeconds` is set");
    }
    match operator.str() {
        "" | "Equal" => {
            let errors = label_value_errors(value);
            if !errors.is_empty() {
                operator.invalid_as(value, errors.join(";"));
            }
        }
        "Exists" if !value.is_empty() => {
            operator.invalid_as(value, "value must be empty when `operator` is 'Exists'")
        }
        // KEP-5471.
        "Gt" | "Lt" if !value.parse::<i64>().is_ok_and(|number| number.to_string() == value) => {
            toleration.get("value").invalid_as(value, "must be a valid decimal integer in canonical form");
        }
        "Exists" | "Gt" | "Lt" => {}
        _ => operator.not_supported(&["Equal", "Exists"]),
    }
    if !effect.is_empty() {
        effect.among(&["NoSchedule", "PreferNoSchedule", "NoExecute"]);
    }
}

fn scheduling_gates(gates: Field) {
    let mut names = BTreeSet::new();
    for name in gates.items().map(|gate| gate.with(&gate.value()["name"])) {
        name.qualified_name();
        if !names.insert(name.str()) {
            name.duplicate();
        }
    }
}
