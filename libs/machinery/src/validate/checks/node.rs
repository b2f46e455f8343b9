//! Nodes: taints, resources and addresses, and what a Node keeps once it has it.

use std::collections::BTreeSet;

use super::Checks;
use super::resources::amount;
use crate::field::{FieldError, Path};
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[("taints", taints), ("node-update", update), ("node-status", status)];

/// kube-apiserver reports taints under `metadata`.
fn taints(taints: Field) {
    let (taints, mut seen) = (taints.at(Path::new("metadata.taints")), BTreeSet::new());
    for taint in taints.items() {
        let (key, effect) = (taint.get("key"), taint.get("effect"));
        key.qualified_name();
        taint.get("value").label_value();
        if effect.require() {
            effect.among(&["NoSchedule", "PreferNoSchedule", "NoExecute"]);
        }
        if !seen.insert((key.str(), effect.str())) {
            let detail = "taints must be unique by key and effect pair".to_owned();
            taint.report(|path| FieldError { detail, ..FieldError::duplicate(path, taint.value().clone()) });
        }
    }
}

fn update(spec: Field) {
    for (field, name) in [("podCIDRs", "podCIDR"), ("providerID", "providerID")] {
        if spec.get(field).changed_once_set() && !is_extended(&spec.get(field)) {
            spec.get(field)
                .forbidden(format!(r#"node updates may not change {name} except from "" to valid"#));
        }
    }
    if spec.get("externalID").changed() {
        spec.get("externalID").forbidden("may not be updated");
    }
}

/// Whether a list has only grown at its end. Unlike kube-apiserver we let `podCIDRs` do that, so that a cluster can get
/// a second IP family without deleting its Nodes. Another check allows only one network of each family.
fn is_extended(list: &Field) -> bool {
    list.old().and_then(|old| old.as_array()).is_some_and(|old| list.list().starts_with(old))
}

fn status(status: Field) {
    for list in ["capacity", "allocatable"].map(|name| status.get(name)) {
        for (name, value) in list.entries() {
            amount(name, value.at(list.path().child(name)));
        }
    }
    if status.old().is_some() {
        status.get("addresses").unique(&["type", "address"]);
    }
}
