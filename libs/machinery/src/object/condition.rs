//! Reads and writes the `conditions` of a status. `lastTransitionTime` changes only if the condition's status does.

use jiff::Timestamp;
pub use litek8s_reconcile::condition::{status_of, transition_time};
use serde_json::{Value, json};

use super::metadata;

/// The desired state of one condition.
#[derive(Debug, Clone, Copy)]
pub struct Condition<'a> {
    /// The type, for example `Progressing`.
    pub ty: &'a str,
    /// `True`, `False` or `Unknown`.
    pub status: &'a str,
    /// The reason, in CamelCase.
    pub reason: &'a str,
    /// The message, for people.
    pub message: &'a str,
}

/// The condition of type `ty`.
pub fn find<'a>(status: &'a Value, ty: &str) -> Option<&'a Value> {
    status["conditions"].as_array()?.iter().find(|condition| condition["type"] == ty)
}

/// Whether the status of `object` has the condition `ty` with the status `True`.
pub fn is_true(object: &Value, ty: &str) -> bool {
    find(&object["status"], ty).is_some_and(|condition| condition["status"] == "True")
}

/// What [`set`] would store, for callers that add fields of their own before they [`put`] it.
pub fn build(status: &Value, condition: &Condition<'_>, now: Timestamp) -> Value {
    let before = find(status, condition.ty)
        .and_then(|known| Some((known["status"].as_str()?, known["lastTransitionTime"].clone())));
    let since = transition_time(before, condition.status, json!(metadata::time(now)));
    json!({
        "type": condition.ty, "status": condition.status, "reason": condition.reason,
        "message": condition.message, "lastTransitionTime": since,
    })
}

/// Replaces the condition of the same type, or appends a new one.
pub fn put(status: &mut Value, condition: Value) {
    if !status.is_object() {
        *status = json!({});
    }
    match status["conditions"].as_array_mut() {
        None => status["conditions"] = json!([condition]),
        Some(conditions) => match conditions.iter_mut().find(|known| known["type"] == condition["type"]) {
            Some(known) => *known = condition,
            None => conditions.push(condition),
        },
    }
}

/// A copy of a condition with another status, and with the `lastTransitionTime` that follows from it.
pub fn with_status(known: &Value, status: &str, now: Timestamp) -> Value {
    let before = known["status"].as_str().map(|before| (before, known["lastTransitionTime"].clone()));
    let mut changed = known.clone();
    changed["lastTransitionTime"] = transition_time(before, status, json!(metadata::time(now)));
    changed["status"] = status.into();
    changed
}

/// Sets a condition.
pub fn set(status: &mut Value, condition: &Condition<'_>, now: Timestamp) {
    put(status, build(status, condition, now));
}

/// As [`set`], unless the present condition differs only in its message.
pub fn set_if_new_reason(status: &mut Value, condition: &Condition<'_>, now: Timestamp) {
    let known = find(status, condition.ty);
    if known.is_none_or(|known| known["status"] != condition.status || known["reason"] != condition.reason) {
        set(status, condition, now);
    }
}

/// Sets a condition in the status of `object`, with the object's generation as its `observedGeneration`.
pub fn set_observed(object: &mut Value, condition: &Condition<'_>, now: Timestamp) {
    let mut built = build(&object["status"], condition, now);
    if let Some(generation) = metadata::field(object, "generation") {
        built["observedGeneration"] = generation.clone();
    }
    put(metadata::object(object, "status"), built);
}

/// Removes the condition of type `ty`.
pub fn remove(status: &mut Value, ty: &str) {
    if let Some(conditions) = status.get_mut("conditions").and_then(Value::as_array_mut) {
        conditions.retain(|condition| condition["type"] != ty);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_transition_time_follows_the_status_only() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let ready = Condition { ty: "Ready", status: "True", reason: "A", message: "a" };
        let mut status = Value::Null;
        set(&mut status, &ready, at(0));
        set(&mut status, &Condition { reason: "B", ..ready }, at(60));
        assert_eq!(status["conditions"][0]["reason"], "B");
        assert_eq!(status["conditions"][0]["lastTransitionTime"], "1970-01-01T00:00:00Z");
        set_if_new_reason(&mut status, &Condition { reason: "B", message: "b", ..ready }, at(90));
        assert_eq!(status["conditions"][0]["message"], "a");
        set(&mut status, &Condition { status: "False", ..ready }, at(120));
        assert_eq!(status["conditions"][0]["lastTransitionTime"], "1970-01-01T00:02:00Z");
        assert_eq!(status["conditions"].as_array().unwrap().len(), 1);
    }
}
