//! How much room a node has for local volumes, and how much of it each volume takes.
//!
//! The figures are approximate, because a node reports them again only after a large change. They serve preferences and
//! warnings, and never a refusal. Only whether a mounted volume exceeds its claim is reported as soon as it is measured.

use std::collections::BTreeMap;

use litek8s_podspec::Labels;
use serde::{Deserialize, Serialize};

/// On a Node, by the node: the room on its disks and the sizes of its volumes ([`Space`]), as JSON.
pub const SPACE: &str = "litek8s.dev/local-path-space";

/// The disks and volumes of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Space {
    /// The disks of the node's own folder, and of each other folder that holds a volume.
    pub disks: Vec<Disk>,
    /// The allocated bytes of each volume that has been measured, by the name of its PersistentVolume.
    pub used: BTreeMap<String, u64>,
}

/// A file system, or several that share their free space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    /// The folders of volumes on it.
    pub folders: Vec<String>,
    /// The bytes that can be written before the node begins to stop the writers.
    pub room: u64,
}

impl Space {
    /// From a Node's annotations. That of a node with a kubelet, or with the agent of 0.4.0, is empty.
    pub fn of(annotations: &Labels) -> Self {
        annotations.get(SPACE).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// The disk of a folder. `None` says nothing about its room: a node learns of a folder with its first volume.
    pub fn disk(&self, folder: &str) -> Option<&Disk> {
        let folder = folder.trim_end_matches('/');
        self.disks.iter().find(|disk| disk.folders.iter().any(|it| it.trim_end_matches('/') == folder))
    }

    /// What a volume uses, if that is more than the `capacity` in bytes that its claim has.
    pub fn outgrown(&self, volume: &str, capacity: u64) -> Option<u64> {
        self.used.get(volume).copied().filter(|used| *used > capacity)
    }
}
