//! Limits the processor time that one controller spends on syncing the same keys again.
//!
//! A sync costs the same for one change as for many. So once a controller has used its share, a key that it has synced
//! is held until that time is paid for, and the changes that arrive meanwhile are batched. The more keys are busy and the
//! larger their objects, the longer that takes. The first sync of a key is never delayed. This is a token bucket in the
//! form of the generic cell rate algorithm. Time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The decisions of a controller may take one part in this many of a processor.
const SHARE: u32 = 25;
/// The processor time that a controller may take at once after it was idle.
const BURST: Duration = Duration::from_millis(100);
/// No key is held longer than this after its decision.
const MAX_DELAY: Duration = Duration::from_millis(500);

/// The processor time of one controller, and its held syncs.
#[derive(Debug)]
pub(super) struct Throttle<T> {
    /// When the bucket is full again.
    full_at: Instant,
    held: BTreeMap<Instant, Vec<T>>,
}

impl<T> Throttle<T> {
    pub(super) fn new(now: Instant) -> Self {
        Self { full_at: now, held: BTreeMap::new() }
    }

    /// Charges the processor time of a decision. Returns until when its key is to be held, if at all.
    pub(super) fn charge(&mut self, cost: Duration, now: Instant) -> Option<Instant> {
        let capacity = BURST * SHARE;
        let used = (self.full_at.saturating_duration_since(now) + cost * SHARE).min(capacity + MAX_DELAY);
        self.full_at = now + used;
        (used > capacity).then(|| self.full_at - capacity)
    }

    pub(super) fn hold(&mut self, sync: T, until: Instant) {
        self.held.entry(until).or_default().push(sync);
    }

    /// When the next sync is released.
    pub(super) fn next_release(&self) -> Option<Instant> {
        self.held.keys().next().copied()
    }

    /// Takes the syncs whose time has come, the earliest first.
    pub(super) fn release(&mut self, now: Instant) -> impl Iterator<Item = T> {
        self.held.extract_if(..=now, |_, _| true).flat_map(|(_, syncs)| syncs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn keys_are_held_once_the_burst_is_used_and_for_a_limited_time() {
        let now = Instant::now();
        let mut throttle = Throttle::<()>::new(now);
        assert_eq!(throttle.charge(BURST, now), None);
        assert_eq!(throttle.charge(MILLISECOND, now), Some(now + 25 * MILLISECOND));
        assert_eq!(throttle.charge(MILLISECOND, now), Some(now + 50 * MILLISECOND));
        assert_eq!(throttle.charge(Duration::from_secs(60), now), Some(now + MAX_DELAY));
        // What exceeds the longest delay is forgiven.
        assert_eq!(throttle.charge(Duration::ZERO, now + MAX_DELAY), None);
        // Idle time saves no more than the burst.
        let later = now + Duration::from_secs(3600);
        assert_eq!(throttle.charge(BURST, later), None);
        assert!(throttle.charge(MILLISECOND, later).is_some());
    }

    #[test]
    fn keys_that_always_change_take_one_share_together() {
        for keys in [1, 5, 15] {
            let start = Instant::now();
            let (mut throttle, mut used) = (Throttle::new(start), Duration::ZERO);
            (0..keys).for_each(|key| throttle.hold(key, start));
            for now in (0..100_000).map(|step| start + step * MILLISECOND) {
                for key in throttle.release(now).collect::<Vec<_>>() {
                    used += MILLISECOND;
                    let until = throttle.charge(MILLISECOND, now);
                    throttle.hold(key, until.unwrap_or(now));
                }
            }
            // A twenty-fifth of 100 s, the burst, and the syncs that are not paid for yet.
            assert!((4099..=4100 + keys).contains(&used.as_millis()), "{keys} keys: {used:?}");
        }
    }

    #[test]
    fn syncs_are_released_in_the_order_of_their_times() {
        let now = Instant::now();
        let mut throttle = Throttle::new(now);
        for (name, delay) in [("late", 3), ("second", 2), ("third", 2), ("first", 1)] {
            throttle.hold(name, now + delay * MILLISECOND);
        }
        assert_eq!(throttle.release(now).count(), 0);
        assert_eq!(throttle.release(now + 2 * MILLISECOND).collect::<Vec<_>>(), ["first", "second", "third"]);
        assert_eq!(throttle.next_release(), Some(now + 3 * MILLISECOND));
    }
}
