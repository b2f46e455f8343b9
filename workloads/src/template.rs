//! Creates pods from the pod template of a controller's object.

use std::sync::Arc;

use litek8s_protocol::failover::ANNOTATION_STAND_IN_FOR;
use litek8s_store::Object;
use serde_json::{Map, Value, json};

use crate::kind::Kind;

/// A pod according to `template`, controlled by `owner`. It has no name yet.
pub(crate) fn pod(template: &Value, kind: Kind, owner: &Arc<Object>) -> Value {
    let mut metadata = Map::new();
    for field in ["labels", "annotations", "finalizers"] {
        let given = &template["metadata"][field];
        if !given.is_null() {
            metadata.insert(field.to_owned(), given.clone());
        }
    }
    // In a template that was copied from a stand-in, it would make all pods count as one replica.
    if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
        annotations.remove(ANNOTATION_STAND_IN_FOR);
    }
    metadata.insert("namespace".to_owned(), json!(&*owner.key.namespace));
    metadata.insert("ownerReferences".to_owned(), json!([kind.controls(owner)]));
    json!({"metadata": metadata, "spec": template["spec"]})
}

/// The prefix of the names of an object's pods.
pub(crate) fn prefix(owner: &Object) -> String {
    format!("{}-", owner.key.name)
}
