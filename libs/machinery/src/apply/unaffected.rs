//! Finds the entries of `managedFields` that an update leaves as they are, so that they are neither parsed nor written
//! again. The largest entry is mostly that of the `spec`, and the most frequent update is that of the status.

use serde_json::Value;

use super::compare::Comparison;
use super::shape::{field, is_atomic};
use crate::managed::{MAX_UPDATE_MANAGERS, OwnerId};
use crate::schema::Schema;

/// Takes the entries out of a stored list that an update by `writer` cannot change.
pub(super) fn take(
    schema: &Schema,
    entries: &mut Vec<Value>,
    changes: &Comparison,
    writer: &OwnerId,
) -> Vec<Value> {
    // With one more manager, any of them may be merged into another.
    if entries.len() >= MAX_UPDATE_MANAGERS {
        return Vec::new();
    }
    let is_unaffected = |entry: &mut Value| {
        let fields = &entry["fieldsV1"];
        OwnerId::of_entry(entry, 0).is_ok_and(|owner| owner != *writer)
            && !changes.written.may_overlap(fields)
            && !changes.removed.may_overlap(fields)
            && !is_leaf(fields)
            && fits(Some(schema), fields, true)
    };
    entries.extract_if(.., is_unaffected).collect()
}

fn is_leaf(fields: &Value) -> bool {
    fields.as_object().is_some_and(serde_json::Map::is_empty)
}

/// Whether a `fieldsV1` object has only known kinds of keys, and names nothing inside a field that is atomic by now.
fn fits(schema: Option<&Schema>, fields: &Value, is_root: bool) -> bool {
    let Value::Object(fields) = fields else { return false };
    fields.iter().all(|(key, below)| {
        let child = match key.split_at_checked(2) {
            Some(("f:" | "k:" | "v:", _)) if is_leaf(below) => return true,
            Some(("f:", name)) => field(schema, name, is_root).0,
            Some(("k:", _)) => schema.and_then(Schema::item),
            Some(_) | None => return key == ".",
        };
        !child.is_some_and(is_atomic) && fits(child, below, false)
    })
}
