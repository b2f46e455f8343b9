//! Exponential backoff with jitter, so that the nodes of a cluster do not all retry at the same moment.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// The delays between the attempts of one operation.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Delays that double from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, next: first }
    }

    /// The delay after another failure: between half of the current step and all of it.
    pub fn next_delay(&mut self) -> Duration {
        let step = self.next.min(self.max);
        self.next = step.saturating_mul(2);
        jitter(step / 2, step)
    }

    /// Starts again with the first delay.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

/// A random duration in `min..=max`.
pub(crate) fn jitter(min: Duration, max: Duration) -> Duration {
    // Each `RandomState` has other keys.
    let [low, high, ..] = RandomState::new().hash_one(()).to_le_bytes();
    let fraction = f64::from(u16::from_le_bytes([low, high])) / f64::from(u16::MAX);
    min + max.saturating_sub(min).mul_f64(fraction)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_and_differ() {
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(1));
        for _ in 0..2 {
            for step in [200, 400, 800, 1000, 1000].map(Duration::from_millis) {
                assert!((step / 2..=step).contains(&backoff.next_delay()));
            }
            assert!((0..20).map(|_| backoff.next_delay()).collect::<BTreeSet<_>>().len() > 1);
            backoff.reset();
        }
    }
}
