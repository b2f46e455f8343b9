//! Decides which pods lose connections when the node's conntrack table is full. Pure.
//!
//! The kernel drops every new connection while the table is full, whoever has filled it. It makes room only by evicting
//! connections that were never answered.

use std::collections::BTreeMap;
use std::time::Duration;

/// How often the size of a table that is almost empty is read.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Numbers of connections, by the number of the pod that has opened them.
pub(super) type Counts = BTreeMap<u32, usize>;

/// The table's size and its limit, in connections.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub(super) count: usize,
    pub(super) max: usize,
}

impl Usage {
    /// Whether only the reserve is left, from which other pods connect while room is made. A limit of 0 means none.
    pub(super) fn is_full(self) -> bool {
        self.max > 0 && self.count >= self.max - self.max / 16
    }

    /// When to read the size again, so that a flood does not use up the reserve unseen. The kernel has no event for it.
    pub(super) fn next_reading(self) -> Duration {
        match (self.count * 8).checked_div(self.max) {
            None | Some(0) => IDLE_INTERVAL,
            Some(1..6) => Duration::from_millis(250),
            Some(_) => Duration::from_millis(50),
        }
    }
}

/// How many of the connections that each pod has `opened` have to go, so that a quarter of the table is free again.
///
/// The pods with the most connections lose theirs first. A pod keeps an eighth of the table in any case, so none pays
/// for what the host or its neighbours have opened.
pub(super) fn excess(usage: Usage, opened: &Counts) -> Counts {
    if !usage.is_full() {
        return BTreeMap::new();
    }
    let needed = usage.count - usage.max / 4 * 3;
    let above = |share: usize| opened.iter().map(move |(pod, count)| (*pod, count.saturating_sub(share)));
    let frees_enough = |share: &usize| above(*share).map(|(_, excess)| excess).sum::<usize>() >= needed;
    let least = usage.max / 8;
    let share = (least..usage.max).step_by(usage.max.div_ceil(256)).take_while(frees_enough).last();
    above(share.unwrap_or(least)).filter(|(_, excess)| *excess > 0).collect()
}

/// The [`excess`] that is certain from a sample of `size` connections, of which the pods have opened `sampled`.
pub(super) fn sampled_excess(usage: Usage, sampled: &Counts, size: usize) -> Counts {
    // In a sample of thousands, a share is wrong by far less than the distance between a sixth and an eighth.
    let estimates = sampled.iter().map(|(pod, count)| (*pod, usage.count / size.max(1) * count));
    excess(usage, &estimates.filter(|(_, estimate)| *estimate > usage.max / 6).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the pods 2, 3 and so on lose in a table for 256 connections.
    fn lost(count: usize, opened: &[usize]) -> Vec<(u32, usize)> {
        excess(Usage { count, max: 256 }, &(2..).zip(opened.iter().copied()).collect()).into_iter().collect()
    }

    #[test]
    fn the_pods_that_fill_the_table_make_room_for_the_others() {
        assert_eq!(lost(256, &[200, 40, 5]), [(2, 64)]);
        assert_eq!(lost(256, &[120, 110, 20]), [(2, 37), (3, 27)]);
        assert_eq!(lost(256, &[40, 5]), [(2, 8)], "the host has most of them");
    }

    #[test]
    fn a_sample_convicts_only_pods_that_are_far_above_their_share() {
        let usage = Usage { count: 250_000, max: 262_144 };
        let pods = |sampled: Counts| Vec::from_iter(sampled_excess(usage, &sampled, 2000).into_keys());
        assert_eq!(pods([(2, 1700), (3, 290)].into()), [2]);
        assert_eq!(pods([(3, 290)].into()), [0; 0], "the host has most of them");
    }

    #[test]
    fn nobody_loses_a_connection_while_there_is_room_or_for_what_others_have_opened() {
        assert_eq!(lost(239, &[239]), []);
        assert_eq!(lost(256, &[32, 32, 32]), []);
        assert!(excess(Usage { count: 9000, max: 0 }, &[(2, 9000)].into()).is_empty(), "no limit");
    }
}
