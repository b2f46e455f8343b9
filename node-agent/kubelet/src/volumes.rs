//! The volumes of one pod: sets them up, keeps their files current, and removes them.
//!
//! The disk is the state. Every step leaves alone what it finds done, so the same calls start a pod, adopt it after the
//! agent's restart, and bring it back after a reboot.

mod backing;
mod claim;
pub mod local_path;
mod nfs;
mod payload;
mod pod_dir;
mod projector;
mod saved;
mod source;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{ImageVolumeSource, Pod, Secret, Volume};
use kube::Resource;
use litek8s_client::{Client, EventType};
use litek8s_image::Image;
use litek8s_podspec::quantity::units;
use tokio::sync::watch;

use backing::Backing;
pub(crate) use backing::MountedVolume;
pub(crate) use pod_dir::{Layout, PROJECTED, PodDir};
use projector::Projector;
pub(crate) use saved::PodObjects;
pub(crate) use source::{VolumeSource, used_volumes};

use crate::objects::Objects;
use crate::pod::{PodContext, fs_group};

/// After how long a volume's setup is reported. It is not repeated: each attempt would block another thread.
const SLOW_SETUP: Duration = Duration::from_secs(15);

/// Why a pod's volumes are not ready, for a Warning event. Trying again may succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct VolumeError {
    /// The event's reason.
    pub reason: &'static str,
    /// The event's message.
    pub message: String,
}

impl VolumeError {
    fn setup(volume: &str, cause: impl Display) -> Self {
        Self {
            reason: "FailedMount",
            message: format!("MountVolume.SetUp failed for volume {volume:?} : {cause}"),
        }
    }
}

/// The space that an `emptyDir` takes on the node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmptyDirUsage {
    /// The volume's name.
    pub name: String,
    /// Its `sizeLimit` in bytes.
    pub size_limit: Option<u64>,
    /// Allocated bytes.
    pub bytes: u64,
    /// Files and directories.
    pub inodes: u64,
}

/// The volumes of one pod. Dropping the last clone ends their updates, and leaves the disk as it is.
///
/// Every future may be dropped: work on the disk that has begun is finished before the next begins.
#[derive(Clone)]
pub struct PodVolumes {
    client: Client,
    dir: PodDir,
    objects: PodObjects,
    recovered: watch::Sender<()>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    mounted: BTreeMap<String, MountedVolume>,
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
        let dir = PodDir::new(pod_dir);
        let objects = PodObjects::new(client.clone(), objects, dir.clone());
        Self { client, dir, objects, recovered: watch::Sender::new(()), state: Arc::default() }
    }

    /// Sets up the volumes that the pod's containers mount, all at once, and keeps their files current from then on.
    /// `images` has those of [`image_volumes`]. It also checks that the pod's RuntimeClass is one of this node.
    pub async fn setup(
        &self,
        pod: &Pod,
        context: &PodContext,
        images: &BTreeMap<String, Image>,
    ) -> Result<(), VolumeError> {
        self.state().images.extend(images.clone());
        let projected = self.project(pod, context);
        let volumes = try_join_all(used_volumes(pod).map(|volume| async move {
            let mounted = self.mount(pod, context, volume).await;
            Ok((volume.name.clone(), mounted.map_err(|cause| VolumeError::setup(&volume.name, cause))?))
        }));
        let (mounted, (), ()) = tokio::try_join!(volumes, projected, self.objects.check_runtime_class(pod))?;
        self.state().mounted.extend(mounted);
        Ok(())
    }

    /// Brings changed labels, annotations and resources to the files of the downward API.
    pub fn update(&self, pod: &Pod, context: &PodContext) {
        if let Some(projector) = &self.state().projector {
            projector.update(pod, context);
        }
    }

    /// Signals when a ConfigMap, Secret or token for which [`setup`](Self::setup) failed has come.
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
            let reason = "FailedToRetrieveImagePullSecret";
            self.client.recorder().record(pod.object_ref(&()), EventType::Warning, reason, message);
        }
        secrets
    }

    /// Measures the pod's `emptyDir` volumes on disk, by walking them. Those in memory are bounded by the kernel.
    pub async fn usage(&self, pod: &Pod) -> Vec<EmptyDirUsage> {
        let mut all = Vec::new();
        for volume in used_volumes(pod) {
            let Ok(VolumeSource::EmptyDir { source, memory: false }) = VolumeSource::of(volume) else {
                continue;
            };
            // An adopted pod has its files before its volumes are set up again.
            let Some(path) = self.dir.layout().volume(&volume.name).ok().filter(|path| path.exists()) else {
                continue;
            };
            let size_limit = source.size_limit.as_ref().and_then(|limit| u64::try_from(units(limit)).ok());
            match pod_dir::blocking(move || litek8s_volume::usage::measure(&path)).await {
                Ok(usage) => all.push(EmptyDirUsage {
                    name: volume.name.clone(),
                    size_limit: size_limit.filter(|&limit| limit > 0),
                    bytes: usage.bytes,
                    inodes: usage.inodes,
                }),
                Err(error) => {
                    tracing::warn!(pod = pod.metadata.name, volume = volume.name, %error, "failed to measure an emptyDir, skipping it")
                }
            }
        }
        all
    }

    /// Unmounts and removes all that was made for the pod, and its directory if that is then empty. It needs no Pod, and
    /// never removes a file of a persistent volume or of the host.
    pub async fn teardown(&self) -> Result<(), VolumeError> {
        let projector = self.state().projector.take();
        if let Some(projector) = projector {
            projector.stop().await;
        }
        self.state().mounted.clear();
        let removed = self.dir.run(Layout::remove).await;
        removed.map_err(|message| VolumeError { reason: "FailedUnMount", message })?;
        self.objects.forget().await;
        self.state().images.clear();
        Ok(())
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

    /// Starts the task that writes projected volumes, unless it runs. The future waits for its first result.
    fn project(
        &self,
        pod: &Pod,
        context: &PodContext,
    ) -> impl Future<Output = Result<(), VolumeError>> + use<> {
        let mut state = self.state();
        let projector = match state.projector.take().filter(|projector| projector.serves(pod)) {
            Some(projector) => projector,
            None => Projector::start(self, pod, context),
        };
        projector.update(pod, context);
        state.projector.insert(projector).written()
    }

    async fn mount(&self, pod: &Pod, context: &PodContext, volume: &Volume) -> Result<MountedVolume, String> {
        let name = volume.name.clone();
        let backing = match VolumeSource::of(volume)? {
            VolumeSource::Projected(_) => {
                return self.dir.run(move |layout| layout.projected_volume(&name)).await;
            }
            VolumeSource::EmptyDir { source, memory } => Backing::empty_dir(source, memory, pod, context),
            VolumeSource::HostPath(source) => Backing::host_path(source, false)?,
            VolumeSource::Nfs(source) => Backing::Nfs(nfs::Export::new(source, &[], false)?),
            VolumeSource::Image => {
                Backing::Image(self.state().images.get(&name).map(|image| image.layers.clone()))
            }
            VolumeSource::Claim { read_only } => {
                let persistent = self.objects.persistent_volume(pod, volume).await?;
                claim::backing(&persistent, read_only, &context.node_name)?
            }
        };
        let mut setup = std::pin::pin!(backing.set_up(&self.dir, name, fs_group(pod)));
        if let Ok(result) = tokio::time::timeout(SLOW_SETUP, &mut setup).await {
            return result;
        }
        let message = format!(
            "volume {:?} is not ready after {} s, waiting: its file system does not answer, or fsGroup has many files to change",
            volume.name,
            SLOW_SETUP.as_secs()
        );
        self.client.recorder().record(pod.object_ref(&()), EventType::Warning, "FailedMount", message);
        setup.await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
