//! Invariant: while there is a working path between two nodes, traffic between their pods does not pause for longer
//! than a limit.

use std::collections::BTreeMap;

use crate::world::{TRAFFIC, World};

/// The limit for a change to a relay: three seconds, and the interval of the test traffic.
const BOUND: u64 = 3000 + 2 * TRAFFIC;
/// The limit after the only path between two nodes has recovered: five seconds.
const BACK: u64 = 5000 + 2 * TRAFFIC;
/// The limit for a new node: its first packet arrives within a second of its registration.
pub(crate) const FIRST: u64 = 1000 + 2 * TRAFFIC;

#[derive(Default)]
pub(crate) struct Silence {
    /// Since when each pair has had a working path.
    since: BTreeMap<(usize, usize), u64>,
    /// The longest silence in each direction, and when it was observed.
    pub(crate) longest: BTreeMap<(usize, usize), (u64, u64)>,
    /// The same, for the time from the recovery of a path until the first packet.
    pub(crate) back: BTreeMap<(usize, usize), (u64, u64)>,
}

impl Silence {
    pub(crate) fn look(&mut self, world: &World) {
        for (a, b) in world.pairs() {
            let started = world.now >= world.starts[a].max(world.starts[b]);
            if !started || !world.has_way(a, b) {
                self.since.remove(&(a, b));
                continue;
            }
            let since = *self.since.entry((a, b)).or_insert(world.now);
            for direction in [(a, b), (b, a)] {
                let last = world.arrived.get(&direction).copied().unwrap_or_default();
                let silent = world.now - last.max(since);
                let longest = if last < since { &mut self.back } else { &mut self.longest };
                let longest = longest.entry(direction).or_default();
                if silent > longest.0 {
                    *longest = (silent, world.now);
                }
            }
        }
    }

    pub(crate) fn broken(&self) -> Vec<String> {
        let over = self.longest.iter().filter(|(_, (silent, _))| *silent > BOUND);
        let over = over.chain(self.back.iter().filter(|(_, (silent, _))| *silent > BACK));
        over.map(|((from, to), (silent, at))| format!("n{from} to n{to} was silent for {silent} ms at {at}"))
            .collect()
    }
}
