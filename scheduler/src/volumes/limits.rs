//! The number of volumes that a node takes of each CSI driver, as a filter. A volume counts once, from when a pod with
//! its claim is chosen for the node until it is detached.

use std::collections::{BTreeMap, BTreeSet};

use crate::Key;
use crate::cluster::Host;
use crate::filter::{Delta, Rejection};
use crate::pod::PodInfo;
use crate::queue::Cause;
use crate::storage::Storage;

/// A volume of a known driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum VolumeId<'a> {
    Handle(&'a str),
    /// The one that this claim will get.
    OfClaim(&'a Key),
}

/// The CSI volumes of one pod.
pub(super) struct LimitFilter<'a> {
    storage: &'a Storage,
    by_driver: BTreeMap<&'a str, BTreeSet<VolumeId<'a>>>,
}

impl<'a> LimitFilter<'a> {
    pub(super) fn new(storage: &'a Storage, pod: &'a PodInfo) -> Self {
        let mut by_driver = BTreeMap::<_, BTreeSet<_>>::new();
        for (driver, volume) in of_pod(storage, pod) {
            by_driver.entry(driver).or_default().insert(volume);
        }
        Self { storage, by_driver }
    }

    pub(super) fn check(&self, host: Host<'_>, delta: Delta<'_>) -> Result<(), Rejection> {
        let (csi, node) = (&self.storage.csi, host.node.name());
        for (driver, wanted) in &self.by_driver {
            if csi.is_missing(driver, node) {
                let reasons = vec![format!("{driver} CSI driver is not installed on the node").into()];
                return Err(Rejection { reasons, resolvable: false, retry_on: &[Cause::StorageChanged] });
            }
            let Some(limit) = csi.limit(driver, node) else { continue };
            let present = on_node(self.storage, host, delta);
            let new = wanted.iter().filter(|volume| !present.contains(&(*driver, **volume))).count();
            if new > 0 && new + present.iter().filter(|(of, _)| of == driver).count() > limit {
                let reason = "node(s) exceed max volume count";
                return Err(Rejection::resolvable(reason, &[Cause::RoomFreed, Cause::StorageChanged]));
            }
        }
        Ok(())
    }
}

/// The volumes that count on a node, with their drivers. An attached one counts even without its pod, as in
/// kube-scheduler: otherwise further pods would be preempted while the volume of the first is being detached.
fn on_node<'a>(storage: &'a Storage, host: Host<'a>, delta: Delta<'a>) -> BTreeSet<(&'a str, VolumeId<'a>)> {
    let attached = storage.csi.attached_to(host.node.name()).filter_map(|name| of_volume(storage, name));
    delta.pods(host).flat_map(|pod| of_pod(storage, pod)).chain(attached).collect()
}

fn of_pod<'a>(storage: &'a Storage, pod: &'a PodInfo) -> impl Iterator<Item = (&'a str, VolumeId<'a>)> {
    pod.claims.iter().filter_map(|used| {
        let claim = storage.claims.get(&used.key)?;
        match &claim.volume {
            Some(name) => of_volume(storage, name),
            None => Some((storage.class_of(claim)?.provisioner.as_str(), VolumeId::OfClaim(&used.key))),
        }
    })
}

fn of_volume<'a>(storage: &'a Storage, name: &str) -> Option<(&'a str, VolumeId<'a>)> {
    let (driver, handle) = storage.volumes.get(name)?.csi.as_ref()?;
    Some((driver, VolumeId::Handle(handle)))
}
