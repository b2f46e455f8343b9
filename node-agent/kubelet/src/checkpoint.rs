//! A pod's checkpoint: what a restarted agent needs to go on with it, also while the API is away.
//!
//! It is a [`journal`] and not synced, since every step of a pod's start would wait for the disk. If a power cut has
//! left no whole version, the pod's status in the API takes its place.

use std::io;
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use litek8s_daemon::{files, journal};
use litek8s_pod_worker::PodState;
use litek8s_volume::remove::{self, Mounts};
use serde::{Deserialize, Serialize};

use crate::log_files;
use crate::volumes::Layout;

const FILE: &str = "checkpoint.json";
/// A file of version 1 has a single line.
const VERSION: u32 = 2;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    version: u32,
    /// With the resources that the node has allocated, and the status that it has computed.
    pub(crate) pod: Pod,
    pub(crate) state: PodState,
}

impl Checkpoint {
    /// Leaves out what changes with every write to the API, so that an equal checkpoint is not written again.
    pub(crate) fn new(mut pod: Pod, state: PodState) -> Self {
        pod.metadata.resource_version = None;
        pod.metadata.managed_fields = None;
        Self { version: VERSION, pod, state }
    }

    pub(crate) fn decode(encoded: &[u8]) -> Result<Self, String> {
        let checkpoint: Self = serde_json::from_slice(encoded).map_err(|error| error.to_string())?;
        match checkpoint.version {
            1..=VERSION => Ok(checkpoint),
            other => Err(format!("it has format version {other}, and this release reads up to {VERSION}")),
        }
    }
}

/// Blocks.
pub(crate) fn write(pod_dir: &Path, encoded: &[u8]) -> io::Result<()> {
    files::private_directory(pod_dir)?;
    journal::append(&pod_dir.join(FILE), encoded)
}

/// The checkpoints in the directory of all pods. Blocks.
pub(crate) fn read_all(pods_dir: &Path) -> io::Result<Vec<Checkpoint>> {
    let read = |pod_dir: &std::path::PathBuf| {
        let file = pod_dir.join(FILE);
        let last = journal::read_last(&file).map_err(|error| error.to_string()).transpose()?;
        let warn = |error: &String| {
            tracing::warn!(file = %file.display(), error, "failed to read pod checkpoint, waiting for the API");
        };
        last.and_then(|last| Checkpoint::decode(&last)).inspect_err(warn).ok()
    };
    Ok(log_files::entries(pods_dir)?.iter().filter_map(read).collect())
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
            let last = journal::read_last(&directory.join(FILE)).unwrap().unwrap();
            let Checkpoint { pod, state, .. } = Checkpoint::decode(&last).unwrap();
            assert_eq!(pod.metadata.name.as_deref(), Some("running"));
            let stored: serde_json::Value = serde_json::from_slice(&last).unwrap();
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
