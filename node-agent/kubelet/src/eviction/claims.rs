//! A disk that local claims have filled. Evicting pods frees none of that space, and a taint would keep away both the
//! other applications and the pod that could delete files. So only the writers of a claim that goes on growing are stopped.
//!
//! # Reasons: Nodes
//!
//! - `NoVolumePressure`, `ClaimsFillDisk`: Whether the disk is short of space because of PVCs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Volume};
use kube::ResourceExt;
use litek8s_client::Condition;
use litek8s_command::output::describe_size;
use litek8s_podspec::claim_name;
use litek8s_protocol::local_path::inventory::{VOLUME_PRESSURE, claim_of};

use super::Signal;
use super::forecast::step;
use crate::host::Host;
use crate::pod::{is_critical, is_written, name, namespace, pod_spec};
use crate::table::PodView;
use crate::volumes::{VolumeError, used_volumes};

/// A pod is worth evicting if that frees the threshold divided by this.
const EVICTION_DIVISOR: u64 = 4;
/// How many of the largest claims the condition names.
const MAX_NAMED: usize = 3;
/// How long a listing waits for a pod that is fetching its objects.
const LISTING_TIMEOUT: Duration = Duration::from_millis(100);

/// The directories of each claim, by `NAMESPACE/NAME`.
pub(super) type Directories = BTreeMap<String, Vec<PathBuf>>;

/// The claims on a disk that is below a threshold. Pure.
#[derive(Clone, PartialEq)]
pub(super) struct Shortage {
    /// `None` for the disk of the state directory.
    pub(super) folder: Option<PathBuf>,
    pub(super) signal: Signal,
    pub(super) threshold: u64,
    /// Bytes or inodes, by `NAMESPACE/NAME`.
    pub(super) usage: BTreeMap<String, u64>,
    /// Those whose writers were stopped.
    pub(super) stopped: BTreeSet<String>,
}

impl Shortage {
    /// Whether the claims have the missing space, and no eviction helps. `largest_pod` is what one would free at most.
    pub(super) fn is_due_to_claims(&self, largest_pod: u64) -> bool {
        self.are_claims_large() && largest_pod < self.threshold / EVICTION_DIVISOR
    }

    fn are_claims_large(&self) -> bool {
        self.usage.values().sum::<u64>() >= self.threshold
    }

    fn describe(&self) -> String {
        let amount = |count: u64| {
            if self.signal == Signal::Inodes { format!("{count} inodes") } else { describe_size(count) }
        };
        let mut largest = Vec::from_iter(self.usage.iter().filter(|(_, used)| **used > step(self.threshold)));
        largest.sort_by_key(|(_, used)| std::cmp::Reverse(**used));
        let disk = self
            .folder
            .as_ref()
            .map_or_else(|| "its disk".to_owned(), |it| format!("the disk of {}", it.display()));
        let parts = [format!("{disk} has less than {} free", amount(self.threshold))]
            .into_iter()
            .chain(
                largest
                    .iter()
                    .take(MAX_NAMED)
                    .map(|(claim, used)| format!("the PVC {claim} uses {}", amount(**used))),
            )
            .chain(
                self.stopped
                    .iter()
                    .map(|claim| format!("the pods of {claim} are stopped, because it kept growing")),
            );
        Vec::from_iter(parts).join("; ")
    }
}

pub(super) fn condition<'a>(shortages: impl Iterator<Item = &'a Shortage>) -> Condition {
    let of_claims = shortages.filter(|it| it.are_claims_large() || !it.stopped.is_empty());
    match of_claims.map(Shortage::describe).reduce(|first, next| format!("{first}; {next}")) {
        Some(message) => Condition::new(VOLUME_PRESSURE, true, "ClaimsFillDisk", message),
        None => Condition::new(
            VOLUME_PRESSURE,
            false,
            "NoVolumePressure",
            "no PVC is known to be filling the node's disk",
        ),
    }
}

/// Lists the local volumes on all disks of the node.
pub(super) async fn directories(host: Arc<Host>) -> Directories {
    let listings = Vec::from_iter(host.table.all().into_iter().map(directories_of));
    let mut claims: BTreeMap<PathBuf, String> = join_all(listings).await.into_iter().flatten().collect();
    let list = move || {
        // Without a pod, only its name says whose a directory is.
        let inventory = host.local_volumes.inventory(&host.context.node_name);
        for entry in inventory.entries.keys() {
            if let Some(claim) = claim_of(entry).filter(|_| !claims.contains_key(Path::new(entry))) {
                claims.entry(inventory.resolve(entry).into()).or_insert(claim);
            }
        }
        let mut directories = Directories::new();
        for (path, claim) in claims {
            directories.entry(claim).or_default().push(path);
        }
        directories
    };
    tokio::task::spawn_blocking(list).await.unwrap_or_default()
}

async fn directories_of(view: Arc<PodView>) -> Vec<(PathBuf, String)> {
    let volumes = tokio::time::timeout(LISTING_TIMEOUT, view.volumes.objects().persistent_volumes()).await;
    Vec::from_iter(volumes.unwrap_or_default().values().filter_map(|volume| {
        let spec = volume.spec.as_ref()?;
        let claim = format!("{}/{}", namespace(&view.pod), spec.claim_ref.as_ref()?.name.as_ref()?);
        Some((PathBuf::from(&spec.local.as_ref()?.path), claim))
    }))
}

/// A volume by which a pod that may be evicted writes to one of `claims`, and that claim.
pub(super) fn written<'a>(pod: &'a Pod, claims: &BTreeSet<String>) -> Option<(&'a Volume, String)> {
    used_volumes(pod).filter(|volume| !is_critical(pod) && is_written(pod_spec(pod), volume)).find_map(
        |volume| {
            let claim = format!("{}/{}", namespace(pod), claim_name(name(pod), volume)?);
            claims.contains(&claim).then_some((volume, claim))
        },
    )
}

/// Fails for the replacement of a writer that was stopped. A pod without a controller starts, so that files can be deleted.
pub(crate) fn check_not_stopped(pod: &Pod, stopped: &BTreeSet<String>) -> Result<(), VolumeError> {
    let has_controller = pod.owner_references().iter().any(|owner| owner.controller == Some(true));
    let Some((volume, claim)) = written(pod, stopped).filter(|_| has_controller) else { return Ok(()) };
    let cause = format!(
        "the PVC {claim} was filling the node's disk: free space on that disk, or move the volume with \
         `litek8s volume move`"
    );
    Err(VolumeError::setup(&volume.name, cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shortage(photos: u64, downloads: u64) -> Shortage {
        let usage = [("n/photos".to_owned(), photos), ("n/downloads".to_owned(), downloads)].into();
        Shortage { folder: None, signal: Signal::Inodes, threshold: 2000, usage, stopped: BTreeSet::new() }
    }

    #[test]
    fn the_condition_names_the_disk_and_the_claims() {
        let stopped = ["n/downloads".to_owned()].into();
        let other = Shortage { folder: Some("/srv".into()), stopped, ..shortage(10, 500) };
        assert_eq!(
            condition([shortage(10, 500), other].iter()).message,
            "the disk of /srv has less than 2000 inodes free; the PVC n/downloads uses 500 inodes; the pods of \
             n/downloads are stopped, because it kept growing"
        );
    }

    #[test]
    fn claims_are_not_blamed_for_the_files_of_pods_or_of_the_host() {
        let (small, large) = (shortage(10, 500), shortage(9000, 500));
        assert!(!small.is_due_to_claims(0) && condition([small].iter()) == condition([].iter()));
        assert!(large.is_due_to_claims(10) && !large.is_due_to_claims(900));
    }
}
