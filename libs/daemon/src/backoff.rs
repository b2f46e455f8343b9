//! Exponential backoff: the schedule, the delays of one operation with jitter, and pauses for many writes. Except in
//! [`retry`], time is an argument.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

pub use litek8s_reconcile::backoff::Exponential;

/// The pauses of [`Backoff`].
const WRITES: Exponential = Exponential::new(Duration::from_millis(500), Duration::from_secs(30));

/// The delays between the attempts of one operation. They have jitter, so that the nodes of a cluster do not all retry
/// at the same moment.
#[derive(Debug, Clone)]
pub struct Retry {
    schedule: Exponential,
    failures: u32,
}

impl Retry {
    /// Delays that double from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { schedule: Exponential::new(first, max), failures: 0 }
    }

    /// The delay after another failure: between half of the current step and all of it.
    pub fn next_delay(&mut self) -> Duration {
        let step = self.schedule.delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        jitter(step / 2, step)
    }

    /// Starts again with the first delay.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// Repeats `attempt` until it succeeds, at least every 10 s. Warns `failed to {action}` whenever the error changes.
pub async fn retry<T, E: Display>(action: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let (mut delays, mut reported) = (Retry::new(Duration::from_millis(500), Duration::from_secs(10)), None);
    loop {
        let error = match attempt() {
            Ok(value) => return value,
            Err(error) => format!("{error:#}"),
        };
        if reported.as_ref() != Some(&error) {
            tracing::warn!(error, retry = true, "failed to {action}, retrying");
            reported = Some(error);
        }
        tokio::time::sleep(delays.next_delay()).await;
    }
}

/// A random duration in `min..=max`.
pub fn jitter(min: Duration, max: Duration) -> Duration {
    // Each `RandomState` has other keys.
    let [low, high, ..] = RandomState::new().hash_one(()).to_le_bytes();
    let fraction = f64::from(u16::from_le_bytes([low, high])) / f64::from(u16::MAX);
    min + max.saturating_sub(min).mul_f64(fraction)
}

/// Failed writes, identified by a text that describes the whole write. Each has its own pause, so that one which is
/// always refused neither stops the others nor is repeated with every decision.
#[derive(Debug, Default)]
pub struct Backoff {
    /// The number of failures in a row, and the end of the pause.
    failed: BTreeMap<String, (u32, Instant)>,
}

impl Backoff {
    /// Whether it is too early to repeat a write.
    pub fn holds(&self, write: &str, now: Instant) -> bool {
        self.failed.get(write).is_some_and(|(_, until)| now < *until)
    }

    /// Records whether a write succeeded.
    pub fn note(&mut self, write: &str, succeeded: bool, now: Instant) {
        if succeeded {
            self.failed.remove(write);
            return;
        }
        let earlier = self.failed.get(write).map_or(0, |(failures, _)| *failures);
        self.failed.insert(write.to_owned(), (earlier.saturating_add(1), now + WRITES.delay(earlier)));
    }

    /// Removes the writes that are not wanted any more.
    pub fn keep(&mut self, wanted: impl Fn(&str) -> bool) {
        self.failed.retain(|write, _| wanted(write));
    }

    /// The time until the first of the failed writes may be repeated.
    pub fn wait(&self, now: Instant) -> Option<Duration> {
        self.failed.values().map(|(_, until)| until.saturating_duration_since(now)).min()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_and_differ() {
        let mut backoff = Retry::new(Duration::from_millis(200), Duration::from_secs(1));
        for _ in 0..2 {
            for step in [200, 400, 800, 1000, 1000].map(Duration::from_millis) {
                assert!((step / 2..=step).contains(&backoff.next_delay()));
            }
            assert!((0..20).map(|_| backoff.next_delay()).collect::<BTreeSet<_>>().len() > 1);
            backoff.reset();
        }
    }

    #[test]
    fn no_number_of_failures_overflows() {
        assert_eq!(WRITES.delay(u32::MAX), Duration::from_secs(30));
    }

    #[test]
    fn a_write_that_fails_waits_longer_each_time_and_others_do_not() {
        let (mut backoff, start) = (Backoff::default(), Instant::now());
        assert_eq!(backoff.wait(start), None);
        let mut now = start;
        for pause in [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000].map(Duration::from_millis) {
            backoff.note("create a", false, now);
            assert!(backoff.holds("create a", now) && !backoff.holds("create b", now));
            assert_eq!(backoff.wait(now), Some(pause));
            now += pause;
            assert!(!backoff.holds("create a", now));
        }
        backoff.note("create a", true, now);
        backoff.note("create a", false, now);
        assert_eq!(backoff.wait(now), Some(Duration::from_millis(500)));
        backoff.keep(|write| write != "create a");
        assert_eq!(backoff.wait(now), None);
    }
}
