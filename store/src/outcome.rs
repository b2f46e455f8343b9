//! The outcomes of commands.

use std::sync::Arc;

use crate::command::Claim;
use crate::key::{ObjectKey, Revision};
use crate::object::Object;

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The object now exists.
    Created(Arc<Object>),
    /// The object was replaced by this one.
    Updated(Arc<Object>),
    /// The object was removed. This is its last state, at the revision of the deletion.
    Deleted(Arc<Object>),
    /// The outcomes of the commands in a batch, in order.
    Batch(Vec<Outcome>),
    /// Nothing was changed.
    Rejected(Rejection),
}

impl Outcome {
    /// The object of a single change, `None` for a batch, or why the command was rejected.
    pub fn into_object(self) -> Result<Option<Arc<Object>>, Rejection> {
        match self {
            Self::Created(object) | Self::Updated(object) | Self::Deleted(object) => Ok(Some(object)),
            Self::Batch(_) => Ok(None),
            Self::Rejected(rejection) => Err(rejection),
        }
    }
}

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// An object with this key exists already.
    #[error("the object already exists")]
    AlreadyExists,
    /// No object with this key exists.
    #[error("the object does not exist")]
    NotFound,
    /// The object is at another revision than the command expects.
    #[error("the object is at revision {current}")]
    RevisionMismatch {
        /// The current revision of the object.
        current: Revision,
    },
    /// The object has another uid than the command expects.
    #[error("the object has the uid {current}")]
    UidMismatch {
        /// The current uid of the object.
        current: Arc<str>,
    },
    /// Another object holds a value that the command claims.
    #[error("{claim} is held by {by}")]
    Claimed {
        /// The claimed value.
        claim: Claim,
        /// The object that holds it.
        by: ObjectKey,
    },
    /// The Raft term that the command is bound to is over, or its session has moved past the command.
    #[error("the proposer's term is over")]
    Fenced,
    /// The command is invalid for every server.
    #[error("malformed command: {0}")]
    Malformed(String),
}
