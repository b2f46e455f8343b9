//! Exponential back-off, and the arithmetic of times.

use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use litek8s_reconcile::backoff::Exponential;
use serde::{Deserialize, Serialize};

/// Upstream's delays for restarts and pulls.
pub(crate) const CONTAINER: Exponential = Exponential::new(Duration::from_secs(10), Duration::from_secs(300));
/// For what the node or the API will probably have in a moment: a pod network, a ConfigMap.
pub(crate) const SETUP: Exponential = Exponential::new(Duration::from_secs(1), Duration::from_secs(8));

/// The delay before an operation that keeps failing is tried again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Backoff {
    /// The current delay in seconds; 0 before the first failure.
    pub(crate) delay: i64,
    pub(crate) until: Timestamp,
}

impl Backoff {
    pub(crate) fn fail(&mut self, schedule: Exponential, now: Timestamp) {
        let previous = Duration::from_secs(u64::try_from(self.delay).unwrap_or(0));
        self.delay = i64::try_from(schedule.after(previous).as_secs()).unwrap_or(i64::MAX);
        self.until = after(now, self.delay);
    }

    /// Keeps a clock that was set back from making the wait longer than the delay.
    pub(crate) fn until(&mut self, now: Timestamp) -> Timestamp {
        self.until = self.until.min(after(now, self.delay));
        self.until
    }
}

/// `seconds` after `time`. A spec may ask for more than the calendar has.
pub(crate) fn after(time: Timestamp, seconds: i64) -> Timestamp {
    time.checked_add(SignedDuration::from_secs(seconds.max(0))).unwrap_or(Timestamp::MAX)
}

/// Seconds as Go prints a duration: `10s`, `2m40s`, `5m0s`.
pub(crate) fn go_duration(seconds: i64) -> String {
    match seconds / 60 {
        0 => format!("{seconds}s"),
        minutes => format!("{minutes}m{}s", seconds % 60),
    }
}
