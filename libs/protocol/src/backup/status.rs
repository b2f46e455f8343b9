//! What a node says about a job.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

use crate::backup::damage::Damage;
use crate::backup::failure::Failure;
use crate::backup::paths::Paths;
use crate::backup::snapshot::Snapshot;

/// The state of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Status {
    /// It was never started, has ended over an hour ago, or the agent has restarted.
    Unknown,
    /// It has not ended.
    Running(Progress),
    /// It has done all of its task.
    Succeeded(Outcome),
    /// It has given up.
    Failed(Failure),
}

/// A step of a job. `Display` gives its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// For another job of the node.
    Waiting,
    /// restic reads the directory while it is in use.
    Uploading,
    /// The files that have changed are copied on the node.
    Staging,
    /// restic writes the complete snapshot.
    Finishing,
    /// restic unpacks a snapshot.
    Restoring,
    /// The unpacked files are read again.
    Verifying,
    /// Any other step.
    #[default]
    #[serde(other)]
    Running,
}

impl std::fmt::Display for Phase {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, formatter)
    }
}

/// How far a job is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    /// The current step.
    pub phase: Phase,
    /// Of that step.
    pub done_bytes: u64,
    /// 0 if it is not known.
    pub total_bytes: u64,
}

impl Progress {
    /// The progress of `phase`.
    #[must_use]
    pub fn new(phase: Phase, done_bytes: u64, total_bytes: u64) -> Self {
        Self { phase, done_bytes, total_bytes }
    }
}

/// The result of a job. Fields of other tasks are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Outcome {
    /// Of `Open`, `Try`, `Copy` and `Repair`.
    pub repository_id: String,
    /// Of the same tasks: the snapshots of litek8s, partial ones too, the oldest first.
    pub snapshots: Vec<Snapshot>,
    /// Of `Copy`: the snapshots of its source, in the same form.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_snapshots: Vec<Snapshot>,
    /// Of `Backup`, one for each claim, and of `StoreServer`.
    pub saved: Vec<Saved>,
    /// Of `Measure`: the bytes that reading all data would transfer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository_bytes: Option<u64>,
    /// Of `Repair`, unless the repository is intact afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<Damage>,
    /// Of `Restore`: the files that are damaged. If there are any, the directory is the request's `partial_entry`.
    #[serde(skip_serializing_if = "Paths::is_empty")]
    pub missing: Paths,
}

/// A complete snapshot that a job has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Saved {
    /// `NAMESPACE/NAME`; empty for the server's snapshot.
    pub claim: String,
    /// The first eight digits of its ID, as restic shows it.
    pub snapshot: String,
    /// The moment that it holds.
    pub time: Time,
    /// The size of its files.
    pub bytes: u64,
    /// How long the pods were frozen.
    pub freeze_milliseconds: u64,
    /// Whether paths were left out.
    #[serde(default)]
    pub has_exclusions: bool,
    /// Whether the repository is on the same disk as the volume.
    #[serde(default)]
    pub on_same_disk: bool,
}

impl Saved {
    /// A snapshot for which nothing was frozen.
    #[must_use]
    pub fn new(claim: String, snapshot: String, time: Time, bytes: u64) -> Self {
        Self {
            claim,
            snapshot,
            time,
            bytes,
            freeze_milliseconds: 0,
            has_exclusions: false,
            on_same_disk: false,
        }
    }
}
