//! The order in which freed addresses are assigned again. Pure; an address is its host part.
//!
//! A node that is out of contact goes on with the endpoints and policy peers that it last saw, also after a boot. If one
//! of those addresses went to another pod, that pod would get the former one's requests and permissions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// How many freed addresses are remembered. In a larger network, older ones count as unused.
const MAX_FREED: usize = 1024;
/// How far a node's saved state may be behind when its Node shows that it is silent: the Node's grace period and the
/// pause between two checkpoints, with a margin.
const MAX_LAG: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ReuseOrder {
    /// The least recently freed first.
    freed: VecDeque<u32>,
    holds: Vec<Hold>,
    /// When an address was last freed, if that was within [`MAX_LAG`].
    #[serde(skip)]
    freed_at: BTreeMap<u32, Instant>,
}

/// The addresses that some silent nodes may know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Hold {
    nodes: BTreeSet<String>,
    numbers: BTreeSet<u32>,
}

impl ReuseOrder {
    pub(super) fn free(&mut self, number: u32, now: Instant) {
        self.freed.retain(|freed| *freed != number);
        if self.freed.len() >= MAX_FREED {
            self.freed.pop_front();
        }
        self.freed.push_back(number);
        self.expire(now);
        self.freed_at.insert(number, now);
    }

    /// The best of the `free` addresses: the first that was never used, else the least recently freed. One that is held
    /// back is chosen only if all are.
    pub(super) fn choose(&self, free: impl Iterator<Item = u32>) -> Option<u32> {
        let positions: BTreeMap<u32, usize> = self.freed.iter().copied().zip(0..).collect();
        let held: BTreeSet<u32> = self.holds.iter().flat_map(|hold| &hold.numbers).copied().collect();
        // Among so many there is an unused one, however large the network.
        let candidates = free.take(positions.len() + held.len() + 1);
        candidates.min_by_key(|number| (held.contains(number), positions.get(number).copied()))
    }

    /// Holds back what is `in_use` for the nodes that are new among the `silent`, and releases what was held for those
    /// that no longer are. Returns whether there were any.
    pub(super) fn set_silent(
        &mut self,
        silent: &BTreeSet<String>,
        in_use: BTreeSet<u32>,
        now: Instant,
    ) -> bool {
        let known: BTreeSet<String> = self.holds.iter().flat_map(|hold| &hold.nodes).cloned().collect();
        let mut released = BTreeSet::<u32>::new();
        for hold in self.holds.iter_mut().filter(|hold| !hold.nodes.is_subset(silent)) {
            hold.nodes.retain(|node| silent.contains(node));
            released.extend(hold.numbers.difference(&in_use));
        }
        self.holds.retain(|hold| !hold.nodes.is_empty());
        // A node that is back has yet to replace its saved state, and may fall silent again before that.
        released.into_iter().for_each(|number| self.free(number, now));

        let nodes = silent - &known;
        if !nodes.is_empty() {
            self.expire(now);
            let numbers = in_use.into_iter().chain(self.freed_at.keys().copied()).collect();
            match self.holds.iter_mut().find(|hold| hold.numbers == numbers) {
                Some(hold) => hold.nodes.extend(nodes),
                None => self.holds.push(Hold { nodes, numbers }),
            }
        }
        known != *silent
    }

    fn expire(&mut self, now: Instant) {
        self.freed_at.retain(|_, time| now.duration_since(*time) < MAX_LAG);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The addresses of so many pods that run one after the other.
    fn churn(order: &mut ReuseOrder, pods: usize, now: Instant) -> Vec<u32> {
        let run = |_| order.choose(2..6).inspect(|number| order.free(*number, now)).unwrap();
        (0..pods).map(run).collect()
    }

    fn home() -> BTreeSet<String> {
        ["home".to_owned()].into()
    }

    #[test]
    fn what_a_silent_node_may_know_is_held_back_while_anything_else_is_free() {
        let (mut order, start) = (ReuseOrder::default(), Instant::now());
        let now = start + MAX_LAG;
        order.free(4, start);
        order.free(3, now);
        assert!(order.set_silent(&home(), [2].into(), now));
        order.free(2, now);

        let mut order: ReuseOrder = serde_json::from_value(serde_json::json!(order)).unwrap();
        assert!(!order.set_silent(&home(), [5].into(), now), "it knows nothing of later pods");
        assert_eq!(churn(&mut order, 4, now), [5, 4, 5, 4]);
        assert_eq!(order.choose(2..4), Some(3));

        assert!(order.set_silent(&BTreeSet::new(), BTreeSet::new(), now));
        assert_eq!(churn(&mut order, 4, now), [5, 4, 2, 3]);
    }

    #[test]
    fn a_node_that_is_back_for_a_moment_loses_no_hold() {
        let (mut order, start) = (ReuseOrder::default(), Instant::now());
        order.set_silent(&home(), [2].into(), start);
        order.free(2, start);
        let now = start + MAX_LAG * 10;
        order.set_silent(&BTreeSet::new(), BTreeSet::new(), now);
        order.set_silent(&home(), BTreeSet::new(), now);
        assert_eq!(churn(&mut order, 4, now), [3, 4, 5, 3]);
    }
}
