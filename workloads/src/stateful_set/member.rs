//! One pod of a StatefulSet.

use jiff::Timestamp;

use super::{REVISION, identity};
use crate::pod::{Phase, Pod};

/// An existing pod and its ordinal.
pub(super) struct Member<'a> {
    /// Its number.
    pub(super) ordinal: i64,
    pub(super) pod: Pod<'a>,
}

impl<'a> Member<'a> {
    /// The pod as a member of its set; `None` if its name has no ordinal.
    pub(super) fn of(pod: Pod<'a>) -> Option<Self> {
        let (_, ordinal) = identity::split(&pod.object.key.name)?;
        Some(Self { ordinal, pod })
    }

    pub(super) fn name(&self) -> &str {
        &self.pod.object.key.name
    }

    /// The name of the revision it was created from.
    pub(super) fn revision(&self) -> &str {
        self.pod.object.meta.labels.get(REVISION).map_or("", String::as_str)
    }

    /// Whether it is being deleted.
    pub(super) fn is_terminating(&self) -> bool {
        self.pod.object.meta.is_terminating()
    }

    /// Whether it is running and ready.
    pub(super) fn is_ready(&self) -> bool {
        self.pod.phase == Phase::Running && self.pod.is_ready()
    }

    /// Whether it has been ready for `seconds`.
    pub(super) fn is_available(&self, seconds: i64, now: Timestamp) -> bool {
        self.pod.available_from(seconds).is_some_and(|from| from <= now)
    }

    /// Whether it is being deleted or not available.
    pub(super) fn is_unavailable(&self, seconds: i64, now: Timestamp) -> bool {
        self.is_terminating() || !self.is_available(seconds, now)
    }
}
