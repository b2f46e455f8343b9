//! Why a task has failed or cannot start, from the node or from the leader.
//!
//! # Reasons: Why a backup failed
//!
//! - `NodeUnreachable`: The server cannot reach the node.
//! - `Interrupted`: The job was interrupted, and is retried.
//! - `CopyFailed`: Backups could not be copied to the second repository.

use std::fmt::Display;

use litek8s_crds::backup::Failure;

/// The longest message in the status, in bytes. With the limit on claims, it bounds the object.
const MAX_MESSAGE: usize = 600;

pub(crate) const COPY_FAILED: &str = "CopyFailed";
pub(crate) const INTERRUPTED: &str = "Interrupted";
pub(crate) const NODE_UNREACHABLE: &str = "NodeUnreachable";

/// The reason and the message of a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl Cause {
    /// A long message loses its middle: programs begin with what they did, and end with why it failed.
    pub fn new(reason: impl Display, message: impl Into<String>) -> Self {
        let mut message = message.into().replace(char::is_control, " ");
        if message.len() > MAX_MESSAGE {
            let half = (MAX_MESSAGE - " … ".len()) / 2;
            let middle = message.floor_char_boundary(half)..message.ceil_char_boundary(message.len() - half);
            message.replace_range(middle, " … ");
        }
        Self { reason: reason.to_string(), message }
    }

    /// The node does not know a job that was given to it.
    pub fn interrupted(node: &str) -> Self {
        Self::new(INTERRUPTED, format!("node {node} has lost the job, possibly because its agent restarted"))
    }

    /// The node has not answered for a long time.
    pub fn node_unreachable(node: &str, error: &str) -> Self {
        Self::new(NODE_UNREACHABLE, format!("failed to reach the agent of {node}: {error}"))
    }

    pub(crate) fn of(failure: &Failure) -> Self {
        Self { reason: failure.reason.clone(), message: failure.message.clone() }
    }

    pub(crate) fn is(&self, reason: impl Display) -> bool {
        self.reason == reason.to_string()
    }
}
