//! A timeout that follows a path's round-trip time and its variation, as TCP's retransmission timer does (RFC 6298).

use std::time::Duration;

/// `SRTT` and `RTTVAR` of one path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RttEstimator {
    smoothed: Option<Duration>,
    variation: Duration,
}

impl RttEstimator {
    /// Records a round trip. One that ended after its timeout counts too, or the timeout could never catch up.
    pub fn record(&mut self, rtt: Duration) {
        let Some(smoothed) = self.smoothed else {
            *self = Self { smoothed: Some(rtt), variation: rtt / 2 };
            return;
        };
        self.variation = self.variation - self.variation / 4 + smoothed.abs_diff(rtt) / 4;
        self.smoothed = Some(smoothed - smoothed / 8 + rtt / 8);
    }

    /// The smoothed round-trip time; `None` before the first sample.
    pub fn smoothed(&self) -> Option<Duration> {
        self.smoothed
    }

    /// How long to wait for an answer: at least `min`, also before the first sample, and otherwise at most `max`.
    ///
    /// On a steady path the variation decays to nothing, so the margin is at least half of the round trip.
    pub fn timeout(&self, min: Duration, max: Duration) -> Duration {
        let smoothed = self.smoothed.unwrap_or_default();
        let margin = self.variation.saturating_mul(4).max(smoothed / 2);
        smoothed.saturating_add(margin).min(max).max(min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeout_after(samples: impl IntoIterator<Item = u64>) -> u128 {
        let mut estimator = RttEstimator::default();
        samples.into_iter().for_each(|ms| estimator.record(Duration::from_millis(ms)));
        estimator.timeout(Duration::from_millis(250), Duration::from_secs(10)).as_millis()
    }

    #[test]
    fn the_first_samples_give_the_timeouts_of_rfc_6298() {
        assert_eq!(timeout_after([400]), 400 + 4 * 200);
        assert_eq!(timeout_after([400, 800]), 450 + 4 * 250);
    }

    #[test]
    fn the_timeout_stays_within_its_bounds() {
        assert_eq!(timeout_after([]), 250);
        assert_eq!(timeout_after([1; 50]), 250);
        assert_eq!(timeout_after([60_000]), 10_000);
    }

    #[test]
    fn a_steady_path_keeps_a_margin() {
        assert_eq!(timeout_after([1000; 100]), 1500);
    }

    #[test]
    fn one_late_answer_covers_the_next_and_is_forgotten_later() {
        let jump = || [20; 50].into_iter().chain([2000]);
        assert!(timeout_after(jump()) > 2000);
        assert_eq!(timeout_after(jump().chain([20; 30])), 250);
    }
}
