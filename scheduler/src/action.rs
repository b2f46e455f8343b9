//! The writes that the scheduler and the binder ask for. Nothing here writes.

use std::time::Duration;

use litek8s_reconcile::backoff::Exponential;
use serde_json::{Value, json};

use crate::{Kind, Reference};

/// The longest delay between two attempts, as in kube-scheduler.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// The delays of a task that keeps failing.
const BACKOFF: Exponential = Exponential::new(Duration::from_millis(100), MAX_BACKOFF);

/// Actions to execute in order, up to the first that fails.
#[derive(Debug, Clone, PartialEq)]
pub struct Task<Id> {
    /// What to pass to `finish`.
    pub id: Id,
    /// The actions; never empty.
    pub actions: Vec<Action>,
    /// The Event to record if the API refuses an action, with the API's message appended.
    pub on_failure: Option<Event>,
}

/// How a task ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// All actions succeeded.
    Done,
    /// An object had changed or was gone.
    Conflict,
    /// The API refused an action, or did not answer.
    Failed,
}

/// One write. The UID of a [`Reference`] is a precondition.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Assigns a pod to a node.
    Bind {
        /// The pod.
        pod: Reference,
        /// The node's name.
        node: String,
    },
    /// Sets `PodScheduled=False` with the reason `Unschedulable`, unless the pod has a node by now.
    MarkUnschedulable {
        /// The pod.
        pod: Reference,
        /// The condition's message.
        message: String,
        /// The new `status.nominatedNodeName`.
        nominated_node: Option<String>,
    },
    /// Sets `DisruptionTarget=True` with the reason `PreemptionByScheduler`. It is no failure if the pod is gone.
    MarkPreempted(Reference),
    /// Creates an object.
    Create(Kind, Value),
    /// Applies a JSON merge patch.
    Patch {
        /// The object.
        target: Reference,
        /// `status`, or empty for the object itself.
        subresource: &'static str,
        /// The patch, with the `resourceVersion` that it was derived from.
        patch: Value,
    },
    /// Deletes an object with its default grace period. It is no failure if the object is gone.
    Delete(Reference),
    /// The same without a grace period, so that it does not wait for its node.
    DeleteAtOnce(Reference),
    /// Activates the feature gate of standby copies. This fails until all servers know them.
    EnableStandbys,
    /// Records an Event. This never fails.
    Record(Event),
}

impl Action {
    /// A patch that holds only while the object is as it was seen.
    pub(crate) fn patch(target: &Reference, mut patch: Value) -> Self {
        patch["metadata"]["resourceVersion"] = json!(target.resource_version);
        Self::Patch { target: target.clone(), subresource: "", patch }
    }

    /// The same for its status.
    pub(crate) fn patch_status(target: &Reference, status: Value) -> Self {
        let patch = json!({"metadata": {"resourceVersion": target.resource_version}, "status": status});
        Self::Patch { target: target.clone(), subresource: "status", patch }
    }
}

/// The `type` of an Event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventType {
    /// Progress.
    Normal,
    /// Something that may need a person.
    Warning,
}

/// An Event, as `kubectl describe` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The object that it is about.
    pub regarding: Reference,
    /// Its type.
    pub type_: EventType,
    /// The reason, in CamelCase.
    pub reason: &'static str,
    /// The message.
    pub message: String,
}

impl Event {
    pub(crate) fn normal(regarding: &Reference, reason: &'static str, message: impl Into<String>) -> Self {
        Self { regarding: regarding.clone(), type_: EventType::Normal, reason, message: message.into() }
    }

    pub(crate) fn warning(regarding: &Reference, reason: &'static str, message: impl Into<String>) -> Self {
        Self { type_: EventType::Warning, ..Self::normal(regarding, reason, message) }
    }
}

/// The delay after a task that did not succeed, given the number of those directly before it. The first conflict is
/// retried at once: the change that caused it is known by then.
pub(crate) fn backoff(outcome: Outcome, earlier_failures: u32) -> Duration {
    if outcome == Outcome::Conflict && earlier_failures == 0 {
        return Duration::ZERO;
    }
    BACKOFF.delay(earlier_failures)
}
