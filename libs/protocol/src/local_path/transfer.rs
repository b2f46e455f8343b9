//! What `litek8s volume move` writes on a volume, and asks of the two nodes.
//!
//! | step | one write of the PersistentVolume | then |
//! | --- | --- | --- |
//! | prepare | sets [`AHEAD`], and removes any [`TARGET`] | pods run on the source; the target copies the volume |
//! | begin | replaces that by [`TARGET`] and [`STARTED`] | no new pod gets the volume; the target copies what has changed |
//! | commit | changes node, path and generation, removes both, and sets [`OBSOLETE`] to the source | pods run on the target |
//! | cancel | removes both, and sets [`OBSOLETE`] to the target | pods run on the source |
//!
//! The server has an obsolete copy deleted like any directory, so no request to a node removes a volume.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::peer::Ticket;

/// On a PersistentVolume: the node and path ([`Location`]) to which it is being copied while its pods run.
pub const AHEAD: &str = "litek8s.dev/local-path-move-ahead";
/// On a PersistentVolume: the node and path ([`Location`]) to which it is being moved.
pub const TARGET: &str = "litek8s.dev/local-path-move";
/// On a PersistentVolume: when its move began, which tells the move from an earlier one to the same place.
pub const STARTED: &str = "litek8s.dev/local-path-move-started";
/// On a PersistentVolume: the start of its move, and a suffix that the running command keeps changing.
pub const RENEWED: &str = "litek8s.dev/local-path-move-renewed";
/// When [`RENEWED`] has not changed for this long, the server takes the move back to [`AHEAD`], so that pods start.
pub const RENEW_TIMEOUT: Duration = Duration::from_secs(60);
/// On a PersistentVolume: the node and path ([`Location`]) of a copy to delete. The server removes it when that is
/// done.
pub const OBSOLETE: &str = "litek8s.dev/local-path-obsolete";

/// `POST` below `nodes/NAME/proxy/`, with the parameters `volume`, `path` and `directory` (`spec.local.path`): whether
/// the node can take the volume there, with room for `bytes` and `inodes` if they are given.
pub const CHECK_PATH: &str = "volumes/check";
/// Likewise, with `volume`, `path` and `claim`: the answer is an archive. 409 while a pod has the claim.
pub const SEND_PATH: &str = "volumes/send";
/// Likewise, with `volume` and `path`, and an archive as the body: the answer is lines of [`Progress`].
pub const RECEIVE_PATH: &str = "volumes/receive";
/// Likewise, with `path`: the answer is a [`Stat`], which is measured with `measure=true`.
pub const STAT_PATH: &str = "volumes/stat";
/// Likewise, with a [`Pull`] as the body: starts or continues a copy from another node, which outlives the request. The
/// answer is a [`PullStatus`], within a second.
pub const PULL_PATH: &str = "volumes/pull";
/// Likewise, with `volume`: ends that copy, and keeps what has arrived.
pub const STOP_PATH: &str = "volumes/stop";

/// What a target is to copy.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Pull {
    /// The volume's name.
    pub volume: String,
    /// Its new [entry](super::entry).
    pub path: String,
    /// Its present [`Location`].
    pub source: String,
    /// From the source. A copy that has failed starts again only with a new one.
    pub ticket: Ticket,
    /// How far to go.
    pub step: Step,
}

/// A step of a copy. Its text tells it from an earlier step of the same kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Step {
    /// Reaches the source, and writes nothing.
    #[default]
    Connect,
    /// Copies while pods run, until another pass would gain little.
    Ahead(String),
    /// Waits until the pods have ended, and makes the copy equal. The text is [`STARTED`].
    Last(String),
    /// Gives the copy of that last pass its name.
    Publish(String),
}

/// How far a [`Pull`] is.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PullStatus {
    /// Of the current pass, counting what was found unchanged as copied. Its result is that of the step.
    pub progress: Progress,
    /// The number of that pass; 0 while the files of an earlier attempt are read.
    pub pass: u64,
    /// The content that has crossed the network since the nodes connected.
    pub received_bytes: u64,
    /// Why the last pass cannot begin yet.
    pub waiting: Option<String>,
    /// Whether the failure is that of the connection, so that another attempt may succeed.
    pub is_interrupted: bool,
}

/// What a node has at a path.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Stat {
    /// Whether it is a directory, or a link to one.
    pub is_directory: bool,
    /// What its tree takes; 0 unless it was measured in time.
    pub bytes: u64,
    /// Likewise.
    pub inodes: u64,
    /// The file system that has the path, or would have it. It is unknown while that disk is not mounted.
    pub device: Option<u64>,
}

/// A directory of a node, written as `NODE:PATH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
pub fn refusal(volume: &str, annotations: &litek8s_podspec::Labels) -> Option<String> {
    let node = Location::parse(annotations.get(TARGET)?)?.node;
    Some(format!(
        "persistentvolume {volume:?} is being moved to {node}; if `litek8s volume move` is no longer \
         running, run it again, or run it with --cancel"
    ))
}
