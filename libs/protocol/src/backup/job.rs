//! What a node is asked to do.

use std::path::PathBuf;

use crate::peer::Ticket;
use serde::{Deserialize, Serialize};

use crate::backup::damage::Repair;
use crate::backup::repository::Repository;
use crate::backup::snapshot::Tags;

/// A task on a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The node keeps it only in memory, and only while the job runs.
    pub repository: Repository,
    /// What to do.
    pub task: Task,
    /// The way to a folder on another node.
    pub ticket: Option<Ticket>,
    /// The most bytes a second that restic sends to the repository.
    #[serde(default, rename = "uploadLimit", skip_serializing_if = "Option::is_none")]
    pub upload_limit: Option<u64>,
    /// The ID that the repository is expected to have. If it has, [`Task::Open`] does not list its snapshots, which saves a
    /// run of restic.
    #[serde(default, rename = "knownId", skip_serializing_if = "Option::is_none")]
    pub known_id: Option<String>,
    /// The repository that [`Task::Copy`] reads. A job that creates a repository takes the chunker parameters from it, so
    /// that both split files alike, and a copy sends only new data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Box<Source>>,
}

/// A repository that a job only reads, without a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The node keeps it only in memory.
    pub repository: Repository,
    /// The way to it through another node.
    pub ticket: Option<Ticket>,
}

impl Job {
    /// `task` on `repository`.
    #[must_use]
    pub fn new(repository: Repository, task: Task) -> Self {
        Self { repository, task, ticket: None, upload_limit: None, known_id: None, source: None }
    }
}

/// The kinds of jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Task {
    /// Reads the repository's ID and lists its snapshots, without a lock.
    Open {
        /// Creates the repository if the location has none.
        init: bool,
    },
    /// Does what [`Self::Open`] does with `init`, and also writes and removes a shared lock, which shows that backups can be
    /// stored.
    Try,
    /// `restic copy` from the job's [source](Job::source). It takes a shared lock, and lists both repositories afterwards.
    Copy {
        /// Snapshots of the source, by the beginnings of their IDs. Without any, the job only lists.
        ids: Vec<String>,
    },
    /// Backs up claims as of one moment.
    Backup(Backup),
    /// Stores the server's snapshot, which follows the job's line in the request's body.
    StoreServer {
        /// `cluster` and `run`. The node sets the others.
        tags: Tags,
        /// The file's length. A body of another length starts no job.
        bytes: u64,
        /// The server's data directory, if the cluster's only server is this node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        data_dir: Option<PathBuf>,
    },
    /// `restic check`. It takes the exclusive lock.
    Check {
        /// The value of `--read-data-subset`: `100%`, `3/30`.
        read_data: Option<String>,
    },
    /// Finds the size of the repository's data. It takes the exclusive lock.
    Measure,
    /// `restic forget`. It takes the exclusive lock.
    Forget {
        /// Snapshots; there may be none.
        ids: Vec<String>,
        /// Frees the data that no snapshot uses afterwards.
        prune: bool,
    },
    /// Unpacks a claim's snapshot into a new directory.
    Restore(Restore),
    /// Checks the repository, and removes damaged data from its index, so that the next backup stores it again. It takes
    /// the exclusive lock.
    Repair(Repair),
}

/// Claims whose pods are frozen together. They succeed or fail together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Backup {
    /// `cluster` and `run`. The node sets the others.
    pub tags: Tags,
    /// All on this node.
    pub claims: Vec<Claim>,
    /// The longest freeze. A backup that needs more fails.
    pub freeze_timeout_seconds: u32,
}

/// A claim and its directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claim {
    /// `NAMESPACE/NAME`.
    pub claim: String,
    /// The name of its PersistentVolume.
    pub volume: String,
    /// The volume's entry in its folder, or its directory.
    pub path: String,
    /// The generation in the PersistentVolume.
    pub generation: u64,
    /// The [patterns](crate::backup::Exclusions) of the paths to leave out.
    pub excluded: Vec<String>,
}

/// Which snapshot to unpack, and where.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restore {
    /// The snapshot's ID.
    pub snapshot: String,
    /// The directory's path in the snapshot.
    pub source: String,
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The directory to create.
    pub entry: String,
    /// The generation of the new copy.
    pub generation: u64,
    /// The space that it needs.
    pub bytes: u64,
    /// The inodes that it needs.
    pub inodes: u64,
    /// The directory to create instead of `entry` if the snapshot is damaged. It gets the intact files.
    pub partial_entry: String,
    /// Takes the `partial_entry` of an earlier attempt instead of reading the snapshot again.
    pub reuse_partial: bool,
}
