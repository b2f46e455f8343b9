//! Removes the annotations that a PersistentVolume no longer needs. It deletes no data.

use litek8s_protocol::local_path::provisioned_for;
use litek8s_protocol::local_path::standby::{ANNOTATION, DIVERGED, Diverged, REQUEST, STATUS};
use litek8s_protocol::local_path::transfer::Location;
use serde_json::{Map, Value, json};

use super::facts::Facts;
use crate::storage::Volume;
use crate::{Action, Event};

/// `is_member` says whether the volume is in a group.
pub(super) fn decide(facts: &Facts, volume: &Volume, is_member: bool) -> Vec<Action> {
    let is_unused = |key: &&str| !is_member && volume.annotations.contains_key(*key);
    let unused = [STATUS, REQUEST].into_iter().filter(is_unused);
    let mut annotations = Map::from_iter(unused.map(|key| (key.to_owned(), Value::Null)));
    let all = Diverged::of(&volume.annotations);
    let kept = Vec::from_iter(all.iter().filter(|copy| is_apart(facts, volume, copy)));
    if kept.len() < all.len() {
        annotations.insert(DIVERGED.to_owned(), json!((!kept.is_empty()).then(|| json!(kept).to_string())));
    }
    if annotations.is_empty() {
        return Vec::new();
    }
    let mut actions =
        vec![Action::patch(&volume.reference, json!({"metadata": {"annotations": annotations}}))];
    if is_unused(&REQUEST) {
        let message =
            format!("the volume has no standby: the annotation {ANNOTATION} on its PVC asks for one");
        actions.push(Action::Record(Event::warning(&volume.reference, "SwitchFailed", message)));
    }
    actions
}

/// Whether a copy may still exist, and has not become the volume again. A node announces no imported directory.
fn is_apart(facts: &Facts, volume: &Volume, copy: &Diverged) -> bool {
    let is_announced = provisioned_for(copy.path.as_ref()).is_some() && facts.answers(&copy.node);
    let state = facts.node(&copy.node).map(|node| &node.local_path).filter(|it| it.directory.is_some());
    let is_gone = state.is_some_and(|it| {
        !it.inventory.entries.contains_key(&copy.path) && !it.inventory.unmounted.contains(&copy.path)
    });
    !(is_announced && is_gone) && volume.placement().location() != Location::new(&copy.node, &copy.path)
}
