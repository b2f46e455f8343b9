//! Has nodes delete the directories of released volumes and the copies that moves leave, and restore those that return.
//!
//! # Reasons: Volumes
//!
//! - `VolumeFailedDelete`: The node cannot move a volume's directory to the trash, and keeps trying.

use std::collections::BTreeMap;

use litek8s_protocol::local_path::inventory::{GENERATION, GENERATION_PREFIX};
use litek8s_protocol::local_path::transfer::{AHEAD, Location, OBSOLETE, RENEWED, STARTED, TARGET};
use litek8s_protocol::local_path::{
    CREATED, DELETE_PREFIX, DELETED, DELETED_PREFIX, FINALIZER, RESTORE_PREFIX,
};
use serde_json::{Map, Value, json};

use super::node_of;
use super::orphans::has_successor;
use crate::binder::Binder;
use crate::binder::volume::{Binding, binding};
use crate::node::NodeInfo;
use crate::storage::Volume;
use crate::{Action, Event};

/// How many deletions a node is asked for at a time. A Node's annotations hold 256 KiB.
const MAX_REQUESTS: usize = 32;

pub(super) fn location(volume: &Volume) -> Option<Location<'_>> {
    node_of(volume).map(|_| volume.placement().location())
}

/// The higher generation that a volume's own directory has, if it has moved away and back since a restored snapshot.
fn generation_on_disk(binder: &Binder, volume: &Volume) -> Option<u64> {
    let stored = volume.generation()?;
    let recorded =
        binder.nodes.get(stored.node.as_str())?.local_path.inventory.generations.get(volume.name())?;
    (recorded.number > stored.number && recorded.location() == stored.location()).then_some(recorded.number)
}

/// Whether a node announces a directory of a volume, be it in the trash. One to which the volume was rebound may have
/// another volume's name.
pub(crate) fn has_copy(node: &NodeInfo, volume: &str) -> bool {
    let state = &node.local_path;
    let (entries, recorded) = (&state.inventory.entries, state.inventory.generations.get(volume));
    entries.values().any(|it| it == volume)
        || state.trash.split(',').any(|it| it == volume)
        || recorded.is_some_and(|it| it.node == node.name() && entries.contains_key(&it.path))
}

/// The copy that a move has left. It is never on the volume's own node.
fn obsolete(volume: &Volume) -> Option<Location<'_>> {
    let own = node_of(volume)?;
    Location::parse(volume.annotations.get(OBSOLETE)?).filter(|copy| copy.node != own)
}

/// The nodes that have a directory of a volume.
pub(crate) fn nodes_of(volume: &Volume) -> impl Iterator<Item = &str> {
    location(volume).into_iter().chain(obsolete(volume)).map(|it| it.node)
}

/// Whether the directory of one of our volumes is to be deleted.
fn is_condemned(binder: &Binder, volume: &Volume) -> bool {
    volume.reclaim_policy == "Delete"
        && matches!(volume.phase.as_str(), "Released" | "Failed")
        && binding(binder, volume) == Binding::Released
}

/// The next write of one of our volumes whose phase is right.
pub(crate) fn reclaim(binder: &Binder, volume: &Volume) -> Vec<Action> {
    let reference = &volume.reference;
    let annotate = |annotations: Value| {
        vec![Action::patch(reference, json!({"metadata": {"annotations": annotations}}))]
    };
    let target = volume.annotations.get(TARGET).or(volume.annotations.get(AHEAD));
    if let Some(release) = binder.holds.release(volume) {
        release
    } else if binder.mounted.contains(volume.name()) {
        annotate(json!({CREATED: "true"}))
    } else if let Some(number) = generation_on_disk(binder, volume) {
        annotate(json!({GENERATION: number.to_string()}))
    } else if volume.annotations.contains_key(OBSOLETE) {
        once_deleted(binder, volume, obsolete(volume), annotate(json!({OBSOLETE: null})))
    } else if let Some(target) = target.filter(|_| volume.phase == "Released") {
        // Without the claim, no command can cancel the move.
        annotate(json!({AHEAD: null, TARGET: null, STARTED: null, RENEWED: null, OBSOLETE: target}))
    } else if is_condemned(binder, volume) {
        let delete = if volume.terminating {
            remove_finalizer(volume)
        } else {
            vec![Action::Delete(reference.clone())]
        };
        once_deleted(binder, volume, location(volume), delete)
    } else if volume.terminating && volume.phase != "Bound" {
        remove_finalizer(volume)
    } else {
        Vec::new()
    }
}

/// `actions`, if the node has deleted the directory. That of a node which has left the cluster is out of reach.
fn once_deleted(
    binder: &Binder,
    volume: &Volume,
    directory: Option<Location<'_>>,
    actions: Vec<Action>,
) -> Vec<Action> {
    let Some(node) = directory.and_then(|it| binder.nodes.get(it.node)) else { return actions };
    let state = &node.local_path;
    match state.answers.get(volume.name()).filter(|_| state.requests.contains_key(volume.name())) {
        None => Vec::new(),
        Some(answer) if answer == DELETED => actions,
        Some(error) => {
            let message = format!("node {} failed to delete the directory: {error}", node.name());
            vec![Action::Record(Event::warning(&volume.reference, "VolumeFailedDelete", message))]
        }
    }
}

fn remove_finalizer(volume: &Volume) -> Vec<Action> {
    let others: Vec<&String> = volume.finalizers.iter().filter(|it| *it != FINALIZER).collect();
    if others.len() == volume.finalizers.len() {
        return Vec::new();
    }
    vec![Action::patch(&volume.reference, json!({"metadata": {"finalizers": others}}))]
}

/// Makes the requests on a Node those for its condemned and its returned volumes, and removes answers to other requests.
pub(crate) fn update_requests(binder: &Binder, node: &NodeInfo) -> Vec<Action> {
    let state = &node.local_path;
    let is_here = |directory: &Location<'_>| directory.node == node.name();
    let condemned = binder.storage.volumes.values().filter_map(|volume| {
        let own = location(volume).filter(|own| is_here(own) && is_condemned(binder, volume));
        Some((volume.name(), own.or(obsolete(volume).filter(is_here))?.path))
    });
    let mut condemned: Vec<(&str, &str)> = condemned.collect();
    condemned.sort_by_key(|(name, _)| !state.requests.contains_key(*name));
    let desired: BTreeMap<&str, &str> = condemned.into_iter().take(MAX_REQUESTS).collect();
    let stands =
        |name: &str| state.requests.get(name).is_some_and(|path| desired.get(name) == Some(&path.as_str()));
    let mut annotations = restore_requests(binder, node);
    annotations.extend(generation_requests(binder, node, &desired));
    for name in state.requests.keys().chain(state.answers.keys()).filter(|name| !stands(name)) {
        annotations.insert(format!("{DELETE_PREFIX}{name}"), Value::Null);
        annotations.insert(format!("{DELETED_PREFIX}{name}"), Value::Null);
    }
    for (name, path) in desired.iter().filter(|(name, _)| !stands(name)) {
        annotations.insert(format!("{DELETE_PREFIX}{name}"), json!(path));
    }
    if annotations.is_empty() {
        return Vec::new();
    }
    vec![Action::patch(&node.reference, json!({"metadata": {"annotations": annotations}}))]
}

/// The changes of a Node's annotations that take those volumes out of its trash that exist again.
fn restore_requests(binder: &Binder, node: &NodeInfo) -> Map<String, Value> {
    let state = &node.local_path;
    let returned = state.trash.split(',').filter_map(|name| binder.storage.volumes.get(name));
    let returned = returned
        .filter(|it| node_of(it) == Some(node.name()) && matches!(it.phase.as_str(), "Available" | "Bound"))
        .filter(|it| !has_successor(binder, node, it));
    let desired: BTreeMap<&str, &str> =
        returned.take(MAX_REQUESTS).filter_map(|it| Some((it.name(), location(it)?.path))).collect();
    let names = state.restores.keys().map(String::as_str).chain(desired.keys().copied());
    let changed =
        names.filter(|name| state.restores.get(*name).map(String::as_str) != desired.get(name).copied());
    changed.map(|name| (format!("{RESTORE_PREFIX}{name}"), json!(desired.get(name)))).collect()
}

/// The changes of a Node's annotations that give it the generations which it lacks, and those of its `deletions`.
fn generation_requests(
    binder: &Binder,
    node: &NodeInfo,
    deletions: &BTreeMap<&str, &str>,
) -> Map<String, Value> {
    let (state, volumes) = (&node.local_path, &binder.storage.volumes);
    let unrecorded = volumes.values().filter(|volume| {
        let recorded = state.inventory.generations.get(volume.name()).map_or(0, |it| it.number);
        (node_of(volume) == Some(node.name()) || has_copy(node, volume.name()))
            && volume.generation().is_some_and(|stored| stored.number > recorded)
    });
    let all = unrecorded.take(MAX_REQUESTS).chain(deletions.keys().filter_map(|name| volumes.get(*name)));
    let desired: BTreeMap<&str, String> =
        all.filter_map(|it| Some((it.name(), it.generation()?.to_string()))).collect();
    let names = state.generations.keys().map(String::as_str).chain(desired.keys().copied());
    let changed = names.filter(|name| state.generations.get(*name) != desired.get(name));
    changed.map(|name| (format!("{GENERATION_PREFIX}{name}"), json!(desired.get(name)))).collect()
}
