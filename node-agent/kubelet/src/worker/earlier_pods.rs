//! Holds back the first start of a pod while an earlier one has its volume. A pod waits only for those that were
//! admitted before it, so no two wait for each other.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use litek8s_protocol::fence::is_acknowledged;
use tokio::sync::watch;

use super::{Desired, Source};
use crate::pod::{is_ending, uid};
use crate::table::PodTable;
use crate::volume_conflict::{conflict, same_storage, share_storage};
use crate::volumes::{PodVolumes, VolumeError, used_volumes};

/// The pods that share storage with one pod. They are read as admission has them, because their workers may not have
/// seen the deletion yet for which this pod was created.
#[derive(Clone, Default)]
pub(crate) struct EarlierPods(Vec<watch::Receiver<Desired>>);

impl EarlierPods {
    pub(crate) fn of<'a>(pod: &Pod, admitted: impl Iterator<Item = &'a watch::Sender<Desired>>) -> Self {
        let sharing = admitted.filter(|other| share_storage(pod, &other.borrow().pod));
        Self(sharing.map(watch::Sender::subscribe).collect())
    }

    /// Fails if one of them keeps `pod` from a volume.
    pub(super) async fn check(
        &self,
        pod: &Pod,
        volumes: &PodVolumes,
        table: &PodTable,
    ) -> Result<(), VolumeError> {
        if self.0.iter().all(|other| has_stopped(other, table)) {
            return Ok(());
        }
        for volume in used_volumes(pod) {
            let modes = volumes.access_modes(pod, volume).await?;
            let found = self.0.iter().filter(|other| !has_stopped(other, table)).find_map(|other| {
                let other = other.borrow().pod.clone();
                let is_terminating = is_ending(&other) || table.progress(uid(&other)).terminating;
                conflict(pod, volume, &modes, &other, is_terminating)
            });
            if let Some(conflict) = found {
                return Err(VolumeError::setup(&volume.name, conflict));
            }
        }
        Ok(())
    }

    /// Waits until one of them has stopped, and forgets it.
    pub(super) async fn next_stop(&mut self, table: &PodTable) {
        let mut changes = table.subscribe();
        while self.0.extract_if(.., |other| has_stopped(other, table)).count() == 0 {
            if self.0.is_empty() || changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

/// Whether no container of a pod runs, and none will.
fn has_stopped(pod: &watch::Receiver<Desired>, table: &PodTable) -> bool {
    let is_removed = pod.has_changed().is_err();
    let progress = table.progress(uid(&pod.borrow().pod));
    // Its volume may have been detached and used elsewhere, so nothing of its mounts may be used again.
    let may_be_released = is_acknowledged(&pod.borrow().pod) && pod.borrow().source == Source::Gone;
    is_removed || (progress.terminating && progress.stopped && !may_be_released)
}

/// The names of a pod's volumes that another pod has set up, and has not stopped using.
pub(super) fn shared_volumes(pod: &Pod, table: &PodTable) -> BTreeSet<String> {
    let mut others = table.all();
    others.retain(|other| {
        uid(&other.pod) != uid(pod) && !(other.progress.terminating && other.progress.stopped)
    });
    let shared = used_volumes(pod).filter(|volume| {
        others.iter().any(|other| {
            // An adopted pod runs before its volumes are set up again.
            let is_set_up = |name| other.sandbox.is_some() || other.volumes.mounted().contains_key(name);
            same_storage(pod, volume, &other.pod).into_iter().any(|theirs| is_set_up(&theirs.name))
        })
    });
    shared.map(|volume| volume.name.clone()).collect()
}
