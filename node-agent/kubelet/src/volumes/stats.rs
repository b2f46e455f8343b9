//! How full a pod's volumes are. They are measured only on request, and a claim never by a walk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join_all};
use k8s_openapi::api::core::v1::Pod;
use litek8s_podspec::quantity::units;
use tokio::sync::Mutex;

use super::{MountedVolume, PodVolumes, SlowWarning, VolumeSource, pod_dir, used_volumes};

/// After this time, statistics are sent without the volumes that have not answered.
const STATS_TIMEOUT: Duration = Duration::from_secs(1);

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

/// The bytes or the inodes of a file system. What is reserved for root is neither used nor available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub(crate) total: u64,
    pub(crate) used: u64,
    pub(crate) available: u64,
}

/// A local volume against its claim, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fill {
    /// It may exceed the capacity.
    pub(crate) used: u64,
    pub(crate) capacity: u64,
}

/// One claim, CSI volume or volume in memory. What its driver does not say is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VolumeStats {
    /// Its name in the pod.
    pub(crate) name: String,
    pub(crate) claim: Option<String>,
    /// Whether it is a volume of `local-path`, whose amounts here are those of its whole disk.
    pub(crate) is_local_path: bool,
    pub(crate) bytes: Option<Amounts>,
    pub(crate) inodes: Option<Amounts>,
    pub(crate) abnormal: Option<bool>,
}

impl From<litek8s_plugins::csi::VolumeStats> for VolumeStats {
    fn from(
        litek8s_plugins::csi::VolumeStats { name, claim, bytes, inodes, abnormal, .. }: litek8s_plugins::csi::VolumeStats,
    ) -> Self {
        let amounts =
            |litek8s_plugins::csi::Usage { total, used, available, .. }| Amounts { total, used, available };
        Self {
            name,
            claim,
            is_local_path: false,
            bytes: bytes.map(amounts),
            inodes: inodes.map(amounts),
            abnormal,
        }
    }
}

/// A claim without a driver.
#[derive(Clone)]
pub(super) struct Measured {
    claim: String,
    is_local_path: bool,
    /// Locked during a measurement, so that a file system that does not answer takes one thread.
    path: Arc<Mutex<PathBuf>>,
}

impl Measured {
    pub(super) fn new(claim: String, is_local_path: bool, path: PathBuf) -> Self {
        Self { claim, is_local_path, path: Arc::new(Mutex::new(path)) }
    }
}

impl PodVolumes {
    /// Those of the pod's claims and CSI volumes that answer in time.
    pub(crate) async fn stats(&self, pod: &Pod) -> Vec<VolumeStats> {
        let measured = self.state().measured.clone();
        let own = measured
            .into_iter()
            .map(|(name, volume)| tokio::time::timeout(STATS_TIMEOUT, self.measure(pod, name, volume)));
        let of_drivers = OptionFuture::from(self.csi.as_ref().map(|csi| csi.stats(self.dir.uid())));
        let (own, of_drivers) = tokio::join!(join_all(own), of_drivers);
        own.into_iter()
            .flatten()
            .flatten()
            .chain(of_drivers.into_iter().flatten().map(VolumeStats::from))
            .collect()
    }

    async fn measure(&self, pod: &Pod, name: String, volume: Measured) -> Option<VolumeStats> {
        let path = volume.path.lock_owned().await;
        let what = format!("volume {name:?} is not measured");
        let warning = SlowWarning::new(&self.client, pod, "VolumeConditionAbnormal", &what);
        // The task outlives the request, for the warning's sake.
        let task = tokio::spawn(warning.during(pod_dir::blocking(move || file_system(&path))));
        let [bytes, inodes] = task.await.ok()?.ok()?.map(Some);
        let Measured { claim, is_local_path, .. } = volume;
        Some(VolumeStats { name, claim: Some(claim), is_local_path, bytes, inodes, abnormal: None })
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

    /// Measures the single files that are mounted into the pod's containers: those in `/etc`, and the termination logs.
    pub(crate) async fn mounted_files_usage(&self) -> litek8s_runtime::DiskUsage {
        let (layout, mut sum) = (self.dir.layout(), litek8s_runtime::DiskUsage::default());
        for path in [layout.etc(), layout.termination_messages()] {
            // A directory is missing until the first container needs it.
            if let Ok(usage) = pod_dir::blocking(move || litek8s_volume::usage::measure(&path)).await {
                sum.bytes += usage.bytes;
                sum.inodes += usage.inodes;
            }
        }
        sum
    }

    /// Measures the pod's volumes on a tmpfs.
    pub(crate) async fn in_memory(&self, pod: &Pod) -> Vec<VolumeStats> {
        let (mut mounted, mut all) = (self.mounted(), Vec::new());
        for volume in used_volumes(pod) {
            let Some((name, MountedVolume { path, projected, .. })) = mounted.remove_entry(&volume.name)
            else {
                continue;
            };
            let measure = if projected {
                share_of_file_system
            } else if matches!(VolumeSource::of(volume), Ok(VolumeSource::EmptyDir { memory: true, .. })) {
                file_system
            } else {
                continue;
            };
            if let Ok([bytes, inodes]) = pod_dir::blocking(move || measure(&path)).await {
                all.push(VolumeStats {
                    name,
                    bytes: Some(bytes),
                    inodes: Some(inodes),
                    ..VolumeStats::default()
                });
            }
        }
        all
    }
}

/// Like [`file_system`], but only what is below `path` counts as used.
fn share_of_file_system(path: &Path) -> io::Result<[Amounts; 2]> {
    let [bytes, inodes] = file_system(path)?;
    let usage = litek8s_volume::usage::measure(path).map_err(io::Error::other)?;
    Ok([Amounts { used: usage.bytes, ..bytes }, Amounts { used: usage.inodes, ..inodes }])
}

/// Bytes and inodes. Blocks.
fn file_system(path: &Path) -> io::Result<[Amounts; 2]> {
    let stats = rustix::fs::statvfs(path)?;
    let amounts = |counts: [u64; 3], unit: u64| {
        let [total, free, available] = counts.map(|count| count.saturating_mul(unit));
        Amounts { total, used: total.saturating_sub(free), available }
    };
    Ok([
        amounts([stats.f_blocks, stats.f_bfree, stats.f_bavail], stats.f_frsize),
        amounts([stats.f_files, stats.f_ffree, stats.f_favail], 1),
    ])
}
