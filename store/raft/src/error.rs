//! Errors of a replica, grouped by what the caller can do about them.

use crate::log::LogError;
use crate::snapshot::SnapshotError;

/// Why a server whose log waits for disk space takes no request.
pub(crate) const DISK_FULL: &str =
    "the disk is full: this server resumes when its data directory has free space";
/// How the reason of a write begins that was refused because disks are nearly full.
pub(crate) const NO_SPACE: &str = "too little disk space is left";

/// Why a replica cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has locked the directory.
    #[error("{directory} is in use by another process")]
    InUse {
        /// The directory.
        directory: String,
    },
    /// The directory cannot be created, read or locked.
    #[error("cannot use {directory}")]
    Directory {
        /// The directory.
        directory: String,
        /// The disk's error.
        #[source]
        source: std::io::Error,
    },
    /// The Raft log is damaged or cannot be read.
    #[error("the raft log")]
    Log(#[from] LogError),
    /// The snapshot is damaged or cannot be read.
    #[error("the snapshot")]
    Snapshot(#[from] SnapshotError),
    /// The cluster was recovered without this server, which has to join again as a new member.
    #[error(
        "the cluster in {directory} was recovered without this server, so this server has to join it again"
    )]
    Superseded {
        /// The directory.
        directory: String,
    },
    /// openraft did not start.
    #[error("raft did not start: {0}")]
    Raft(String),
}

impl OpenError {
    /// Whether this server can be restored by joining the cluster again as a new member: its durable data is damaged,
    /// or the cluster was recovered without it.
    pub fn wants_to_join_anew(&self) -> bool {
        let damaged = matches!(
            self,
            Self::Log(LogError::Corrupt { .. }) | Self::Snapshot(SnapshotError::Corrupt { .. })
        );
        damaged || matches!(self, Self::Superseded { .. })
    }
}

/// Why a proposal has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was not applied and never will be: it is safe to retry.
    #[error("not applied: {0}")]
    NotApplied(String),
    /// The command may have been applied or may still be: a retry could apply it twice.
    #[error("it is not known whether it was applied: {0}")]
    Unknown(String),
}

impl ProposeError {
    /// Whether the command was refused because it would make the state larger while disks are nearly full. A retry fails
    /// too, at any server, until objects are deleted or space is freed.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, Self::NotApplied(why) if why.starts_with(NO_SPACE))
    }
}

/// Why a linearizable read is not possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader could confirm its leadership with a quorum.
    #[error("no leader: {0}")]
    NoLeader(String),
}

/// Why no snapshot was exported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// This server could not confirm that it has all acknowledged writes.
    #[error("{0}")]
    Read(ReadError),
    /// The snapshot could not be requested.
    #[error("{0}")]
    Write(ProposeError),
    /// Writing the snapshot took too long.
    #[error("no snapshot in time")]
    Timeout,
    /// The written snapshot could not be opened.
    #[error("the snapshot cannot be read: {0}")]
    Open(std::io::Error),
}
