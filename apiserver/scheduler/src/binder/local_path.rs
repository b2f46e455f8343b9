//! The provisioner `rancher.io/local-path`: a directory on the node of the first pod that uses a claim.
//!
//! The node makes the directory when it first mounts the volume, and deletes it on request. See
//! [`litek8s_podspec::local_path`] for the annotations by which it is asked.

use std::collections::BTreeMap;

use litek8s_podspec::local_path::{
    CLASS, DELETE_PREFIX, DELETED, DELETED_PREFIX, FINALIZER, NODE, PROVISIONER, RESTORE_PREFIX,
    node_selector,
};
use serde_json::{Map, Value, json};

use super::volume::{Binding, PROVISIONED_BY, binding};
use super::{Binder, claim};
use crate::node::NodeInfo;
use crate::storage::{Claim, Class, IS_DEFAULT, SELECTED_NODE, Volume};
use crate::{Action, Event, Kind, LocalPath};

/// `NAME_MAX` of Linux.
const MAX_FILE_NAME: usize = 255;
/// How many deletions a node is asked for at a time. A Node's annotations hold 256 KiB.
const MAX_REQUESTS: usize = 32;

/// Creates the class as soon as a node can hold its volumes. It becomes the default unless there is one.
pub(super) fn create_class(binder: &Binder) -> Vec<Action> {
    let is_usable = binder.nodes.values().any(|node| node.local_path.directory.is_some());
    if binder.storage.local_path != LocalPath::BuiltIn || binder.has_seen_default_class || !is_usable {
        return Vec::new();
    }
    let is_default = binder.storage.default_class().is_none();
    let class = json!({
        "metadata": {"name": CLASS, "annotations": {IS_DEFAULT[0]: is_default.to_string()}},
        "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer", "reclaimPolicy": "Delete",
    });
    vec![Action::Create(Kind::StorageClass, class)]
}

/// Why a directory cannot serve a claim.
pub(crate) fn refusal(claim: &Claim) -> Option<&'static str> {
    let is_shared =
        claim.access_modes.iter().any(|it| !matches!(it.as_str(), "ReadWriteOnce" | "ReadWriteOncePod"));
    let objections = [
        (is_shared, "local-path supports only the access modes ReadWriteOnce and ReadWriteOncePod"),
        (claim.block, "local-path does not support volumeMode Block"),
        (claim.selector.is_some(), "local-path does not support spec.selector"),
        (claim.has_data_source, "local-path does not support spec.dataSource"),
        (claim.attributes_class.is_some(), "local-path does not support spec.volumeAttributesClassName"),
    ];
    objections.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
}

/// Creates the volume for a claim on its selected node.
pub(super) fn provision(binder: &Binder, claim: &Claim, class: &Class) -> Vec<Action> {
    let reference = &claim.reference;
    let failed = |message: &str| Action::Record(Event::warning(reference, "ProvisioningFailed", message));
    let reserved: Vec<&str> = binder.storage.directories_for(claim).map(Volume::name).collect();
    if reserved.len() > 1 {
        let names = reserved.join(", ");
        return vec![failed(&format!(
            "the volumes {names} are all reserved for this claim: delete all but one; their data stays"
        ))];
    }
    let selected = match (refusal(claim), claim.selected_node()) {
        (Some(reason), _) => return vec![failed(reason)],
        (None, None) if class.waits_for_consumer => {
            return vec![Action::Record(claim::waiting_for_consumer(claim))];
        }
        (None, None) => {
            return vec![failed("local-path needs a class with volumeBindingMode WaitForFirstConsumer")];
        }
        (None, Some(selected)) => selected,
    };
    let node = binder.nodes.get(selected);
    let Some((node, directory)) = node.and_then(|node| Some((node, node.local_path.directory.as_ref()?)))
    else {
        // Without the annotation a scheduler chooses again.
        let patch = json!({"metadata": {"annotations": {SELECTED_NODE: null}}});
        return vec![
            Action::patch(reference, patch),
            failed(&format!("node {selected:?} keeps no local-path volumes")),
        ];
    };
    let directory = class.node_path.as_ref().unwrap_or(directory);
    if !directory.starts_with('/') || directory.split('/').any(|part| part == "..") {
        return vec![failed(&format!(
            "the class' nodePath {directory:?} must be an absolute path without .."
        ))];
    }
    let name = format!("pvc-{}", reference.uid);
    if binder.storage.volumes.contains_key(name.as_str()) {
        return vec![failed(&format!("volume {name:?} exists, but does not suit this claim"))];
    }
    let file_name = format!("{name}_{}_{}", reference.key.namespace, reference.key.name);
    let file_name = &file_name[..file_name.floor_char_boundary(MAX_FILE_NAME)];
    let volume = json!({
        "metadata": {
            "name": name, "finalizers": [FINALIZER], "annotations": {PROVISIONED_BY: PROVISIONER, NODE: selected},
        },
        "spec": {
            "storageClassName": claim.class_name(), "persistentVolumeReclaimPolicy": class.reclaim_policy,
            "mountOptions": class.mount_options, "accessModes": claim.access_modes,
            "capacity": {"storage": claim.size}, "claimRef": claim.as_claim_ref(),
            "local": {"path": format!("{}/{file_name}", directory.trim_end_matches('/'))},
            "nodeAffinity": {"required": node_selector(&node.identity)},
        },
    });
    let event =
        Event::normal(reference, "ProvisioningSucceeded", format!("Successfully provisioned volume {name}"));
    vec![Action::Create(Kind::PersistentVolume, volume), Action::Record(event)]
}

/// The node of a volume that this provisioner made.
pub(super) fn node_of(volume: &Volume) -> Option<&str> {
    volume.annotations.get(NODE).filter(|_| volume.path.is_some()).map(String::as_str)
}

/// Whether the UID in the `claimRef` of one of our volumes is no proof that its claim was deleted, although no claim has it.
/// It may come from an export of another cluster, applied for the first time or once more.
pub(super) fn has_foreign_claim_ref(binder: &Binder, volume: &Volume) -> bool {
    let claim = volume.claim.as_ref().and_then(|key| binder.storage.claims.get(key));
    node_of(volume).is_some()
        && match volume.phase.as_str() {
            // Its node may be deleting it already.
            "Released" | "Failed" => false,
            "Bound" => claim.is_some_and(|claim| claim.volume.as_deref() == Some(volume.name())),
            _ => !binder.provisioned.contains(volume.name()),
        }
}

/// Whether the directory of one of our volumes is to be deleted.
fn is_condemned(binder: &Binder, volume: &Volume) -> bool {
    volume.reclaim_policy == "Delete"
        && matches!(volume.phase.as_str(), "Released" | "Failed")
        && binding(binder, volume) == Binding::Released
}

/// Deletes one of our volumes when its node has deleted the directory, and lets go of one that a user deletes.
pub(super) fn reclaim(binder: &Binder, volume: &Volume) -> Vec<Action> {
    let reference = &volume.reference;
    if !is_condemned(binder, volume) {
        return if volume.terminating && volume.phase != "Bound" {
            remove_finalizer(volume)
        } else {
            Vec::new()
        };
    }
    // The directory of a node that has left the cluster is out of reach.
    if let Some(node) = node_of(volume).and_then(|name| binder.nodes.get(name)) {
        let state = &node.local_path;
        match state.answers.get(volume.name()).filter(|_| state.requests.contains_key(volume.name())) {
            None => return Vec::new(),
            Some(answer) if answer == DELETED => {}
            Some(error) => {
                let message = format!("node {} failed to delete the directory: {error}", node.name());
                return vec![Action::Record(Event::warning(reference, "VolumeFailedDelete", message))];
            }
        }
    }
    if volume.terminating { remove_finalizer(volume) } else { vec![Action::Delete(reference.clone())] }
}

fn remove_finalizer(volume: &Volume) -> Vec<Action> {
    let others: Vec<&String> = volume.finalizers.iter().filter(|it| *it != FINALIZER).collect();
    if others.len() == volume.finalizers.len() {
        return Vec::new();
    }
    vec![Action::patch(&volume.reference, json!({"metadata": {"finalizers": others}}))]
}

/// Makes the requests on a Node those for its condemned and its returned volumes, and removes answers to other requests.
pub(super) fn update_requests(binder: &Binder, node: &NodeInfo) -> Vec<Action> {
    let state = &node.local_path;
    let volumes = binder.storage.volumes.values().filter(|volume| node_of(volume) == Some(node.name()));
    let mut condemned: Vec<_> = volumes.filter(|volume| is_condemned(binder, volume)).collect();
    condemned.sort_by_key(|volume| !state.requests.contains_key(volume.name()));
    let desired: BTreeMap<&str, &String> =
        condemned.iter().take(MAX_REQUESTS).filter_map(|it| Some((it.name(), it.path.as_ref()?))).collect();
    let stands = |name: &str| state.requests.get(name).is_some_and(|path| desired.get(name) == Some(&path));
    let mut annotations = restore_requests(binder, node);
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
        .filter(|it| node_of(it) == Some(node.name()) && matches!(it.phase.as_str(), "Available" | "Bound"));
    let desired: BTreeMap<&str, &String> =
        returned.take(MAX_REQUESTS).filter_map(|it| Some((it.name(), it.path.as_ref()?))).collect();
    let names = state.restores.keys().map(String::as_str).chain(desired.keys().copied());
    let changed = names.filter(|name| state.restores.get(*name) != desired.get(name).copied());
    changed.map(|name| (format!("{RESTORE_PREFIX}{name}"), json!(desired.get(name)))).collect()
}
