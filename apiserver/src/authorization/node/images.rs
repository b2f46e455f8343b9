//! Whether a node needs an image. Its neighbours ask that before they send it one.
//!
//! Nothing that the node itself can write counts: neither a mirror pod, nor a standby that only its own Node names.

use std::collections::BTreeMap;

use litek8s_protocol::local_path::standby::node::{Assignment, assignments};
use litek8s_store::{GroupResource, ObjectKey, View};
use serde_json::Value;

use super::graph::{MIRROR, at, claims, containers, list, mentions};
use crate::authorization::Authorizer;

impl Authorizer {
    /// Whether a pod on `node` has an image that is spelled like `image`, or a pod whose standby is on `node`.
    pub(crate) fn needs_image(&self, view: &View, node: &str, image: &str) -> bool {
        let pods_on = |node: &str| -> Vec<Value> {
            let candidates = self.node_index.pods(view, node).into_iter().filter(|pod| mentions(pod, image));
            let pods = candidates.filter_map(|pod| serde_json::from_slice(&pod.json).ok());
            pods.filter(|pod| uses_image(pod, image)).collect()
        };
        let is_for_image = |(group, standby): (String, Assignment)| {
            // The source's Node counts, and the target's only leads to it.
            standbys(view, &standby.source).remove(&group).is_some_and(|confirmed| {
                confirmed.target == node
                    && pods_on(&standby.source).iter().any(|pod| has_volume_of(pod, &confirmed))
            })
        };
        !node.is_empty() && (!pods_on(node).is_empty() || standbys(view, node).into_iter().any(is_for_image))
    }
}

fn uses_image(pod: &Value, image: &str) -> bool {
    let of_containers = containers(&pod["spec"]).filter_map(|container| at(container, "/image"));
    let of_volumes = list(&pod["spec"]["volumes"]).filter_map(|volume| at(volume, "/image/reference"));
    pod["metadata"]["annotations"][MIRROR].is_null()
        && !matches!(at(pod, "/status/phase"), Some("Succeeded" | "Failed"))
        && of_containers.chain(of_volumes).any(|name| name == image)
}

fn has_volume_of(pod: &Value, standby: &Assignment) -> bool {
    let namespace = at(pod, "/metadata/namespace").unwrap_or_default();
    claims(pod)
        .any(|claim| standby.volumes.iter().any(|volume| volume.claim == format!("{namespace}/{claim}")))
}

/// The assignments in a Node, by group.
fn standbys(view: &View, node: &str) -> BTreeMap<String, Assignment> {
    let stored = view.get(&ObjectKey::new(GroupResource::new("", "nodes"), "", node));
    let mut node: Value = stored.and_then(|node| serde_json::from_slice(&node.json).ok()).unwrap_or_default();
    let annotations = node.pointer_mut("/metadata/annotations").map(Value::take).unwrap_or_default();
    assignments(&serde_json::from_value(annotations).unwrap_or_default())
}
