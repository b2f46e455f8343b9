//! Why a job has failed. No message holds a credential.

use serde::{Deserialize, Serialize};

/// The class of a failure. Its name, by `Display`, is the reason of a condition. Reference: Why a backup failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The location or the Secret cannot be used.
    InvalidConfig,
    /// The node lacks restic, or ssh.
    ResticMissing,
    /// The location answers, and has no repository.
    NotFound,
    /// The location does not answer.
    Unreachable,
    /// The storage refuses the credentials, or its own identity is not trusted.
    AccessDenied,
    /// No key of the repository opens with the password.
    WrongPassword,
    /// The repository's storage has no space.
    Full,
    /// Another restic holds a conflicting lock.
    Locked,
    /// Files of the repository are missing or corrupt.
    Damaged,
    /// The volume's directory is missing, superseded or unreadable.
    VolumeUnavailable,
    /// The node's own disk has no space.
    NodeDiskFull,
    /// The pods could not be frozen, or not for long enough.
    FreezeFailed,
    /// The caller has cancelled the job.
    Cancelled,
    /// Anything else.
    #[serde(other)]
    Failed,
}

impl std::fmt::Display for Reason {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, formatter)
    }
}

/// A failure with its cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// For programs.
    pub reason: Reason,
    /// For people.
    pub message: String,
}

impl Failure {
    /// A failure of that class.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}
