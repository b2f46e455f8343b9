//! How long the agent has run with a clock that did not jump ahead. Such a jump would age all trash at once.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use tokio::time::Instant;

/// A smaller step of the clock is a correction that costs the trash little.
const MAX_STEP: Duration = Duration::from_mins(10);

#[derive(Debug)]
pub(super) struct Uptime {
    since: Instant,
    /// Both clocks at the last call.
    last: (Instant, Timestamp),
}

impl Uptime {
    pub(super) fn new(clock: Timestamp) -> Self {
        let now = Instant::now();
        Self { since: now, last: (now, clock) }
    }

    /// `clock` is the system's time now.
    pub(super) fn at(&mut self, clock: Timestamp) -> Duration {
        let now = Instant::now();
        let (before, clock_before) = std::mem::replace(&mut self.last, (now, clock));
        if Duration::try_from(clock.duration_since(clock_before)).is_ok_and(|it| it > now - before + MAX_STEP)
        {
            self.since = now;
        }
        now - self.since
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::SignedDuration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_jump_ahead_begins_the_count_again() {
        let mut clock = Timestamp::UNIX_EPOCH;
        let mut uptime = Uptime::new(clock);
        // The minutes by which the clock advances in an hour, and the hours of uptime after that.
        for (minutes, hours) in [(60, 1), (65, 2), (-6000, 3), (6000, 0), (60, 1)] {
            tokio::time::advance(Duration::from_hours(1)).await;
            clock += SignedDuration::from_mins(minutes);
            assert_eq!(uptime.at(clock), Duration::from_hours(hours), "{minutes}");
        }
    }
}
