//! Ratcheting for built-in kinds: a write may keep the errors that are stored already, and may add none. So a rule can
//! become stricter without stranding the objects that were accepted before.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{MAX_ERRORS, same};
use crate::field::FieldError;

/// Drops from the errors of an update those that the object has `stored`: those of an update that changes nothing.
///
/// Errors are compared without the indexes in their paths, so an invalid item may move in its list. Each stored error
/// excuses one new one, so the item may not be copied.
pub fn drop_stored(errors: &mut Vec<FieldError>, stored: &[FieldError], new: &Value, old: &Value) {
    if errors.len() < MAX_ERRORS {
        return excuse(errors, stored, |error| format!("{}: {}", without_indexes(&error.path), error.body()));
    }
    // Validation has stopped early and may have missed new errors, unless nothing changes that it has not seen.
    let is_kept =
        |name: &String| matches!(name.as_str(), "metadata" | "status") || same(&new[name], &old[name]);
    if [new, old].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys()).all(is_kept) {
        errors.retain(|error| error.path.starts_with("metadata") || error.path.starts_with("status"));
        excuse(errors, stored, FieldError::to_string);
    }
}

/// Drops from the errors of a new object those that it has from the template of its owner, whose errors are `of_owner`.
///
/// The two have their fields at different depths, so errors are compared by the last field of their paths.
pub fn drop_inherited(errors: &mut Vec<FieldError>, of_owner: &[FieldError]) {
    if errors.len() < MAX_ERRORS {
        excuse(errors, of_owner, |error| {
            let path = without_indexes(&error.path);
            let fields = path.split('[').next().unwrap_or_default();
            format!("{}: {}", fields.rsplit('.').next().unwrap_or_default(), error.body())
        });
    }
}

fn excuse(errors: &mut Vec<FieldError>, known: &[FieldError], key: impl Fn(&FieldError) -> String) {
    let mut left: BTreeMap<String, usize> = BTreeMap::new();
    known.iter().for_each(|error| *left.entry(key(error)).or_default() += 1);
    errors.retain(|error| match left.get_mut(&key(error)) {
        Some(count) if *count > 0 => {
            *count -= 1;
            false
        }
        Some(_) | None => true,
    });
}

/// `spec.ports[2].name` becomes `spec.ports.name`. The keys of maps stay.
fn without_indexes(path: &str) -> String {
    let mut parts = path.split('[');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(']') {
            Some((index, rest)) if index.parse::<usize>().is_ok() => plain.push_str(rest),
            Some(_) | None => plain.extend(["[", part]),
        }
    }
    plain
}
