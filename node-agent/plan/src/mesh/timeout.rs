//! How long a path's probes wait for their answers. Times are in milliseconds.
//!
//! The timeout is that of TCP (RFC 6298), but not every delay is the line's. Probes that have waited for a handshake or
//! a paused peer are answered together, and must not slow down the detection of the next failure.

use std::time::Duration;

use litek8s_reconcile::rtt::RttEstimator;

const MIN_TIMEOUT: u64 = 250;
/// Enough for a relay between two lines with round trips of three seconds.
pub(super) const MAX_TIMEOUT: u64 = 10_000;
/// The timeout before the first answer.
const INITIAL_TIMEOUT: u64 = 500;
/// Up to this, the timeout is more than two round trips, however steady they are.
const MAX_DOUBLED: u64 = 1000;
/// Answers that follow each other within this time have waited together. Only the fastest is a sample.
const BURST: u64 = 100;
/// A round trip that would make a fast path fail is a spike. The timeout covers it for this long, because the estimator
/// forgets it within seconds.
const SPIKE: u64 = 3 * MIN_TIMEOUT;
const SPIKE_MEMORY: u64 = 120_000;
/// An agent that has missed a timeout by more than this was stalled, and cannot tell when an answer arrived.
pub(super) const MAX_TIMER_LAG: u64 = 250;

/// The timeout for a route of which only one round trip is known.
pub(super) fn covering(rtt: u64) -> u64 {
    (rtt + rtt / 2).min(MAX_TIMEOUT)
}

/// The round trips of one path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ProbeTimeout {
    current: Estimate,
    /// The estimate without the latest sample.
    previous: Estimate,
    /// When the latest sample was taken, and its value.
    sampled: Option<(u64, u64)>,
    /// Whether the next sample replaces the latest one.
    provisional: bool,
    /// The round trip that is assumed before the first sample.
    pub(super) expected: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Estimate {
    rtt: RttEstimator,
    spike: u64,
    spike_expires: u64,
}

impl ProbeTimeout {
    /// Records a round trip. The first one, and one that `ends_outage`, may include a handshake.
    pub(super) fn record(&mut self, now: u64, rtt: u64, ends_outage: bool) {
        // A queue that drains slowly shows in answers that are less than half as far apart as their probes were.
        let burst = self.sampled.filter(|(at, last)| now < at + BURST.min(rtt).max(last.saturating_sub(rtt)));
        let (in_burst, rtt) = (burst.is_some(), burst.map_or(rtt, |(_, last)| last.min(rtt)));
        if in_burst || self.provisional {
            self.current = self.previous;
        }
        self.provisional = ends_outage || self.sampled.is_none() || in_burst && self.provisional;
        (self.previous, self.sampled) = (self.current, Some((now, rtt)));
        let estimate = &mut self.current;
        estimate.rtt.record(Duration::from_millis(rtt));
        if now >= estimate.spike_expires {
            estimate.spike = 0;
        }
        if rtt >= SPIKE.max(estimate.spike / 2) {
            (estimate.spike, estimate.spike_expires) = (estimate.spike.max(rtt), now + SPIKE_MEMORY);
        }
    }

    /// The smoothed round trip time.
    pub(super) fn rtt(&self) -> Option<u64> {
        self.current.rtt.smoothed().map(millis)
    }

    /// After how long an unanswered probe counts as lost.
    pub(super) fn get(&self) -> u64 {
        let Some(rtt) = self.rtt() else { return covering(self.expected).max(INITIAL_TIMEOUT) };
        let min = (2 * rtt + 100).clamp(MIN_TIMEOUT, MAX_DOUBLED).max(covering(self.current.spike));
        millis(self.current.rtt.timeout(Duration::from_millis(min), Duration::from_millis(MAX_TIMEOUT)))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(MAX_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record_fast(timeout: &mut ProbeTimeout, seconds: std::ops::Range<u64>) {
        seconds.for_each(|second| timeout.record(1000 * second, 20, false));
    }

    #[test]
    fn a_spike_is_covered_for_two_minutes() {
        let mut timeout = ProbeTimeout::default();
        record_fast(&mut timeout, 0..10);
        timeout.record(11_750, 2000, false);
        timeout.record(12_000, 2000, false);
        record_fast(&mut timeout, 13..130);
        assert_eq!(timeout.get(), 3000);
        record_fast(&mut timeout, 130..135);
        assert_eq!(timeout.get(), MIN_TIMEOUT);
    }

    #[test]
    fn the_wait_for_a_handshake_or_a_paused_peer_is_no_round_trip() {
        let mut timeout = ProbeTimeout::default();
        timeout.record(2000, 2000, false);
        assert!(timeout.get() > 2000, "so far the line may be slow");
        record_fast(&mut timeout, 3..5);
        assert_eq!(timeout.get(), MIN_TIMEOUT);
        for waited in [3000, 1000, 100, 2000] {
            timeout.record(7000, waited, false);
        }
        assert_eq!(timeout.get(), MIN_TIMEOUT);
    }
}
