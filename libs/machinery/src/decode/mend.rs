//! Makes an object that an earlier version stored readable for typed clients. Those versions kept `null` in lists and
//! maps, fractions in integer fields and empty times, and dropped the default of a custom resource's status.
//!
//! Only what is served changes. The store keeps its bytes until the next write, so all replicas stay the same.

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::fields::replace_null;
use crate::defaults;
use crate::resource::{Resource, builtin};
use crate::schema::{Property, Schema};
use crate::types::object_meta;
use crate::validate::mistyped;

/// Whether [`mend`] would change this object. Few objects are parsed for that.
pub fn is_damaged(resource: &Resource, json: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Top {
        status: Option<IgnoredAny>,
    }
    let lacks_status = || serde_json::from_slice::<Top>(json).is_ok_and(|top| top.status.is_none());
    status_default(resource).is_some() && lacks_status()
        || is_suspect(json) && serde_json::from_slice(json).is_ok_and(|mut value| mend(resource, &mut value))
}

/// Mends an object of this resource, and returns whether it had to. A `null` item becomes the zero value, as it would
/// have in kube-apiserver; a field that has no value of its type becomes absent and gets its default.
pub fn mend(resource: &Resource, object: &mut Value) -> bool {
    let schema = resource.schema.get();
    let changed = if resource.custom {
        let metadata = object_meta().zip(object.get_mut("metadata"));
        metadata.is_some_and(|(schema, metadata)| repair(schema, metadata))
            || status_default(resource).is_some() && object.get("status").is_none()
    } else {
        repair(schema, object)
    };
    if changed {
        defaults::apply(schema, object);
    }
    changed
}

/// The stored JSON of an object as [`mend`] leaves it, for code that reads the store itself. `group` and `plural` are
/// those of its key; the JSON of a custom resource is returned as it is.
pub fn mended<'a>(group: &str, plural: &str, json: &'a [u8]) -> Cow<'a, [u8]> {
    let repaired = || {
        let resource = builtin()
            .iter()
            .find(|it| *it.plural == *plural && *it.group == *group && it.stored.is_none())?;
        let mut value: Value = serde_json::from_slice(json).ok()?;
        mend(resource, &mut value).then(|| value.to_string().into_bytes())
    };
    is_suspect(json).then(repaired).flatten().map_or(Cow::Borrowed(json), Cow::Owned)
}

fn status_default(resource: &Resource) -> Option<&Value> {
    let schema = (resource.custom && resource.has_status).then(|| resource.schema.get())?;
    schema.property("status").and_then(Property::default)
}

/// Whether compact JSON has a `null`, a number with a fraction, or an empty time.
fn is_suspect(json: &[u8]) -> bool {
    // Most pods have these, and they are optional.
    let optional = [&br#""lastProbeTime":"#[..], br#""creationTimestamp":"#];
    let is_optional = |at: usize| json[at] == b'n' && optional.iter().any(|key| json[..at].ends_with(key));
    let suffixes = [&b"Time"[..], b"Timestamp", b"At", b"timeAdded"];
    let names_time = |end: usize| suffixes.iter().any(|suffix| json[..end].ends_with(suffix));
    !crate::json::unquoted(json, *b"n.").all(is_optional)
        || memchr::memmem::find_iter(json, br#"":"""#).any(names_time)
}

fn repair(schema: &Schema, value: &mut Value) -> bool {
    let mut changed = false;
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            let Some(of) = schema.field(name) else { return true };
            let keep = match (schema.property(name), value.is_null()) {
                // kube-apiserver writes `null` for some empty lists too. A required time has a default.
                (Some(_), true) => of.format.as_deref() != Some("date-time") || schema.defaulting.is_empty(),
                (None, true) => {
                    let keep = replace_null(of, value);
                    changed |= !value.is_null();
                    keep
                }
                (_, false) if value.is_object() || value.is_array() => {
                    changed |= repair(of, value);
                    true
                }
                (_, false) => mistyped(of, value).is_none(),
            };
            changed |= !keep;
            keep
        }),
        Value::Array(items) => {
            let Some(of) = schema.item() else { return false };
            for item in items {
                changed |=
                    if item.is_null() { replace_null(of, item) && !item.is_null() } else { repair(of, item) };
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
    changed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mended(kind: &str, mut object: Value) -> Option<Value> {
        let resource = builtin().iter().find(|resource| *resource.kind == *kind).unwrap();
        let damaged = is_damaged(resource, object.to_string().as_bytes());
        assert_eq!(mend(resource, &mut object), damaged, "{object}");
        assert!(!is_damaged(resource, object.to_string().as_bytes()), "{object}");
        damaged.then_some(object)
    }

    #[test]
    fn what_no_typed_client_reads_is_mended() {
        let container = json!({"args": ["a", null], "env": [null], "resources": {"limits": {"cpu": null}}});
        let pod = mended("Pod", json!({"spec": {"containers": [container]}})).unwrap();
        let container = &pod["spec"]["containers"][0];
        assert_eq!((&container["args"], &container["env"]), (&json!(["a", ""]), &json!([{"name": ""}])));
        assert_eq!(container["resources"]["limits"]["cpu"], "0");

        let surge = json!({"spec": {"strategy": {"rollingUpdate": {"maxSurge": 0.5}}}});
        assert_eq!(
            mended("Deployment", surge).unwrap()["spec"]["strategy"]["rollingUpdate"]["maxSurge"],
            "25%"
        );
        assert_eq!(mended("Lease", json!({"spec": {"renewTime": ""}})).unwrap()["spec"], json!({}));

        let condition = json!({"status": {"conditions": [{"type": "A", "lastTransitionTime": null}]}});
        let time = &mended("Service", condition).unwrap()["status"]["conditions"][0]["lastTransitionTime"];
        assert_eq!(time, "0001-01-01T00:00:00Z");
    }

    #[test]
    fn stored_json_is_mended_by_its_key() {
        let role = br#"{"rules":[{"apiGroups":[null],"verbs":["get"]}]}"#;
        let read = super::mended("rbac.authorization.k8s.io", "roles", role);
        assert_eq!(serde_json::from_slice::<Value>(&read).unwrap()["rules"][0]["apiGroups"], json!([""]));
        assert!(matches!(super::mended("example.com", "roles", role), Cow::Borrowed(_)));
    }

    #[test]
    fn text_that_looks_like_damage_is_none() {
        let data = json!({"data": {"a": "[null] 0.5 \\\" null", "endTime": "x\\"}, "lastProbeTime": null});
        assert!(!is_suspect(data.to_string().as_bytes()));
        assert_eq!(mended("ConfigMap", json!({"data": {"endTime": ""}})), None);
        assert_eq!(mended("LimitRange", json!({"spec": {"limits": null}})), None);
    }
}
