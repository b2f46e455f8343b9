//! Makes the output of `kubectl get -o yaml` fit for another cluster. Pure.

use serde_json::Value;

const SERVER_FIELDS: [&str; 6] =
    ["uid", "resourceVersion", "managedFields", "creationTimestamp", "generation", "selfLink"];
const JOB_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

/// Removes what only a server may set. An object with a UID is an export, and also loses what refers to other UIDs.
pub(crate) fn detach(object: &mut Value) {
    if object.pointer("/metadata/uid").is_some() {
        // The garbage collector would delete it, because no owner has that UID.
        remove(object, "/metadata", &["ownerReferences"]);
        if object["apiVersion"] == "v1" && object["kind"] == "PersistentVolume" {
            // It would be released, and bind no claim again.
            remove(object, "/spec/claimRef", &["uid", "resourceVersion"]);
        }
        if object["apiVersion"] == "batch/v1" && object["spec"]["manualSelector"] != true {
            remove(object, "/spec", &["selector"]);
            remove(object, "/metadata/labels", &JOB_LABELS);
            remove(object, "/spec/template/metadata/labels", &JOB_LABELS);
        }
    }
    remove(object, "/metadata", &SERVER_FIELDS);
}

fn remove(object: &mut Value, pointer: &str, keys: &[&str]) {
    if let Some(fields) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        fields.retain(|key, _| !keys.contains(&key.as_str()));
    }
}
