//! Exponential back-off, and the arithmetic of times.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// The first and the longest delay, in seconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Delays(i64, i64);

/// Upstream's delays for restarts and pulls.
pub(crate) const CONTAINER: Delays = Delays(10, 300);
/// For what the node or the API will probably have in a moment: a pod network, a ConfigMap.
pub(crate) const SETUP: Delays = Delays(1, 8);

/// The delay before an operation that keeps failing is tried again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Backoff {
    /// The current delay in seconds; 0 before the first failure.
    pub(crate) delay: i64,
    pub(crate) until: Timestamp,
}

impl Backoff {
    pub(crate) fn fail(&mut self, Delays(first, longest): Delays, now: Timestamp) {
        self.delay = (self.delay * 2).clamp(first, longest);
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
