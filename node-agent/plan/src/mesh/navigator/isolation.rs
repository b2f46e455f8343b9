//! Whether this node, and not its peers, is what is cut off from the mesh. Times are in milliseconds.
//!
//! Lost probes do not show which end has failed. So a node counts as isolated only if a larger group of live nodes
//! reports the same failure through the API. The largest group never does, nor a node whose peers or relays are dead.

use std::collections::BTreeSet;

use litek8s_crds::PathState;

use super::Navigator;

/// How long the evidence has to last: longer than a start, or than reports are outdated after an outage.
const ISOLATION_TIMEOUT: u64 = 15_000;
/// The interval at which it is examined.
const CHECK_INTERVAL: u64 = 1000;

/// The evidence so far.
#[derive(Debug, Clone, Default)]
pub(super) struct Isolation {
    ready: BTreeSet<String>,
    larger_group: Vec<String>,
    checked: u64,
    /// For how long there has been such a group, without the time for which this agent was stalled.
    duration: u64,
}

impl Navigator {
    /// Updates the names of the nodes that are `Ready`. The reports of others may be outdated.
    pub fn set_ready(&mut self, ready: BTreeSet<String>) {
        self.isolation.ready = ready;
    }

    pub(super) fn is_ready(&self, node: &str) -> bool {
        self.isolation.ready.contains(node)
    }

    /// The larger part of the mesh, ordered by name, if this node has had no path to it for 15 s; otherwise empty.
    pub fn isolated_from(&self) -> &[String] {
        let lasts = self.isolation.duration >= ISOLATION_TIMEOUT;
        // Without peers nothing is polled, so the evidence is outdated.
        if lasts && !self.pairs.is_empty() { &self.isolation.larger_group } else { &[] }
    }

    pub(super) fn check_isolation(&mut self, now: u64) {
        let elapsed = now.saturating_sub(self.isolation.checked);
        if elapsed < CHECK_INTERVAL {
            return;
        }
        let group: Vec<String> = self.larger_group().into_iter().flatten().cloned().collect();
        let isolation = &mut self.isolation;
        isolation.duration =
            if group.is_empty() { 0 } else { isolation.duration + elapsed.min(2 * CHECK_INTERVAL) };
        (isolation.larger_group, isolation.checked) = (group, now);
    }

    /// Connected nodes that have no path to this one, and outnumber those that it reaches. A relay breaks a tie.
    fn larger_group(&self) -> Option<BTreeSet<&String>> {
        let reports = |node: &str, peer: &str| self.members.get(node).map(|node| node.reports.state(peer));
        let (mut lost, mut reached) = (BTreeSet::new(), BTreeSet::from([&self.own.name]));
        for (name, pair) in &self.pairs {
            if pair.delivery.works != Some(false) {
                reached.insert(name);
            } else if self.isolation.ready.contains(name)
                && reports(name, &self.own.name) == Some(PathState::Unreachable)
            {
                lost.insert(name);
            }
        }
        let has_relay = |group: &BTreeSet<&String>| group.iter().any(|node| self.relays.contains(*node));
        let rank = |group: &BTreeSet<&String>| (group.len(), has_relay(group));
        let linked = |a: &str, b: &str| [reports(a, b), reports(b, a)] == [Some(PathState::Direct); 2];
        while let Some(first) = lost.pop_first() {
            let (mut group, mut unvisited) = (BTreeSet::new(), vec![first]);
            while let Some(node) = unvisited.pop() {
                group.insert(node);
                let neighbours: Vec<&String> =
                    lost.iter().copied().filter(|other| linked(node, other)).collect();
                unvisited.extend(neighbours.into_iter().filter(|other| lost.remove(other)));
            }
            // Otherwise both are parts of one mesh that only lacks a relay, and each node might blame itself.
            let is_apart = || !group.iter().any(|a| reached.iter().any(|b| linked(a, b)));
            let relays_failed = !self.relays.is_empty() && !has_relay(&group) && !has_relay(&reached);
            if rank(&group) > rank(&reached) && !relays_failed && is_apart() {
                return Some(group);
            }
        }
        None
    }
}
