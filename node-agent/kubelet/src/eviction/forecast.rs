//! How fast a disk is filling, and when to look at it again. Pure. Amounts are bytes or inodes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::Signal;

/// How long a reading counts towards the rate. Writers pause between their bursts.
const WINDOW: Duration = Duration::from_secs(2);
/// The shortest time over which a rate is computed, and the time that it may take to stop a writer.
const BURST: Duration = Duration::from_millis(500);
/// How long before a disk reaches its threshold the search for its writer begins.
const HORIZON: Duration = Duration::from_secs(5);
/// The shortest and the longest pause between two readings, while the disk is filling and otherwise.
const FILLING_INTERVALS: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(100)];
const IDLE_INTERVALS: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(5)];
/// A change counts if it exceeds the threshold divided by this.
const STEP_DIVISOR: u64 = 20;
/// What the store, a rescue pod and the other applications need, unless that is more than a quarter of the threshold.
const LAST_BYTES: u64 = 128 << 20;

/// The change that counts on a disk with this threshold.
pub(super) fn step(threshold: u64) -> u64 {
    threshold / STEP_DIVISOR
}

/// The amount per second from which a writer counts as fast.
pub(super) fn fast_rate(signal: Signal) -> u64 {
    if signal == Signal::Inodes { 1_000 } else { 16 << 20 }
}

/// The amount per second at which a writer could start at any moment.
fn fastest_rate(signal: Signal) -> u64 {
    if signal == Signal::Inodes { 200_000 } else { 2 << 30 }
}

pub(super) fn per_second(amount: u64, time: Duration) -> u64 {
    (u128::from(amount) * 1000 / time.as_millis().max(1)).try_into().unwrap_or(u64::MAX)
}

fn within(time: Duration, rate: u64) -> u64 {
    (u128::from(rate) * time.as_millis() / 1000).try_into().unwrap_or(u64::MAX)
}

/// A disk at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outlook {
    pub(super) available: u64,
    /// 0 if there is none.
    pub(super) threshold: u64,
    /// What the disk has recently lost per second.
    rate: u64,
    /// Whether it is losing space fast, and is below its threshold or will soon be.
    pub(super) is_filling: bool,
    /// When to read it again.
    pub(super) interval: Duration,
}

impl Outlook {
    pub(super) fn is_short(self) -> bool {
        self.available < self.threshold
    }

    /// Whether a writer may run on, to handle its stop signal. One that was `frozen` may catch up on that time.
    pub(super) fn has_room_to_stop(self, frozen: Duration) -> bool {
        let needed = within(BURST + frozen, self.rate).saturating_add(LAST_BYTES.min(self.threshold / 4));
        !self.is_filling || self.available > needed
    }
}

/// The recent readings of a disk, oldest first.
pub(super) struct Forecast {
    signal: Signal,
    readings: VecDeque<(Instant, u64)>,
}

impl Forecast {
    pub(super) fn new(signal: Signal) -> Self {
        Self { signal, readings: VecDeque::new() }
    }

    pub(super) fn observe(&mut self, now: Instant, available: u64, threshold: u64) -> Outlook {
        // One older reading stays, because the last interval may have been longer than the window.
        while self.readings.get(1).is_some_and(|(at, _)| now.duration_since(*at) > WINDOW) {
            self.readings.pop_front();
        }
        let rates = self.readings.iter().map(|(at, before)| {
            per_second(before.saturating_sub(available), now.duration_since(*at).max(BURST))
        });
        let rate = rates.max().unwrap_or(0);
        self.readings.push_back((now, available));
        let is_filling = threshold > 0
            && rate >= fast_rate(self.signal)
            && available.saturating_sub(threshold) < within(HORIZON, rate);
        // Before the next reading, even the fastest writer does not get below this line.
        let (line, [shortest, longest]) =
            if is_filling { (threshold, FILLING_INTERVALS) } else { (threshold / 2, IDLE_INTERVALS) };
        let millis =
            available.saturating_sub(line).saturating_mul(1000) / fastest_rate(self.signal).max(rate);
        let interval =
            if threshold == 0 { longest } else { Duration::from_millis(millis).clamp(shortest, longest) };
        Outlook { available, threshold, rate, is_filling, interval }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const THRESHOLD: u64 = 512 * MIB;

    /// The readings of a disk that has `free` bytes, and loses `rate` per second from `begin` on, until it is short.
    fn readings(free: u64, rate: u64, begin: Duration) -> Vec<Outlook> {
        let (mut forecast, start) = (Forecast::new(Signal::Disk), Instant::now());
        let (mut time, mut all) = (Duration::ZERO, Vec::new());
        while time < Duration::from_secs(600) && !all.last().copied().is_some_and(Outlook::is_short) {
            let available = free.saturating_sub(within(time.saturating_sub(begin), rate));
            all.push(forecast.observe(start + time, available, THRESHOLD));
            time += all[all.len() - 1].interval;
        }
        all
    }

    #[test]
    fn a_writer_is_seen_at_the_threshold_whenever_it_starts() {
        for free in [600, 1000, 6000, 100_000].map(|size| size * MIB) {
            for begin in (0..6000).step_by(137).map(Duration::from_millis) {
                let last = readings(free, 1000 * MIB, begin).pop().unwrap();
                let least = if free < 1000 * MIB { 400 } else { 500 } * MIB;
                assert!(last.is_short() && last.is_filling && last.available > least, "{begin:?} {last:?}");
            }
        }
    }

    #[test]
    fn a_disk_with_room_is_rarely_read_and_never_searched() {
        for rate in [0, 100 * MIB] {
            let all = readings(100_000 * MIB, rate, Duration::ZERO);
            assert!(all.len() == 120 && all.iter().all(|outlook| !outlook.is_filling), "{rate}");
        }
    }

    #[test]
    fn a_writer_gets_a_grace_period_if_the_disk_can_take_what_it_writes() {
        let has_room = |rate, frozen| {
            let last = readings(6000 * MIB, rate * MIB, Duration::ZERO).pop().unwrap();
            last.has_room_to_stop(Duration::from_secs(frozen))
        };
        assert!(has_room(10, 30) && has_room(300, 0) && !has_room(300, 2) && !has_room(1000, 0));
    }
}
