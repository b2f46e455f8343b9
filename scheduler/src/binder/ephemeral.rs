//! The claims of generic ephemeral volumes (KEP-1698). The pod owns them, so the garbage collector deletes them.

use serde_json::json;

use crate::pod::PodInfo;
use crate::storage::Storage;
use crate::volumes::not_owner;
use crate::{Action, Event, Kind};

/// Whether a pod has ephemeral volumes and may still start containers.
pub(super) fn is_needed(pod: &PodInfo) -> bool {
    !pod.terminating && !pod.terminal && pod.claims.iter().any(|used| used.template.is_some())
}

/// Creates the first claim that is missing.
pub(super) fn decide(storage: &Storage, pod: &PodInfo) -> Vec<Action> {
    for used in &pod.claims {
        let Some(template) = &used.template else { continue };
        match storage.claims.get(&used.key) {
            Some(claim) if claim.controller_uid.as_ref() == Some(&pod.reference.uid) => {}
            Some(_) => {
                return vec![Action::Record(Event::warning(
                    &pod.reference,
                    "FailedBinding",
                    not_owner(used, pod),
                ))];
            }
            None => {
                let metadata = template.metadata.clone().unwrap_or_default();
                let owner = json!({
                    "apiVersion": "v1", "kind": "Pod", "name": &*pod.key().name, "uid": pod.reference.uid,
                    "controller": true, "blockOwnerDeletion": true,
                });
                let claim = json!({
                    "metadata": {
                        "namespace": pod.namespace(), "name": &*used.key.name, "ownerReferences": [owner],
                        "labels": metadata.labels, "annotations": metadata.annotations,
                    },
                    "spec": template.spec,
                });
                return vec![Action::Create(Kind::PersistentVolumeClaim, claim)];
            }
        }
    }
    Vec::new()
}
