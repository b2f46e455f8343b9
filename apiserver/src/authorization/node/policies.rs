//! A node's rights to NodePolicies: it reads and acknowledges its own, and no others. It reads no NetworkPolicy.

use litek8s_crds::policy::{FIELD_NODE, GROUP};
use litek8s_machinery::selector::FieldSelector;
use litek8s_store::{GroupResource, ObjectKey, View};
use serde::Deserialize;

use crate::authorization::{Attributes, Decision};

pub(super) fn authorize(
    node: &str,
    view: &View,
    wanted: &Attributes<'_>,
    fields: &FieldSelector,
) -> Decision {
    let allowed = match (wanted.verb, wanted.subresource) {
        ("list" | "watch", "") => fields.exact(FIELD_NODE) == Some(node),
        ("get", "") => owner(view, wanted.name).is_some_and(|owner| owner == node),
        // The object may have been deleted since the node saw it; the answer is then 404. `NodeRestriction` checks the
        // object that is written.
        ("patch" | "update", "status") => owner(view, wanted.name).is_none_or(|owner| owner == node),
        _ => false,
    };
    if allowed {
        return Decision::Allow(format!("node {node:?}"));
    }
    Decision::Deny(format!(
        "node {node:?} can only read and acknowledge NodePolicies with {FIELD_NODE}={node}"
    ))
}

/// The node of a stored NodePolicy; empty if it names none.
fn owner(view: &View, name: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Stored {
        spec: Spec,
    }
    #[derive(Deserialize)]
    struct Spec {
        node: String,
    }
    let object = view.get(&ObjectKey::new(GroupResource::new(GROUP, "nodepolicies"), "", name))?;
    Some(serde_json::from_slice::<Stored>(&object.json).map(|stored| stored.spec.node).unwrap_or_default())
}
