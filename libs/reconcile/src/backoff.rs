//! The schedule of an exponential backoff. It keeps no state and adds no jitter; `litek8s_daemon::backoff` does both.

use std::time::Duration;

/// Delays that double with each failure, for callers that count the failures themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exponential {
    first: Duration,
    max: Duration,
}

impl Exponential {
    /// Delays that double from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// The delay after a failure that follows `earlier_failures` others.
    pub fn delay(self, earlier_failures: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(self.max)
    }

    /// The delay that follows `previous`, for callers that store the delay instead of a count. The first follows zero.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.first).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEDULE: Exponential = Exponential::new(Duration::from_secs(10), Duration::from_secs(300));

    #[test]
    fn a_count_and_a_stored_delay_give_the_same_schedule() {
        let mut previous = Duration::ZERO;
        for (failures, delay) in (0..).zip([10, 20, 40, 80, 160, 300, 300].map(Duration::from_secs)) {
            previous = SCHEDULE.after(previous);
            assert_eq!((SCHEDULE.delay(failures), previous), (delay, delay));
        }
    }

    #[test]
    fn nothing_overflows() {
        assert_eq!(SCHEDULE.delay(u32::MAX), Duration::from_secs(300));
        assert_eq!(SCHEDULE.after(Duration::MAX), Duration::from_secs(300));
    }
}
