//! The cost of the path to a relay, by which the controller compares relays. Costs and times are in milliseconds.
//!
//! The round trip time is the lowest of the last half minute, so that a queue that comes and goes moves no traffic.

use std::collections::BTreeMap;

use litek8s_crds::{PathKind, PathState};

use super::path::Path;

/// How long a path has to work before it has a cost. Its first round trips include a handshake.
const WARM_UP: u64 = 5000;
/// The lowest round trip time is kept for each of this many periods of this length.
const PERIODS: u64 = 3;
const PERIOD: u64 = 10_000;
/// The loss rate that costs nothing, and the further loss that costs one millisecond, in parts per million.
const FREE_LOSS: u32 = 20_000;
const LOSS_PER_MILLISECOND: u32 = 400;
/// TCP inside TCP is slow, so a relay over UDP is better unless it is much farther away.
const TLS_PENALTY: u64 = 300;

/// The recent round trip times of a working path.
#[derive(Debug, Clone, Default)]
pub(super) struct Cost {
    works_since: Option<u64>,
    lowest: BTreeMap<u64, u64>,
}

impl Cost {
    /// Records the path's current state, and returns its cost once that is known.
    pub(super) fn sample(&mut self, now: u64, path: &Path, kind: Option<PathKind>) -> Option<u32> {
        let Some(rtt) = path.rtt().filter(|_| path.state() == PathState::Direct) else {
            *self = Self::default();
            return None;
        };
        let period = now / PERIOD;
        self.lowest.retain(|kept, _| kept + PERIODS > period);
        self.lowest.entry(period).and_modify(|lowest| *lowest = rtt.min(*lowest)).or_insert(rtt);
        let loss = path.direct().loss_rate.saturating_sub(FREE_LOSS) / LOSS_PER_MILLISECOND;
        let tls = if kind == Some(PathKind::Tls) { TLS_PENALTY } else { 0 };
        let cost = u32::try_from(self.lowest.values().min()? + u64::from(loss) + tls).ok();
        cost.filter(|_| now >= *self.works_since.get_or_insert(now) + WARM_UP)
    }
}

/// Whether the `measured` costs differ enough from the `published` ones to be worth a write. All are then replaced
/// together, because the controller compares them with each other.
pub(super) fn is_outdated(published: &BTreeMap<String, u32>, measured: &BTreeMap<String, u32>) -> bool {
    let has_moved = |(old, new): (&u32, &u32)| old.abs_diff(*new) > 15 + old / 4;
    published.keys().ne(measured.keys()) || published.values().zip(measured.values()).any(has_moved)
}
