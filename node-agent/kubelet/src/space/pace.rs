//! When to measure a volume again, which takes a walk through all of its files. Pure.
//!
//! A volume cannot change its size unless its disk's use changes, so a quiet disk is never walked. On a busy disk, the
//! pause between two walks grows with the volume's files, and with each walk that finds it unchanged. A watch of the
//! kernel would be exact, but would cost memory for every directory of every volume, and time at every write.

use std::time::{Duration, Instant};

use litek8s_volume::usage::Usage;

/// The pause for each file. A walk takes some 10 µs for one, so walks take about 0.5 % of a core at most.
const PAUSE_PER_FILE: Duration = Duration::from_millis(2);
/// Each walk that finds no change multiplies the pause by this, up to [`MAX_IDLE_WALKS`] times and to [`MAX_PAUSE`].
const IDLE_FACTOR: u32 = 4;
const MAX_IDLE_WALKS: u32 = 6;
const MAX_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// A walk is worth it once the disk's use has moved by the volume's size divided by this, and by [`MIN_BYTES`].
const DIVISOR: u64 = 64;
const MIN_BYTES: u64 = 1 << 20;

/// What is known of one volume's size.
pub(super) struct Pace {
    /// The result of the last walk that succeeded.
    usage: Option<Usage>,
    /// When the last walk ended.
    walked_at: Option<Instant>,
    idle_walks: u32,
    /// The bytes in use on the disk, now and when the last walk began.
    disk_used: u64,
    disk_used_before: u64,
    /// The sum of all changes since then, up or down. Deleted files may have made room for the volume's new ones.
    movement: u64,
}

impl Pace {
    pub(super) fn new(disk_used: u64) -> Self {
        Self {
            usage: None,
            walked_at: None,
            idle_walks: 0,
            disk_used,
            disk_used_before: disk_used,
            movement: 0,
        }
    }

    /// In bytes.
    pub(super) fn used(&self) -> Option<u64> {
        self.usage.map(|usage| usage.bytes)
    }

    /// How many files a walk will probably visit.
    pub(super) fn cost(&self) -> u64 {
        self.usage.map_or(0, |usage| usage.inodes)
    }

    pub(super) fn observe(&mut self, disk_used: u64) {
        self.movement = self.movement.saturating_add(self.disk_used.abs_diff(disk_used));
        self.disk_used = disk_used;
    }

    /// `capacity` is that of the volume's claim, if it is known.
    pub(super) fn is_due(&self, capacity: Option<u64>, now: Instant) -> bool {
        let Some(walked_at) = self.walked_at else { return true };
        let used = self.used().unwrap_or(0);
        let step = MIN_BYTES.max(used / DIVISOR);
        let distance = capacity.map_or(u64::MAX, |capacity| capacity.abs_diff(used));
        // If this volume has taken what the disk has lost, it has outgrown its claim.
        let is_suspect = capacity.is_some_and(|capacity| used <= capacity)
            && self.disk_used.saturating_sub(self.disk_used_before) > distance.max(step);
        let factor = if is_suspect { 1 } else { IDLE_FACTOR.pow(self.idle_walks) };
        let files = u32::try_from(self.cost()).unwrap_or(u32::MAX);
        self.movement >= step.min(distance).max(MIN_BYTES)
            && now.duration_since(walked_at) >= (PAUSE_PER_FILE * files * factor).min(MAX_PAUSE)
    }

    /// What changes from now on may escape the walk.
    pub(super) fn start(&mut self) {
        (self.movement, self.disk_used_before) = (0, self.disk_used);
    }

    /// `usage` is `None` if the walk has failed.
    pub(super) fn finish(&mut self, usage: Option<Usage>, now: Instant) {
        let usage = usage.or(self.usage);
        self.idle_walks = if usage == self.usage { MAX_IDLE_WALKS.min(self.idle_walks + 1) } else { 0 };
        (self.usage, self.walked_at) = (usage, Some(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const DAY: u64 = 24 * 3600;

    /// The seconds of a week at which a volume of 200,000 files with a claim of 20 GiB is walked. `sizes` gives the bytes
    /// of the volume and of the rest of the disk at each second.
    fn walks(sizes: impl Fn(u64) -> (u64, u64)) -> Vec<u64> {
        let (mut pace, start) = (Pace::new(0), Instant::now());
        let is_walked = |second: &u64| {
            let ((bytes, others), now) = (sizes(*second), start + Duration::from_secs(*second));
            pace.observe(bytes + others);
            let is_due = pace.is_due(Some(20 * GIB), now);
            if is_due {
                pace.start();
                pace.finish(Some(Usage { bytes, inodes: 200_000 }), now);
            }
            is_due
        };
        (0..7 * DAY).step_by(10).filter(is_walked).collect()
    }

    /// A neighbour that writes and deletes a GiB all the time.
    fn churn(second: u64) -> u64 {
        second / 10 % 2 * GIB
    }

    #[test]
    fn an_idle_volume_is_walked_once_on_a_quiet_disk_and_daily_on_a_busy_one() {
        assert_eq!(walks(|_| (10 * GIB, GIB)), [0]);
        let busy = walks(|second| (10 * GIB, churn(second)));
        assert_eq!(busy.iter().filter(|second| **second > 2 * DAY).count(), 5, "{busy:?}");
    }

    #[test]
    fn a_volume_that_outgrows_its_claim_after_idle_days_is_walked_at_once() {
        let all = walks(|second| (if second < 3 * DAY { 10 * GIB } else { 22 * GIB }, churn(second)));
        assert!(all.contains(&(3 * DAY)), "{all:?}");
    }

    #[test]
    fn the_walks_of_a_growing_volume_keep_their_distance() {
        let all = walks(|second| (second << 20, churn(second)));
        assert!(all.len() > 1000 && all.windows(2).all(|pair| pair[1] - pair[0] >= 400), "{}", all.len());
    }
}
