//! Which disks have room for a new `local-path` volume. That is only a preference: the nodes' figures are approximate,
//! and many claims ask for far more than they will ever hold.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use litek8s_podspec::quantity;
use litek8s_protocol::local_path::LINK;
use litek8s_protocol::local_path::space::Disk;

use super::node_of;
use crate::node::NodeInfo;
use crate::storage::{Claim, Storage, Volume};

/// The `local-path` volumes of each node.
pub(crate) struct Rooms<'a>(BTreeMap<&'a str, Vec<&'a Volume>>);

impl<'a> Rooms<'a> {
    pub(crate) fn new(storage: &'a Storage) -> Self {
        let mut by_node: BTreeMap<&str, Vec<&Volume>> = BTreeMap::new();
        for volume in storage.volumes.values() {
            if let Some(node) = node_of(volume) {
                by_node.entry(node).or_default().push(volume);
            }
        }
        Self(by_node)
    }

    /// The one of `folders` into which a claim fits best. `folders` is not empty.
    pub(crate) fn best<'f>(&self, node: &NodeInfo, folders: &[&'f str], claim: &Claim) -> &'f str {
        let fit = |folder| self.fit(node, folder, bytes(&claim.size));
        let highest = folders.iter().map(|folder| fit(folder)).fold(0.0, f64::max);
        let best = Vec::from_iter(folders.iter().filter(|folder| fit(folder) >= highest));
        // The UID is random, and the same at every attempt.
        best[claim.reference.uid.bytes().map(usize::from).sum::<usize>() % best.len()]
    }

    /// From 0 to 1: how well the worst of the claims fits, when each goes to its folder on the node.
    pub(crate) fn fit_all(&self, node: &NodeInfo, claims: &[(&Claim, &str)]) -> f64 {
        let fit = |folder| {
            let beside = claims.iter().filter(|(_, other)| node.space.disk(other) == node.space.disk(folder));
            self.fit(node, folder, beside.map(|(claim, _)| bytes(&claim.size)).sum())
        };
        claims.iter().map(|(_, folder)| fit(folder)).fold(1.0, f64::min)
    }

    /// From 0 to 1. One half is for the share of `size` that a folder's disk can take now, and the other for the share that
    /// it can take once its volumes have filled their claims. A disk that its node has not reported gets the benefit of the
    /// doubt.
    fn fit(&self, node: &NodeInfo, folder: &str, size: f64) -> f64 {
        let Some(disk) = node.space.disk(folder) else { return 1.0 };
        let share = |room: f64| (room / size.max(1.0)).clamp(0.0, 1.0);
        let room = disk.room as f64;
        f64::midpoint(share(room), share(room - self.promised(node, disk)))
    }

    /// The bytes that the volumes on a disk may still take without outgrowing their claims.
    fn promised(&self, node: &NodeInfo, disk: &Disk) -> f64 {
        let volumes = self.0.get(node.name()).into_iter().flatten().filter(|volume| {
            let entry = volume.annotations.get(LINK).or(volume.path.as_ref());
            let folder = entry.and_then(|entry| entry.rsplit_once('/')).map(|(folder, _)| folder);
            !matches!(volume.phase.as_str(), "Released" | "Failed")
                && folder.is_some_and(|folder| node.space.disk(folder) == Some(disk))
        });
        let used = |volume: &Volume| node.space.used.get(volume.name()).map_or(0.0, |used| *used as f64);
        volumes.map(|volume| (bytes(&volume.size) - used(volume)).max(0.0)).sum()
    }
}

fn bytes(size: &Quantity) -> f64 {
    quantity::units(size) as f64
}
