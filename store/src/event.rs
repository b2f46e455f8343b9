//! Events, from which watches are served.

use std::sync::Arc;

use crate::key::Revision;
use crate::object::Object;

/// What happened to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The object was created.
    Added,
    /// The object was replaced.
    Modified,
    /// The object was removed.
    Deleted,
}

/// One applied mutation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The revision of the mutation.
    pub revision: Revision,
    /// What happened.
    pub kind: EventKind,
    /// The object after the mutation. For [`EventKind::Deleted`] it is the last state, at the revision of the deletion.
    pub object: Arc<Object>,
    /// The object before the mutation, if it existed.
    pub previous: Option<Arc<Object>>,
}

/// The requested revision is older than the history, or newer than the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("revision {requested} is outside of the history from {oldest} to {current}")]
pub struct Expired {
    /// The requested revision.
    pub requested: Revision,
    /// The oldest revision that events can be resumed after.
    pub oldest: Revision,
    /// The newest revision.
    pub current: Revision,
}
