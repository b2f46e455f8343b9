//! What `litek8s volume move` writes on a volume, and asks of the two nodes.
//!
//! | step | one write of the PersistentVolume | then |
//! | --- | --- | --- |
//! | begin | sets [`TARGET`] and [`STARTED`] | no new pod gets the volume; the command copies it |
//! | commit | changes node, path and generation, removes both, and sets [`OBSOLETE`] to the source | pods run on the target |
//! | cancel | removes both, and sets [`OBSOLETE`] to the target | pods run on the source |
//!
//! The server has an obsolete copy deleted like any directory, so no request to a node removes a volume.

use std::fmt;

use serde::{Deserialize, Serialize};

/// On a PersistentVolume: the [`Location`] to which it is being moved.
pub const TARGET: &str = "litek8s.dev/local-path-move";
/// Beside it: since when. It tells a move from an earlier one to the same place.
pub const STARTED: &str = "litek8s.dev/local-path-move-started";
/// On a PersistentVolume: the [`Location`] of a copy to delete. The server removes it when that is done.
pub const OBSOLETE: &str = "litek8s.dev/local-path-obsolete";

/// `POST` below `nodes/NAME/proxy/`, with the parameters `volume`, `path` and `directory` (`spec.local.path`): whether
/// the node can take the volume there, with room for `bytes` and `inodes` if they are given.
pub const CHECK_PATH: &str = "volumes/check";
/// Likewise, with `volume`, `path` and `claim`: the answer is an archive. 409 while a pod has the claim.
pub const SEND_PATH: &str = "volumes/send";
/// Likewise, with `volume` and `path`, and an archive as the body: the answer is lines of [`Progress`].
pub const RECEIVE_PATH: &str = "volumes/receive";
/// Likewise, with `path`: the answer is a [`Stat`], which is measured with `measure=true`. Since 0.3.0.
pub const STAT_PATH: &str = "volumes/stat";

/// What a node has at a path.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Stat {
    /// Whether it is a directory, or a link to one.
    pub is_directory: bool,
    /// What its tree takes; 0 unless it was measured in time.
    pub bytes: u64,
    /// Likewise.
    pub inodes: u64,
}

/// A directory of a node, written as `NODE:PATH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Location<'a> {
    /// The node's name.
    pub node: &'a str,
    /// The volume's [entry](super::entry) in its folder.
    pub path: &'a str,
}

impl<'a> Location<'a> {
    /// From its parts.
    pub fn new(node: &'a str, path: &'a str) -> Self {
        Self { node, path }
    }

    /// From an annotation's value.
    pub fn parse(text: &'a str) -> Option<Self> {
        text.split_once(':').map(|(node, path)| Self { node, path })
    }
}

impl fmt::Display for Location<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.node, self.path)
    }
}

/// How far a receiving node is. The last line has a result.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Progress {
    /// An estimate; 0 while the source is measured.
    pub total_bytes: u64,
    /// Content that is written.
    pub copied_bytes: u64,
    /// Content that is read back.
    pub verified_bytes: u64,
    /// `Ok` if the copy is in its place, synced and equal to the source.
    pub result: Option<Result<(), String>>,
}

/// Why a pod does not get a volume with these annotations now.
pub fn refusal(volume: &str, annotations: &crate::Labels) -> Option<String> {
    let node = Location::parse(annotations.get(TARGET)?)?.node;
    Some(format!(
        "persistentvolume {volume:?} is being moved to {node}; if `litek8s volume move` has ended, run it again or with --cancel"
    ))
}
