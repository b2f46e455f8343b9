//! Decides when the receiver of a stream grants credit, and how much. It reads no clock.

use std::time::{Duration, Instant};

/// The credit that a stream has without a grant, in bytes. Both sides must agree on it.
pub(super) const INITIAL: u64 = 128 << 10;
/// Up to this size a larger window saves processor time, by larger chunks and fewer grants.
const EFFICIENT: u64 = 2 << 20;
/// Twice Linux's largest send buffer, so that TCP's window is reached first.
const MAX: u64 = 8 << 20;
const GROWTH: u64 = 4;
/// A window that lasts longer does not grow. On a slow line it would only lengthen the queue that all streams share.
const MAX_ROUND: Duration = Duration::from_millis(400);

/// Sizes and positions in the stream are in bytes.
#[derive(Debug)]
pub(super) struct Window {
    size: u64,
    consumed: u64,
    limit: u64,
    round: Round,
}

/// The consumption of one window.
#[derive(Debug)]
struct Round {
    began: Instant,
    end: u64,
    waited: Duration,
}

impl Window {
    pub(super) fn new(now: Instant) -> Self {
        let round = Round { began: now, end: INITIAL, waited: Duration::ZERO };
        Self { size: INITIAL, consumed: 0, limit: INITIAL, round }
    }

    /// What it has taken from the pool.
    pub(super) fn borrowed(&self) -> u64 {
        self.size - INITIAL
    }

    /// Counts bytes for which the reader has `waited`, and returns a new limit if one is due.
    pub(super) fn consume(
        &mut self,
        bytes: u64,
        waited: Duration,
        now: Instant,
        pool: &mut u64,
    ) -> Option<u64> {
        self.consumed += bytes;
        self.round.waited += waited;
        if self.consumed >= self.round.end {
            // No stream takes all that is left.
            let more = (self.wanted_size(now) - self.size).min(*pool / 4);
            *pool -= more;
            self.size += more;
            self.round = Round { began: now, end: self.consumed + self.size, waited: Duration::ZERO };
        }
        let limit = self.consumed + self.size;
        (limit - self.limit >= self.size / 4).then(|| {
            self.limit = limit;
            limit
        })
    }

    fn wanted_size(&self, now: Instant) -> u64 {
        let duration = now.duration_since(self.round.began);
        // A reader that seldom waits is itself the bottleneck.
        let would_help = self.size < EFFICIENT || self.round.waited > duration / 4;
        if would_help && duration < MAX_ROUND { (self.size * GROWTH).min(MAX) } else { self.size }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size after ten rounds of `millis` each.
    fn size(millis: u64, waited_millis: u64, pool: &mut u64) -> u64 {
        let mut now = Instant::now();
        let mut window = Window::new(now);
        for _ in 0..10 {
            now += Duration::from_millis(millis);
            let limit = window.consume(window.size, Duration::from_millis(waited_millis), now, pool);
            assert_eq!(limit, Some(window.consumed + window.size));
        }
        window.size
    }

    #[test]
    fn a_long_line_gets_a_larger_window_than_a_slow_reader_or_a_slow_line() {
        let sizes = [(40, 35), (40, 0), (1000, 990)].map(|(all, waited)| size(all, waited, &mut (32 << 20)));
        assert_eq!(sizes, [MAX, EFFICIENT, INITIAL]);
    }

    #[test]
    fn all_windows_together_grow_by_no_more_than_the_pool() {
        let mut pool = 32 << 20;
        let grown: u64 = (0..256).map(|_| size(40, 35, &mut pool) - INITIAL).sum();
        assert_eq!(grown + pool, 32 << 20);
    }
}
