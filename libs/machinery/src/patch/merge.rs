//! JSON merge patch (RFC 7386): objects merge, `null` deletes, everything else replaces.

use serde_json::{Map, Value};

use super::{MAX_DEPTH, PatchError, depth};

pub(super) fn apply(current: &Value, patch: Value) -> Result<Value, PatchError> {
    if !patch.is_object() {
        return Err(PatchError::Malformed("Invalid JSON Patch".to_owned()));
    }
    if depth(&patch) > MAX_DEPTH {
        return Err(PatchError::Malformed(format!("the patch is nested deeper than {MAX_DEPTH} levels")));
    }
    Ok(merged(Some(current), patch))
}

/// Copies only the values that the patch leaves as they are.
fn merged(current: Option<&Value>, patch: Value) -> Value {
    let Value::Object(changes) = patch else { return patch };
    let fields = current.and_then(Value::as_object);
    let kept = fields.into_iter().flatten().filter(|(name, _)| !changes.contains_key(*name));
    let mut result: Map<_, _> = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
    for (name, change) in changes.into_iter().filter(|(_, change)| !change.is_null()) {
        let value = merged(fields.and_then(|fields| fields.get(&name)), change);
        result.insert(name, value);
    }
    Value::Object(result)
}
