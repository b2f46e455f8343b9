//! A pod's checkpoint: what a restarted agent needs to go on with it, also while the API is away.
//!
//! If a power cut has left no whole version, the pod's status in the API takes its place.

use std::io;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use litek8s_client::diagnostics::{Entry, Kind};
use litek8s_daemon::checkpoint::Checkpoint as File;
use litek8s_daemon::files;
use litek8s_pod_worker::PodState;
use litek8s_volume::remove::{self, Mounts};
use serde::{Deserialize, Serialize};

use crate::volumes::Layout;
use crate::{disk, log_files};

const FILE: &str = "checkpoint.json";
/// A file of version 1 has a single line.
const VERSION: u32 = 2;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    version: u32,
    /// With the resources that the node has allocated, and the status that it has computed.
    pub(crate) pod: Pod,
    pub(crate) state: PodState,
    /// Whether the pod is known to have been created with its `nodeName`.
    #[serde(default)]
    pub(crate) preassigned: bool,
}

impl Checkpoint {
    /// Leaves out what changes with every write to the API, so that an equal checkpoint is not written again.
    pub(crate) fn new(mut pod: Pod, state: PodState, preassigned: bool) -> Self {
        pod.metadata.resource_version = None;
        pod.metadata.managed_fields = None;
        Self { version: VERSION, pod, state, preassigned }
    }

    /// Blocks, but does not wait for the disk.
    pub(crate) fn append(&self, pod_dir: &Path) -> io::Result<()> {
        files::private_directory(pod_dir)?;
        File::new(pod_dir, FILE).append(self)
    }

    fn load(file: &File) -> Result<Option<Self>, String> {
        match file.load::<Self>().map_err(|error| error.to_string())? {
            Some(Self { version, .. }) if !(1..=VERSION).contains(&version) => {
                Err(format!("it has format version {version}, and this release reads up to {VERSION}"))
            }
            loaded => Ok(loaded),
        }
    }
}

/// Blocks until the checkpoint and the pod's directory would survive a power cut.
pub(crate) fn sync(pod_dir: &Path) -> io::Result<()> {
    File::new(pod_dir, FILE).sync()?;
    pod_dir.parent().map_or(Ok(()), |pods_dir| std::fs::File::open(pods_dir)?.sync_all())
}

/// The checkpoints in the directory of all pods, and those that cannot be used. Blocks.
pub(crate) fn read_all(pods_dir: &Path) -> io::Result<(Vec<Checkpoint>, Vec<Entry>)> {
    let (mut checkpoints, mut failures) = (Vec::new(), Vec::new());
    for pod_dir in disk::entries(pods_dir)? {
        let file = File::new(&pod_dir, FILE);
        match Checkpoint::load(&file) {
            Ok(loaded) => checkpoints.extend(loaded),
            Err(error) => {
                let file = file.path().display();
                tracing::warn!(%file, error, "failed to read pod checkpoint, waiting for the API");
                failures.push(Entry::failed(Kind::Checkpoint, file, error));
            }
        }
    }
    Ok((checkpoints, failures))
}

/// The entries of the directory of all pods that are ours to remove. A user may have chosen a state directory that had a
/// folder of this name. Blocks.
pub(crate) fn pod_dirs(pods_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let is_uuid = |name: &str| name.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    let mut entries = disk::entries(pods_dir)?;
    entries.retain(|path| {
        let is_ours =
            is_uuid(&path.file_name().unwrap_or_default().to_string_lossy()) || path.join(FILE).exists();
        is_ours && path.symlink_metadata().is_ok_and(|found| found.is_dir())
    });
    Ok(entries)
}

/// Removes all files of a pod. Its directory goes last: while that exists, a restarted agent finishes the job. Blocks.
pub(crate) fn remove_pod_files(pod_dir: &Path) -> io::Result<()> {
    log_files::remove(&pod_dir.file_name().unwrap_or_default().to_string_lossy())?;
    remove::tree(&Layout(pod_dir.to_owned()).on_node_tmpfs(), Mounts::Unmount)
        .and_then(|()| remove::tree(pod_dir, Mounts::Unmount))
        .map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checkpoints_of_releases_are_read() {
        let releases =
            std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/releases")).unwrap();
        let all = releases.map(|release| release.unwrap().path().join("pod"));
        let directories: Vec<_> = all.filter(|directory| directory.is_dir()).collect();
        assert!(!directories.is_empty());
        for directory in directories {
            let file = File::new(&directory, FILE);
            let Checkpoint { pod, state, .. } = Checkpoint::load(&file).unwrap().unwrap();
            assert_eq!(pod.metadata.name.as_deref(), Some("running"));
            let stored: serde_json::Value = file.load().unwrap().unwrap();
            assert_kept(&stored["state"], &serde_json::to_value(state).unwrap());
        }
    }

    /// A later release may add fields.
    fn assert_kept(old: &serde_json::Value, new: &serde_json::Value) {
        match old.as_object() {
            Some(fields) => fields.iter().for_each(|(name, old)| assert_kept(old, &new[name])),
            None => assert_eq!(old, new),
        }
    }
}
