//! Commands and log entries. Each entry of the Raft log is one self-contained change.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::key::{ObjectKey, Revision};

/// A value that only one object in the cluster may hold: an address, a port, a number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// What the values are allocated from, such as `service-ip`.
    pub space: Arc<str>,
    /// The value in its canonical form, such as `10.43.0.7`.
    pub value: Arc<str>,
}

impl Claim {
    /// A claim of `value` in `space`.
    pub fn new(space: &str, value: &str) -> Self {
        Self { space: space.into(), value: value.into() }
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.space, self.value)
    }
}

/// Conditions on the current object without which a change is rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Precondition {
    /// The uid that the object must have.
    pub uid: Option<Arc<str>>,
    /// The revision that the object must be at.
    pub revision: Option<Revision>,
}

impl Precondition {
    /// The object must still be at `revision`.
    pub fn at(revision: Revision) -> Self {
        Self { uid: None, revision: Some(revision) }
    }
}

/// A change with everything that was decided about it, including generated names, times and allocations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Adds an object that does not exist.
    Create {
        /// The key of the object.
        key: ObjectKey,
        /// The JSON of the object without resourceVersion.
        object: Bytes,
        /// What the object claims.
        claims: Vec<Claim>,
    },
    /// Replaces an object.
    Update {
        /// The key of the object.
        key: ObjectKey,
        /// The new JSON without resourceVersion.
        object: Bytes,
        /// Conditions on the current object.
        precondition: Precondition,
        /// All claims of the object from now on. Previous claims that are not listed are released.
        claims: Vec<Claim>,
    },
    /// Removes an object and releases its claims.
    Delete {
        /// The key of the object.
        key: ObjectKey,
        /// Conditions on the current object.
        precondition: Precondition,
    },
    /// Several changes in order, either all or none of them. A batch may not contain a batch.
    Batch(Vec<Command>),
}

/// One entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The session of the proposer. Zero if its outcomes need not be remembered.
    pub session: u128,
    /// The number of the proposal in its session, from 1.
    pub sequence: u64,
    /// The proposer has the outcome of every proposal up to this number, and will not repeat any of them.
    pub acknowledged: u64,
    /// The only Raft term in which the command may be applied, if it is bound to one.
    pub bound_term: Option<u64>,
    /// The change.
    pub command: Command,
}
