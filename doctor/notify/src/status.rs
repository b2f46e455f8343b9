//! The Notification's status. It is all that one leader leaves to the next, so later releases must be able to read it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde::{Deserialize, Serialize};

use crate::object::{Format, Notification};

/// No field is left out when it is empty, so that a merge patch replaces all of them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub(crate) observed_generation: Option<i64>,
    pub(crate) conditions: Vec<Condition>,
    /// How many problems have been reported and have not ended.
    pub(crate) open_problems: usize,
    pub(crate) problems: Vec<Tracked>,
    /// How many further problems there were at the last evaluation, for which `problems` had no room.
    pub(crate) untracked_problems: usize,
    /// The ID of the newest message.
    pub(crate) last_message: u64,
    /// The messages that some receiver has not accepted yet, the oldest first.
    pub(crate) queue: Vec<Message>,
    pub(crate) receivers: Vec<Delivery>,
    /// The last value of the test annotation that was acted on.
    pub(crate) test_request: Option<String>,
}

impl Status {
    /// A status that cannot be read counts as none, so that notifications go on.
    pub(crate) fn of(object: &Notification) -> Self {
        serde_json::to_value(&object.status).and_then(serde_json::from_value).unwrap_or_default()
    }

    /// Removes what containers have printed from the problems and from the messages that wait.
    pub(crate) fn forget_output(&mut self) {
        let tracked = self.problems.iter_mut().map(|tracked| &mut tracked.problem);
        let waiting = self.queue.iter_mut().flat_map(|it| &mut it.changes).map(|change| &mut change.problem);
        tracked.chain(waiting).for_each(|problem| problem.output.clear());
    }
}

/// A root cause, as `litek8s doctor` describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Problem {
    /// Stays the same for as long as the problem lasts.
    pub(crate) key: String,
    pub(crate) severity: Severity,
    pub(crate) object: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    pub(crate) reason: String,
    pub(crate) message: String,
    /// What a container has printed. Empty unless the spec has `includeLogs`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) output: String,
    pub(crate) fix: String,
    /// The first few of its consequences, one line each.
    pub(crate) effects: Vec<String>,
    pub(crate) omitted_effects: usize,
}

impl Problem {
    /// The message with the output.
    pub(crate) fn text(&self) -> String {
        let separator = if self.output.is_empty() { "" } else { "; " };
        [&self.message, separator, &self.output].concat()
    }
}

/// The most severe first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    Error,
    #[default]
    Warning,
}

/// A problem that is present, or was a short while ago.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Tracked {
    /// From its report on, as it was reported.
    #[serde(flatten)]
    pub(crate) problem: Problem,
    pub(crate) state: State,
    /// When it was first seen.
    pub(crate) since: Time,
    /// For how long it has been seen while it was pending.
    #[serde(default)]
    pub(crate) observed_seconds: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) absent_since: Option<Time>,
    /// When its end was last reported. A problem that has this and is reported again is flapping.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ended: Option<Time>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    /// It has not lasted long enough yet.
    Pending,
    Reported,
    /// It is remembered only in case it comes back.
    Ended,
}

/// Everything that one evaluation has to report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Message {
    pub(crate) id: u64,
    pub(crate) time: Time,
    /// New problems come first, and among those the errors.
    pub(crate) changes: Vec<Change>,
    /// How many further problems have begun, and how many have ended.
    #[serde(default)]
    pub(crate) omitted_firing: usize,
    #[serde(default)]
    pub(crate) omitted_resolved: usize,
}

/// The beginning or the end of a problem.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Change {
    #[serde(flatten)]
    pub(crate) problem: Problem,
    pub(crate) since: Time,
    /// Set if the problem has ended: since when it is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<Time>,
    #[serde(default)]
    pub(crate) flapping: bool,
}

/// What has been delivered to one receiver, or to the heartbeat URL.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Delivery {
    pub(crate) name: String,
    pub(crate) format: Format,
    /// The messages after this ID wait for it.
    #[serde(default)]
    pub(crate) last_message: u64,
    /// How many messages it has accepted, without tests and heartbeats.
    #[serde(default)]
    pub(crate) delivered: u64,
    /// How many it has missed, because the queue was full or it refused their content.
    #[serde(default)]
    pub(crate) dropped: u64,
    /// When it last accepted any request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_success_time: Option<Time>,
    /// Why the last request failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// The result of the last test, if that included this receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) test: Option<Test>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Test {
    Pending,
    Delivered,
    Failed,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_status_that_a_release_stored_is_read_whole() {
        let stored: Value =
            serde_json::from_str(include_str!("../../../compat/releases/notification-status.json")).unwrap();
        let object = json!({"metadata": {}, "spec": {}, "status": stored});
        let status = Status::of(&serde_json::from_value(object).unwrap());
        assert_eq!((status.problems[0].state, status.queue.len()), (State::Reported, 1));
        assert_eq!(serde_json::to_value(status).unwrap(), stored);
    }
}
