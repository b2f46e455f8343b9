//! What the server asks of the two nodes of a standby, and what they answer.
//!
//! | [`Step`] | the source | the target |
//! | --- | --- | --- |
//! | `Follow` | sends a round whenever something has changed | applies each round as a whole, or not at all |
//! | `HandOver` | mounts the volumes for no new pod, waits until none has them, and sends a last round | then gives the copies their names |
//! | `FailOver` | stops the pods, if it hears of it | takes no more rounds, and gives the copies their names |
//! | `Discard` | is not told | deletes the hidden copies, and never one that has its name |
//!
//! The server can take a `HandOver` or `FailOver` back by returning to `Follow`. Only a volume's next generation makes it
//! final. The group keeps its name then, and the former target forgets its report.
//!
//! A node that has no assignment for a standby on its disk keeps it, because the server may have been restored.

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use litek8s_podspec::Labels;
use serde::{Deserialize, Serialize};

/// On a Node, by the server, followed by a group's name: an [`Assignment`], as JSON. Both nodes get the same one, so
/// neither can ask for a volume by writing its own Node.
pub const ASSIGNMENT_PREFIX: &str = "standby.local-path.litek8s.dev/";
/// Annotation of a node's Lease, by the node: a [`Report`] for each group of standbys on its disks, as JSON.
pub const REPORTS: &str = "litek8s.dev/standbys";
/// On a Node, by the node: `true` if its agent can send and keep standby copies, which that of 0.4.0 cannot.
pub const SUPPORTED: &str = "litek8s.dev/local-path-standbys";

/// The volumes that share pods, and so a standby node and a moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Assignment {
    /// The node that has the volumes.
    pub source: String,
    /// The node that keeps the standbys.
    pub target: String,
    /// Sorted by name. The target deletes its hidden copy of a volume that has left the group.
    pub volumes: Vec<Member>,
    /// What to do.
    pub step: Step,
}

/// One volume of an [`Assignment`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Member {
    /// The PersistentVolume's name.
    pub name: String,
    /// `NAMESPACE/NAME`.
    pub claim: String,
    /// The number of its [generation](crate::local_path::inventory::Generation). A standby never goes back to a lower one.
    pub generation: u64,
    /// Its [entry](crate::local_path::entry) on the source, or its imported directory.
    pub source_path: String,
    /// The entry that the standby gets when it becomes the volume. Until then it is hidden in the same folder.
    pub target_path: String,
    /// Whether the target has the volume's previous directory at `target_path`, which a handover has just left. The target
    /// then turns that into the standby, instead of copying everything, unless it knows a higher generation. This stays set
    /// for the whole generation.
    pub is_returned: bool,
    /// As in [`Status`](super::Status). With it, the source may fence the volume's pods.
    pub max_loss_seconds: Option<u64>,
}

/// What the nodes are to do. The text of a step tells it from an earlier one of the same kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Step {
    /// Keeps the standbys up to date. Copies that a step has named, and that have not become the volumes, are hidden again.
    #[default]
    Follow,
    /// Makes them equal to the volumes, and names them.
    HandOver(String),
    /// Names them as they are.
    FailOver(String),
    /// Deletes them. The report says so, and ends with the assignment.
    Discard,
}

/// What a target has of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The node that sent the last round.
    pub source: String,
    /// The volumes of that round, each with its generation.
    pub volumes: BTreeMap<String, u64>,
    /// The disk has, durably, everything that was written before this time by the source's clock.
    pub moment: Option<Timestamp>,
    /// Whether the source is connected, and keeps saying that nothing has changed. The moment is then not reported again.
    pub is_idle: bool,
    /// Whether rounds are failing, or take so long that the standby falls further behind. `message` has the cause.
    pub is_behind: bool,
    /// That cause, or how far the first copy or a long last round is. A switch whose report stands still is taken back.
    pub message: String,
    /// The handover or failover for which the copies have got their names, or `Discard` once they are deleted.
    pub done: Option<Step>,
}

/// By group, from a Node's annotations.
pub fn assignments(annotations: &Labels) -> BTreeMap<String, Assignment> {
    let parse = |(key, value): (&String, &String)| {
        Some((key.strip_prefix(ASSIGNMENT_PREFIX)?.to_owned(), serde_json::from_str(value).ok()?))
    };
    annotations.iter().filter_map(parse).collect()
}

/// By group, from the annotations of a node's Lease.
pub fn reports(annotations: &Labels) -> BTreeMap<String, Report> {
    annotations.get(REPORTS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}
