//! PersistentVolumeClaims: `dataSource` and its successor `dataSourceRef` are filled from each other (KEP-1495).

use serde_json::Value;

use super::{Strategy, WriteContext};
use crate::response::Failure;

/// The behaviour of PersistentVolumeClaims.
pub(super) struct Claim;

impl Strategy for Claim {
    fn returns_deleted(&self) -> bool {
        true
    }

    fn prepare_create(&self, _: &WriteContext<'_>, object: &mut Value) -> Result<(), Failure> {
        fill_sources(object);
        Ok(())
    }

    fn prepare_update(&self, _: &WriteContext<'_>, object: &mut Value, old: &Value) -> Result<(), Failure> {
        // A claim that was stored with only one of them stays as it is.
        if old["spec"]["dataSource"].is_null() == old["spec"]["dataSourceRef"].is_null() {
            fill_sources(object);
        }
        Ok(())
    }
}

/// Alone, `dataSource` can name only a claim or a snapshot; anything else there is dropped.
fn fill_sources(claim: &mut Value) {
    let Some(spec) = claim.get_mut("spec").and_then(Value::as_object_mut) else { return };
    match (spec.get("dataSource").cloned(), spec.get("dataSourceRef").cloned()) {
        (Some(source), None) => {
            let text = |field: &str| source[field].as_str().unwrap_or_default();
            let kind = (text("apiGroup"), text("kind"));
            if matches!(kind, ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")) {
                spec.insert("dataSourceRef".to_owned(), source);
            } else {
                spec.remove("dataSource");
            }
        }
        (None, Some(mut reference)) if reference["namespace"].as_str().is_none_or(str::is_empty) => {
            if let Some(fields) = reference.as_object_mut() {
                fields.remove("namespace");
            }
            spec.insert("dataSource".to_owned(), reference);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_field_for_the_source_fills_the_other() {
        let claim = json!({"kind": "PersistentVolumeClaim", "name": "a"});
        let custom = json!({"apiGroup": "example.com", "kind": "Backup", "name": "a"});
        let far = json!({"kind": "PersistentVolumeClaim", "name": "a", "namespace": "b"});
        for (given, wanted) in [
            (json!({"dataSource": claim}), json!({"dataSource": claim, "dataSourceRef": claim})),
            (json!({"dataSourceRef": custom}), json!({"dataSource": custom, "dataSourceRef": custom})),
            (json!({"dataSource": custom}), json!({})),
            (json!({"dataSourceRef": far}), json!({"dataSourceRef": far})),
        ] {
            let mut object = json!({"spec": given});
            fill_sources(&mut object);
            assert_eq!(object["spec"], wanted);
        }
    }
}
