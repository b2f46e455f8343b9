//! JSON merge patch (RFC 7386): objects merge, `null` deletes, everything else replaces.

use serde_json::Value;

use super::{MAX_DEPTH, PatchError, depth};

pub(super) fn apply(current: &Value, patch: &Value) -> Result<Value, PatchError> {
    if !patch.is_object() {
        return Err(PatchError::Malformed("Invalid JSON Patch".to_owned()));
    }
    if depth(patch) > MAX_DEPTH {
        return Err(PatchError::Malformed(format!("the patch is nested deeper than {MAX_DEPTH} levels")));
    }
    Ok(merged(Some(current), patch))
}

/// Copies each value once, and none that the patch replaces.
fn merged(current: Option<&Value>, patch: &Value) -> Value {
    let Value::Object(changes) = patch else { return patch.clone() };
    let fields = current.and_then(Value::as_object);
    let kept = fields.into_iter().flatten().filter(|(name, _)| !changes.contains_key(*name));
    let changed = changes.iter().filter(|(_, change)| !change.is_null());
    let changed = changed.map(|(name, change)| (name, merged(fields.and_then(|it| it.get(name)), change)));
    kept.map(|(name, value)| (name, value.clone())).chain(changed).collect()
}
