//! Keeps a claim from starting empty while a node has data of its name that the store does not know, as after a restore.

use std::collections::BTreeSet;

use litek8s_protocol::local_path::inventory::{PREDECESSORS, START_EMPTY};
use litek8s_protocol::local_path::transfer::Location;

use super::reclaim::location;
use crate::binder::Binder;
use crate::node::NodeInfo;
use crate::storage::{Claim, Volume};

/// The value of `PREDECESSORS` for a claim's volume at `new`, unless it may start empty. Fails if there is an orphan.
pub(super) fn predecessors(
    binder: &Binder,
    claim: &Claim,
    new: Location<'_>,
) -> Result<Option<String>, String> {
    if claim.annotations.get(START_EMPTY).is_some_and(|value| value == "true") {
        return Ok(None);
    }
    let (key, volumes) = (&claim.reference.key, &binder.storage.volumes);
    let mut known: BTreeSet<&str> = binder.storage.naming(key).map(Volume::name).collect();
    for node in binder.nodes.values() {
        let (node, inventory) = (node.name(), &node.local_path.inventory);
        for (volume, entry) in inventory.made_for(node, &key.to_string()) {
            let copy = Location::new(node, entry);
            let has_object =
                volumes.contains_key(volume) || volumes.values().any(|it| location(it) == Some(copy));
            // A `pathPattern` may give the claim that very directory.
            if !has_object && Location::new(node, inventory.resolve(entry)) != new {
                return Err(format!(
                    "{copy} contains data from an earlier PVC with this name. To use that data, run `litek8s \
                     restore claim {key}`. To start with an empty volume, run `kubectl annotate pvc -n {} \
                     {} {START_EMPTY}=true`",
                    key.namespace, key.name
                ));
            }
            known.insert(volume);
        }
    }
    Ok(Some(Vec::from_iter(known).join(",")))
}

/// Whether a volume's node has an orphan that was made later for its claim's name.
pub(super) fn has_successor(binder: &Binder, node: &NodeInfo, volume: &Volume) -> bool {
    let (Some(claim), Some(earlier)) = (&volume.claim, volume.annotations.get(PREDECESSORS)) else {
        return false;
    };
    let is_known =
        |name: &str| binder.storage.volumes.contains_key(name) || earlier.split(',').any(|it| it == name);
    node.local_path
        .inventory
        .made_for(node.name(), &claim.to_string())
        .iter()
        .any(|(name, _)| !is_known(name))
}
