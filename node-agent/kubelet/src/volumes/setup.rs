//! Sets up all volumes of a pod at the same time. One that fails or hangs holds up neither the others nor their events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod, Volume};
use kube::ResourceExt;
use litek8s_image::Image;
use litek8s_podspec::claim_name;

use super::backing::Backing;
use super::projector::Projector;
use super::source::check_volume_mode;
use super::stats::Measured;
use super::{MountedVolume, PodVolumes, SlowWarning, VolumeError, VolumeSource, claim, nfs, used_volumes};
use crate::pod::{PodContext, fs_group, name};
use crate::root::PublicPodDir;

/// How long the event of a failure waits for the other volumes.
const REPORT_DELAY: Duration = Duration::from_secs(1);

impl PodVolumes {
    /// Sets up the volumes that the pod's containers use, and keeps their files current from then on. `images` has
    /// those of [`image_volumes`](super::image_volumes). It also checks that the pod's RuntimeClass is one of this node.
    pub async fn setup(
        &self,
        pod: &Pod,
        context: &PodContext,
        images: &BTreeMap<String, Image>,
    ) -> Result<(), VolumeError> {
        self.dir.open();
        self.state().images.extend(images.clone());
        let mut steps = FuturesUnordered::new();
        steps.push(self.project(pod, context).boxed());
        steps.push(self.objects.check_runtime_class(pod).boxed());
        steps.push(self.dir.publish(PublicPodDir::create).map(Ok).boxed());
        for volume in used_volumes(pod) {
            steps.push(Box::pin(async move {
                // The cause of a failure may have been corrected in the PersistentVolume.
                if self.state().failed.remove(&volume.name) {
                    self.objects.refresh_persistent_volume(pod, volume).await;
                }
                let mounted = self.mount(pod, context, volume).await;
                let mounted = mounted.inspect_err(|_| self.state().failed.extend([volume.name.clone()]))?;
                self.state().mounted.insert(volume.name.clone(), mounted);
                Ok(())
            }));
        }
        // The caller reports the failure that is returned.
        let (mut result, mut unreported) = (Ok(()), None::<VolumeError>);
        loop {
            let overtaken = tokio::select! {
                step = steps.next() => match step {
                    None => return result,
                    Some(Ok(())) => None,
                    Some(Err(error)) if error.reason == litek8s_plugins::csi::Error::ATTACHMENT_LIMIT => return Err(error),
                    Some(Err(error)) => {
                        result = Err(error.clone());
                        unreported.replace(error)
                    }
                },
                () = tokio::time::sleep(REPORT_DELAY), if unreported.is_some() => unreported.take(),
            };
            overtaken.into_iter().for_each(|error| self.warn(pod, error));
        }
    }

    /// Has those CSI volumes published again that something else has unmounted. A container would otherwise get the
    /// mount point, and write to the node's disk.
    pub(crate) async fn verify_csi_volumes(&self, pod: &Pod) -> Result<(), VolumeError> {
        let mut saved = self.objects.persistent_volumes().await;
        for volume in used_volumes(pod) {
            let persistent = saved.remove(&volume.name).filter(|one| is_csi(one));
            if persistent.is_some() || volume.csi.is_some() {
                self.mount_csi(pod, volume, persistent).await?;
            }
        }
        Ok(())
    }

    /// Those of the PersistentVolume behind a claim; none for any other volume.
    pub(crate) async fn access_modes(&self, pod: &Pod, volume: &Volume) -> Result<Vec<String>, VolumeError> {
        if claim_name(name(pod), volume).is_none() {
            return Ok(Vec::new());
        }
        let persistent = self.objects.persistent_volume(pod, volume).await;
        let persistent = persistent.map_err(|cause| VolumeError::setup(&volume.name, cause))?;
        Ok(persistent.spec.as_ref().and_then(|spec| spec.access_modes.clone()).unwrap_or_default())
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

    async fn mount(
        &self,
        pod: &Pod,
        context: &PodContext,
        volume: &Volume,
    ) -> Result<MountedVolume, VolumeError> {
        let failed = |cause: String| VolumeError::setup(&volume.name, cause);
        let mut public_name = volume.name.clone();
        let backing = match VolumeSource::of(volume).map_err(failed)? {
            VolumeSource::Projected(_) => {
                let name = volume.name.clone();
                return self.dir.run(move |layout| layout.projected_volume(&name)).await.map_err(failed);
            }
            VolumeSource::Csi => return self.mount_csi(pod, volume, None).await,
            VolumeSource::EmptyDir { source, memory } => Ok(Backing::empty_dir(source, memory, pod, context)),
            VolumeSource::HugePages(source) => Backing::huge_pages(source, pod),
            VolumeSource::HostPath(source) => Backing::host_path(source, false),
            VolumeSource::Nfs(source) => nfs::Export::new(source, &[], false).map(Backing::Nfs),
            VolumeSource::Image => {
                Ok(Backing::Image(self.state().images.get(&volume.name).map(|image| image.layers.clone())))
            }
            VolumeSource::Claim { read_only } => {
                let persistent = self.objects.persistent_volume(pod, volume).await.map_err(failed)?;
                check_volume_mode(pod, &volume.name, claim::is_block(&persistent)).map_err(failed)?;
                if is_csi(&persistent) {
                    return self.mount_csi(pod, volume, Some(persistent)).await;
                }
                public_name = persistent.name_any();
                claim::backing(&persistent, read_only, &context.node_name)
            }
        };
        let setup = self.mount_backing(pod, volume, backing.map_err(failed)?, public_name);
        let what = format!("volume {:?} is not ready", volume.name);
        let warning = SlowWarning::new(&self.client, pod, "FailedMount", &what);
        warning.or("applying fsGroup to many files is slow").during(setup).await.map_err(failed)
    }

    async fn mount_backing(
        &self,
        pod: &Pod,
        volume: &Volume,
        backing: Backing,
        public_name: String,
    ) -> Result<MountedVolume, String> {
        let plugin = backing.plugin();
        let is_local_path = matches!(backing, Backing::Local { local_path: Some(_), .. });
        let is_shared = self.state().shared.contains(&volume.name);
        let mounted = backing.set_up(&self.dir, volume.name.clone(), fs_group(pod), is_shared).await?;
        if let Some(plugin) = plugin {
            let source = mounted.path.clone();
            self.dir.publish(move |public| public.bind(plugin, &public_name, &source)).await;
        }
        if let Some(claim) = claim_name(name(pod), volume).filter(|_| !mounted.block) {
            let measured = || Measured::new(claim, is_local_path, mounted.path.clone());
            self.state().measured.entry(volume.name.clone()).or_insert_with(measured);
        }
        Ok(mounted)
    }

    async fn mount_csi(
        &self,
        pod: &Pod,
        volume: &Volume,
        persistent: Option<Arc<PersistentVolume>>,
    ) -> Result<MountedVolume, VolumeError> {
        let cause = "the node cannot use its --kubelet-root-dir: fix the error in the agent's log, and restart the agent";
        let csi = self.csi.as_ref().ok_or_else(|| VolumeError::setup(&volume.name, cause))?;
        let litek8s_plugins::csi::Mounted { path, read_only, block, .. } =
            csi.mount(pod, volume, persistent, &self.recovered).await?;
        Ok(MountedVolume { path, read_only, block, projected: false })
    }
}

fn is_csi(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some())
}
