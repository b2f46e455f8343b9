//! Reads and writes `metadata` of an object that is held as JSON. Does not validate it.

use jiff::Timestamp;
use serde_json::{Map, Value};

/// A string field of `metadata`; empty if it is missing.
pub fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object.get("metadata").and_then(|m| m.get(field)).and_then(Value::as_str).unwrap_or_default()
}

/// A field of `metadata`, unless it is missing or null.
pub fn field<'a>(object: &'a Value, field: &str) -> Option<&'a Value> {
    object.get("metadata").and_then(|m| m.get(field)).filter(|v| !v.is_null())
}

/// The object in the field `name`. If it is missing or not an object, it is replaced by an empty one.
pub fn object<'a>(parent: &'a mut Value, name: &str) -> &'a mut Value {
    if !parent.is_object() {
        *parent = Value::Object(Map::new());
    }
    let slot = &mut parent[name];
    if !slot.is_object() {
        *slot = Value::Object(Map::new());
    }
    slot
}

/// Sets a field of `metadata`, or removes it for `None`.
pub fn set(object: &mut Value, field: &str, value: Option<Value>) {
    // Indexing would copy the name even where the field exists.
    let metadata = match object.get_mut("metadata") {
        Some(metadata) if metadata.is_object() => metadata,
        _ => self::object(object, "metadata"),
    };
    let Some(metadata) = metadata.as_object_mut() else { return };
    match (metadata.get_mut(field), value) {
        (Some(slot), Some(value)) => *slot = value,
        (None, Some(value)) => _ = metadata.insert(field.to_owned(), value),
        (Some(_), None) => _ = metadata.remove(field),
        (None, None) => {}
    }
}

/// The finalizers.
pub fn finalizers(object: &Value) -> Vec<&str> {
    let list = field(object, "finalizers").and_then(Value::as_array);
    list.map(|l| l.iter().filter_map(Value::as_str).collect()).unwrap_or_default()
}

/// Whether the object has a `deletionTimestamp`.
pub fn is_deleting(object: &Value) -> bool {
    field(object, "deletionTimestamp").is_some()
}

/// The grace period of a terminating object in seconds.
pub fn grace_period(object: &Value) -> Option<i64> {
    field(object, "deletionGracePeriodSeconds").and_then(Value::as_i64)
}

/// A time in the format of Kubernetes: RFC 3339 in UTC, to the second.
pub fn time(at: Timestamp) -> String {
    format!("{at:.0}")
}

/// Increases `generation`, if the object has one.
pub fn bump_generation(object: &mut Value) {
    let generation = field(object, "generation").and_then(Value::as_i64).unwrap_or(0);
    if generation > 0 {
        set(object, "generation", Some(Value::from(generation + 1)));
    }
}
