//! Checks of the classes that a pod can name: PriorityClass and RuntimeClass.

use std::collections::BTreeSet;

use super::Checks;
use crate::validate::Field;

pub(super) const CHECKS: Checks =
    &[("priority-class", priority_class), ("distinct-tolerations", tolerations)];

/// The highest priority of a class that is not the system's.
const MAX_PRIORITY: i64 = 1_000_000_000;

fn priority_class(class: Field) {
    let (name, value) = (class.get("metadata.name"), class.get("value"));
    let system = match name.str() {
        "system-cluster-critical" => Some(2_000_000_000),
        "system-node-critical" => Some(2_000_001_000),
        _ => None,
    };
    let wrong = match system {
        Some(fixed) if value.int() != Some(fixed) => {
            format!("value of {} PriorityClass must be {fixed}", name.str())
        }
        Some(_) if class.get("globalDefault").is_true() => {
            format!("globalDefault of {} PriorityClass must be false", name.str())
        }
        None if name.str().starts_with("system-") => {
            format!("{} is not a known system priority class", name.str())
        }
        Some(_) | None => String::new(),
    };
    if !wrong.is_empty() {
        name.forbidden(format!(
            "priority class names with 'system-' prefix are reserved for system use only. error: {wrong}"
        ));
    } else if system.is_none() && value.int() > Some(MAX_PRIORITY) {
        value.forbidden(format!("maximum allowed value of a user defined priority is {MAX_PRIORITY}"));
    }
    if value.changed() {
        value.forbidden("may not be changed in an update.");
    }
}

/// No two tolerations differ only in their time.
fn tolerations(list: Field) {
    let mut seen = BTreeSet::new();
    for toleration in list.items() {
        if !seen.insert(["key", "operator", "value", "effect"].map(|field| toleration.get(field).str())) {
            toleration.duplicate();
        }
    }
}
