//! The provisioner `rancher.io/local-path`: a directory on the node of the first pod that uses a claim.
//!
//! The node makes the directory when it first mounts the volume, and deletes it on request. See
//! [`litek8s_protocol::local_path`] for the annotations by which it is asked.
//!
//! # Reasons: Volumes
//!
//! - `ConfigurationIgnored`: A part of the configuration of `local-path` has no effect.

mod expansion;
mod holds;
mod orphans;
mod pattern;
mod place;
mod reclaim;
mod room;

use litek8s_protocol::local_path::inventory::PREDECESSORS;
use litek8s_protocol::local_path::transfer::Location;
use litek8s_protocol::local_path::{
    CLASS, CREATED, FINALIZER, LINK, NODE, PROVISIONER, config, node_selector,
};
use serde_json::json;

use super::volume::PROVISIONED_BY;
use super::{Binder, claim};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::storage::{Claim, Class, IS_DEFAULT, SELECTED_NODE, Volume};
use crate::{Action, Event, Kind, LocalPath};
pub(super) use expansion::expand;
pub(super) use holds::Holds;
pub(crate) use place::{folder, folders};
pub(super) use reclaim::{has_copy, nodes_of, reclaim, update_requests};
pub(crate) use room::Rooms;

/// Creates the class as soon as a node can hold its volumes. It becomes the default unless there is one. An
/// earlier one is made to allow expansion.
pub(super) fn create_class(binder: &Binder) -> Vec<Action> {
    let is_usable = binder.nodes.values().any(|node| node.local_path.directory.is_some());
    if binder.storage.local_path != LocalPath::BuiltIn || binder.has_seen_default_class || !is_usable {
        return expansion::allow(&binder.storage);
    }
    let is_default = binder.storage.default_class().is_none();
    let class = json!({
        "metadata": {"name": CLASS, "annotations": {IS_DEFAULT[0]: is_default.to_string()}},
        "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer", "reclaimPolicy": "Delete",
        "allowVolumeExpansion": true,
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
            let nodes = binder.nodes.values().filter(|node| node.local_path.directory.is_some());
            let causes: Option<Vec<String>> =
                nodes.map(|node| folders(&binder.storage, claim, class, node).err()).collect();
            return match causes.iter().flatten().next() {
                Some(cause) => vec![failed(cause)],
                None => vec![Action::Record(claim::waiting_for_consumer(claim))],
            };
        }
        (None, None) => {
            return vec![failed(
                "local-path needs a StorageClass with volumeBindingMode WaitForFirstConsumer",
            )];
        }
        (None, Some(selected)) => selected,
    };
    let node = binder
        .nodes
        .get(selected)
        .ok_or_else(|| format!("node {selected:?} does not provide local-path volumes"));
    match node.and_then(|node| Ok((node, folder(&binder.storage, claim, class, node)?))) {
        Ok((node, folder)) => {
            create(binder, claim, class, node, folder).unwrap_or_else(|cause| vec![failed(&cause)])
        }
        // Without the annotation a scheduler chooses again.
        Err(cause) => vec![
            Action::patch(reference, json!({"metadata": {"annotations": {SELECTED_NODE: null}}})),
            failed(&cause),
        ],
    }
}

fn create(
    binder: &Binder,
    claim: &Claim,
    class: &Class,
    node: &NodeInfo,
    folder: &str,
) -> Result<Vec<Action>, String> {
    let (storage, reference) = (&binder.storage, &claim.reference);
    let name = format!("pvc-{}", reference.uid);
    if storage.volumes.contains_key(name.as_str()) {
        return Err(format!("volume {name:?} already exists, but does not match this PVC"));
    }
    let (path, link) = place::directory(folder, &name, claim, class)?;
    let mut annotations = json!({PROVISIONED_BY: PROVISIONER, NODE: node.name(), CREATED: "false"});
    if let Some(link) = link {
        if let Some(other) = place::occupant(storage, claim, node, &path) {
            return Err(format!(
                "the StorageClass's pathPattern expands to {path}, which already contains files of the volume {}",
                other.name()
            ));
        }
        annotations[LINK] = json!(link);
    }
    if let Some(known) = orphans::predecessors(binder, claim, Location::new(node.name(), &path))? {
        annotations[PREDECESSORS] = json!(known);
    }
    let volume = json!({
        "metadata": {"name": name, "finalizers": [FINALIZER], "annotations": annotations},
        "spec": {
            "storageClassName": claim.class_name(), "persistentVolumeReclaimPolicy": class.reclaim_policy,
            "mountOptions": class.mount_options, "accessModes": claim.access_modes,
            "capacity": {"storage": claim.size}, "claimRef": claim.as_claim_ref(),
            "local": {"path": path},
            "nodeAffinity": {"required": node_selector(&node.identity)},
        },
    });
    let event =
        Event::normal(reference, "ProvisioningSucceeded", format!("Successfully provisioned volume {name}"));
    let mut actions = vec![Action::Create(Kind::PersistentVolume, volume), Action::Record(event)];
    let ignored: Vec<&str> = storage.local_path_config().ignored(claim.class_name()).collect();
    if !ignored.is_empty() {
        let message = format!(
            "these settings of the ConfigMap {} have no effect: {}",
            config::NAME,
            ignored.join(", ")
        );
        actions.push(Action::Record(Event::warning(reference, "ConfigurationIgnored", message)));
    }
    Ok(actions)
}

/// Whether its node may still create its directory.
pub(crate) fn is_new(volume: &Volume) -> bool {
    volume.annotations.get(CREATED).is_some_and(|created| created == "false")
}

/// The new volumes whose directories a pod proves to exist.
pub(super) fn mounted_by(binder: &Binder, pod: &PodInfo) -> Vec<String> {
    let storage = &binder.storage;
    let claims =
        pod.claims.iter().filter(|used| used.was_mounted).filter_map(|used| storage.claims.get(&used.key));
    let volumes = claims.filter_map(|claim| storage.volumes.get(claim.volume.as_deref()?));
    volumes
        .filter(|it| is_new(it) && node_of(it) == pod.node.as_deref())
        .map(|it| it.name().to_owned())
        .collect()
}

/// The node of a volume that this provisioner made.
pub(crate) fn node_of(volume: &Volume) -> Option<&str> {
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
