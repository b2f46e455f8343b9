//! Decides which pods lose connections when the node's conntrack table is full. Pure.
//!
//! The kernel drops every new connection while the table is full, whoever has filled it. It makes room only by evicting
//! connections that were never answered.

use std::collections::BTreeMap;

/// Numbers of connections, by the number of the pod that has opened them.
pub(super) type Counts = BTreeMap<u32, usize>;

/// The table's size and its limit, in connections.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub(super) count: usize,
    pub(super) max: usize,
}

impl Usage {
    /// A full table's count varies a little. A limit of 0 means none.
    pub(super) fn is_full(self) -> bool {
        self.max > 0 && self.count >= self.max - self.max / 64
    }

    /// Whether a flood could fill the table within a second or two.
    pub(super) fn is_busy(self) -> bool {
        self.max > 0 && self.count >= self.max / 4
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
    fn nobody_loses_a_connection_while_there_is_room_or_for_what_others_have_opened() {
        assert_eq!(lost(250, &[250]), []);
        assert_eq!(lost(256, &[32, 32, 32]), []);
        assert!(excess(Usage { count: 9000, max: 0 }, &[(2, 9000)].into()).is_empty(), "no limit");
    }
}
