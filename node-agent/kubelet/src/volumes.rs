//! The volumes of one pod: sets them up, keeps their files current, and removes them.
//!
//! The disk is the state. Every step leaves alone what it finds done, so the same calls start a pod, adopt it after the
//! agent's restart, and bring it back after a reboot.

mod backing;
mod claim;
pub mod local_path;
mod nfs;
mod payload;
pub(crate) mod pod_dir;
mod projector;
mod saved;
mod setup;
mod slow;
mod source;
mod stats;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::{ImageVolumeSource, Pod, Secret};
use kube::Resource;
use litek8s_client::{Backoff, Client, EventType};
use litek8s_image::Image;
use tokio::sync::watch;

pub(crate) use backing::MountedVolume;
pub use claim::unsupported;
pub(crate) use pod_dir::{Layout, PROJECTED, PodDir};
use projector::Projector;
pub(crate) use saved::PodObjects;
pub(crate) use slow::SlowWarning;
pub(crate) use source::{VolumeSource, used_volumes};
pub use stats::EmptyDirUsage;
pub(crate) use stats::{Amounts, Fill, VolumeStats};

use crate::objects::Objects;
use crate::plugins::Plugins;
use crate::pod::PodContext;

/// Why a pod's volumes are not ready, for a Warning event. Trying again may succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct VolumeError {
    /// The event's reason.
    pub reason: &'static str,
    /// The event's message.
    pub message: String,
}

impl From<litek8s_plugins::csi::Error> for VolumeError {
    fn from(error: litek8s_plugins::csi::Error) -> Self {
        Self { reason: error.reason, message: error.message }
    }
}

impl VolumeError {
    fn teardown(cause: impl Display) -> Self {
        Self { reason: "FailedUnMount", message: cause.to_string() }
    }

    pub(crate) fn setup(volume: &str, cause: impl Display) -> Self {
        Self {
            reason: "FailedMount",
            message: format!("MountVolume.SetUp failed for volume {volume:?} : {cause}"),
        }
    }
}

/// The volumes of one pod. Dropping the last clone ends their updates, and leaves the disk as it is.
///
/// Every future may be dropped: work on the disk that has begun is finished, and a teardown leaves nothing of it.
#[derive(Clone)]
pub struct PodVolumes {
    client: Client,
    dir: PodDir,
    objects: PodObjects,
    csi: Option<litek8s_plugins::csi::Manager>,
    recovered: watch::Sender<()>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    mounted: BTreeMap<String, MountedVolume>,
    /// The volumes whose last setup has failed.
    failed: BTreeSet<String>,
    /// The volumes that another pod of the node uses.
    shared: BTreeSet<String>,
    /// The claims that the node measures itself, by the name of the pod's volume.
    measured: BTreeMap<String, stats::Measured>,
    projector: Option<Projector>,
    /// Held so that their layers are not collected.
    images: BTreeMap<String, Image>,
}

/// The image volumes that [`PodVolumes::setup`] needs pulled, by name.
pub fn image_volumes(pod: &Pod) -> Vec<(&str, &ImageVolumeSource)> {
    used_volumes(pod).filter_map(|volume| Some((volume.name.as_str(), volume.image.as_ref()?))).collect()
}

impl PodVolumes {
    /// The volumes in `pod_dir`, which is `STATE_DIR/pods/UID`. Nothing is read or written yet.
    pub fn new(client: Client, objects: Objects, pod_dir: PathBuf) -> Self {
        Self::on_node(client, objects, pod_dir, None)
    }

    pub(crate) fn on_node(
        client: Client,
        objects: Objects,
        pod_dir: PathBuf,
        plugins: Option<&Plugins>,
    ) -> Self {
        let public = plugins.zip(pod_dir.file_name()).map(|(plugins, uid)| plugins.root.pod(uid));
        let (dir, csi) = (PodDir::new(pod_dir, public), plugins.map(|plugins| plugins.csi.clone()));
        let objects = PodObjects::new(client.clone(), objects, dir.clone());
        Self { client, dir, objects, csi, recovered: watch::Sender::new(()), state: Arc::default() }
    }

    /// Brings changed labels, annotations and resources to the files of the downward API.
    pub fn update(&self, pod: &Pod, context: &PodContext) {
        if let Some(projector) = &self.state().projector {
            projector.update(pod, context);
        }
    }

    /// Signals when a ConfigMap, Secret, token or CSI volume for which [`setup`](Self::setup) failed has come.
    pub fn recovered(&self) -> watch::Receiver<()> {
        self.recovered.subscribe()
    }

    /// The pod's `imagePullSecrets`. A missing one is a Warning event: the image may need none.
    pub async fn pull_secrets(&self, pod: &Pod) -> Vec<Arc<Secret>> {
        let (secrets, missing) = self.objects.pull_secrets(pod).await;
        if !missing.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                missing.join(", ")
            );
            self.warn(pod, VolumeError { reason: "FailedToRetrieveImagePullSecret", message });
        }
        secrets
    }

    /// Unmounts and removes all that was made for the pod, and its directory if that is then empty. It needs no Pod, and
    /// never removes a file of a persistent volume or of the host.
    pub async fn teardown(&self) -> Result<(), VolumeError> {
        let projector = self.state().projector.take();
        if let Some(projector) = projector {
            projector.stop().await;
        }
        self.state().mounted.clear();
        self.state().measured.clear();
        self.dir.remove().await.map_err(VolumeError::teardown)?;
        self.objects.forget().await;
        self.state().images.clear();
        Ok(())
    }

    /// Has the drivers unpublish the CSI volumes of a pod whose containers have stopped.
    pub(crate) async fn unpublish(&self) -> Result<(), VolumeError> {
        let Some(csi) = self.csi.as_ref().filter(|csi| csi.pods().contains(self.dir.uid())) else {
            return Ok(());
        };
        self.dir.access(Layout::remove_sub_paths).await.map_err(VolumeError::teardown)?;
        Ok(csi.unmount_pod(self.dir.uid()).await?)
    }

    /// Whether any CSI volume of the pod was attached to this node, and so can be taken from it.
    pub(crate) fn has_attached(&self) -> bool {
        self.csi.as_ref().is_some_and(|csi| !csi.attached(self.dir.uid()).is_empty())
    }

    /// Like [`unpublish`](Self::unpublish), but only for those volumes. An inline volume would lose its files.
    pub(crate) async fn unpublish_attached(&self) -> Result<(), VolumeError> {
        let Some(csi) = &self.csi else { return Ok(()) };
        self.dir.access(Layout::remove_sub_paths).await.map_err(VolumeError::teardown)?;
        Ok(csi.unmount_attached(self.dir.uid()).await?)
    }

    /// Repeats the teardown until nothing is left, CSI volumes included. `report` gets each new failure.
    pub(crate) async fn release(&self, report: impl Fn(VolumeError)) {
        let attempt = || async {
            self.teardown().await?;
            self.unpublish().await?;
            self.dir.remove().await.map_err(VolumeError::teardown)
        };
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
        let mut last = None;
        while let Err(error) = attempt().await {
            if last.replace(error.clone()).as_ref() != Some(&error) {
                report(error);
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Names the volumes that another pod uses, whose owners the next setup leaves alone.
    pub(crate) fn set_shared(&self, volumes: BTreeSet<String>) {
        self.state().shared = volumes;
    }

    pub(crate) fn warn(&self, pod: &Pod, error: VolumeError) {
        self.client.recorder().record(pod.object_ref(&()), EventType::Warning, error.reason, error.message);
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn dir(&self) -> &PodDir {
        &self.dir
    }

    pub(crate) fn objects(&self) -> &PodObjects {
        &self.objects
    }

    pub(crate) fn mounted(&self) -> BTreeMap<String, MountedVolume> {
        self.state().mounted.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
