//! The result of a controller's decision: an ordered list of writes, and the time at which to decide again. Nothing
//! here writes.

use std::sync::Arc;

use jiff::Timestamp;
use litek8s_store::Object;
use serde_json::Value;

use crate::kind::Kind;

/// One write.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Creates an object.
    Create {
        /// The kind of the object.
        kind: Kind,
        /// The object, with `name` or `generateName`.
        object: Value,
        /// The Event to record after the write.
        event: Option<Event>,
    },
    /// Replaces an object, unless it has changed since it was read.
    Update {
        /// The kind of the object.
        kind: Kind,
        /// `status`, or empty for the object itself.
        subresource: &'static str,
        /// The new object, with the resourceVersion that it was derived from.
        object: Value,
        /// The Event to record after the write.
        event: Option<Event>,
    },
    /// Deletes the object with this UID.
    Delete {
        /// The kind of the object.
        kind: Kind,
        /// The object as it was read.
        object: Arc<Object>,
        /// `Foreground`, `Background`, or empty for the kind's default.
        propagation: &'static str,
        /// Whether to delete it without its grace period.
        immediately: bool,
        /// The Event to record after the write.
        event: Option<Event>,
    },
}

impl Action {
    /// Replaces an object's status.
    pub(crate) fn status(kind: Kind, object: Value) -> Self {
        Self::Update { kind, subresource: "status", object, event: None }
    }

    /// Replaces an object.
    pub(crate) fn update(kind: Kind, object: Value) -> Self {
        Self::Update { kind, subresource: "", object, event: None }
    }

    /// Creates an object.
    pub(crate) fn create(kind: Kind, object: Value) -> Self {
        Self::Create { kind, object, event: None }
    }

    /// Deletes an object.
    pub(crate) fn delete(kind: Kind, object: &Arc<Object>) -> Self {
        Self::Delete { kind, object: object.clone(), propagation: "", immediately: false, event: None }
    }

    /// Deletes an object without its grace period, because no kubelet will complete the deletion.
    pub(crate) fn end(kind: Kind, object: &Arc<Object>) -> Self {
        Self::Delete { kind, object: object.clone(), propagation: "", immediately: true, event: None }
    }

    /// Adds an Event, which appears in `kubectl describe` of the controller's object.
    #[must_use]
    pub(crate) fn with_event(mut self, recorded: Event) -> Self {
        match &mut self {
            Self::Create { event, .. } | Self::Update { event, .. } | Self::Delete { event, .. } => {
                *event = Some(recorded);
            }
        }
        self
    }

    /// Whether it writes a status.
    pub fn is_status(&self) -> bool {
        matches!(self, Self::Update { subresource: "status", .. })
    }
}

/// An Event to record after a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// `Normal` or `Warning`.
    pub ty: &'static str,
    /// The reason, in CamelCase.
    pub reason: String,
    /// The message; `{}` is replaced by the name of the written object.
    pub message: String,
}

impl Event {
    /// A normal Event.
    pub(crate) fn new(reason: impl Into<String>, message: impl Into<String>) -> Self {
        Self { ty: "Normal", reason: reason.into(), message: message.into() }
    }

    /// An Event of type `Warning`.
    pub(crate) fn warning(reason: impl Into<String>, message: impl Into<String>) -> Self {
        Self { ty: "Warning", ..Self::new(reason, message) }
    }
}

/// The reason why a write of a sync was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// `FailedCreate`, `FailedUpdate` or `FailedDelete`.
    pub reason: &'static str,
    /// The API's error message.
    pub message: String,
}

/// What a key needs now.
#[derive(Debug, Default, PartialEq)]
pub struct Decision {
    /// The writes, in order. Neighbouring ones of the same sort are executed concurrently; the first failure ends the
    /// sync.
    pub actions: Vec<Action>,
    /// When to decide again, even if nothing changes.
    pub requeue_at: Option<Timestamp>,
}

impl Decision {
    /// Nothing to do.
    pub(crate) fn nothing() -> Self {
        Self::default()
    }

    /// Asks for another decision at `at`, unless an earlier time is set.
    pub(crate) fn requeue(&mut self, at: Timestamp) {
        self.requeue_at = Some(self.requeue_at.map_or(at, |known| known.min(at)));
    }
}

impl From<Vec<Action>> for Decision {
    fn from(actions: Vec<Action>) -> Self {
        Self { actions, requeue_at: None }
    }
}
