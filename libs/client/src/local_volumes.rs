//! What a node reports about the directories of its `local-path` volumes.

use std::path::PathBuf;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

/// Below `nodes/NAME/proxy/`: a JSON array of [`Directory`].
pub const PATH: &str = "volumes";
/// The same without `used_bytes`, which takes a walk through all files.
pub const UNMEASURED_PATH: &str = "volumes/unmeasured";

/// The directory of one volume.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Directory {
    /// The name of its PersistentVolume, which may not exist.
    pub volume: String,
    /// Where pods find it.
    pub path: PathBuf,
    /// Where it is now, which may be in the trash; `None` if it is missing.
    pub location: Option<PathBuf>,
    /// If it is in the trash, when it is erased at the latest.
    pub expires: Option<Time>,
    /// `None` if it was not measured in time.
    pub used_bytes: Option<u64>,
    /// What is left on its file system.
    pub available_bytes: Option<u64>,
    /// The volume's highest generation that the node has recorded, as `NUMBER:NODE:PATH`.
    pub generation: Option<String>,
}
