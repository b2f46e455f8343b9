//! Lets the changes of pods gather while they come in a burst.
//!
//! A round for each change costs a write for each, with a sync of the server's disk. The changes of a whole window share
//! one sync, and one write for each node. A few pods, and the steps of their starts, never fill a window.

use std::time::{Duration, Instant};

/// The length of a window, and so the longest delay of a change.
const WINDOW: Duration = Duration::from_millis(25);
/// With more changes in a window, the rest of it passes without a round.
const MAX_CHANGES: usize = 8;

/// Counts changes in fixed windows.
#[derive(Default)]
pub(super) struct Batching {
    window_end: Option<Instant>,
    changes: usize,
}

impl Batching {
    /// Counts the changes that a round has taken.
    pub(super) fn record(&mut self, changes: usize, now: Instant) {
        if self.window_end.is_none_or(|end| end <= now) {
            *self = Self { window_end: Some(now + WINDOW), changes: 0 };
        }
        self.changes += changes;
    }

    /// The time before which the next round must not begin, if there is one.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.window_end.filter(|_| self.changes > MAX_CHANGES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of rounds for 1,000 changes that come at this interval.
    fn rounds(interval: Duration) -> usize {
        let (mut batching, start) = (Batching::default(), Instant::now());
        let (mut rounds, mut waiting) = (0, 0);
        for now in (0..1000).map(|number| start + interval * number) {
            waiting += 1;
            match batching.paused_until().filter(|until| now < *until) {
                Some(until) => assert!(until - now <= WINDOW),
                None => {
                    batching.record(std::mem::take(&mut waiting), now);
                    rounds += 1;
                }
            }
        }
        rounds
    }

    #[test]
    fn only_a_burst_is_delayed() {
        assert_eq!(rounds(Duration::from_millis(4)), 1000);
        // Nine rounds until the first window is full, and then one for each of the other 39.
        assert_eq!(rounds(Duration::from_millis(1)), 9 + 39);
    }
}
