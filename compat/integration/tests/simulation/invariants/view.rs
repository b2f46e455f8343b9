//! A node's view of a peer follows what happens to the packets between their pods.

use std::collections::BTreeMap;

use crate::world::{TRAFFIC, World};

/// How long a peer may count as reachable while nothing arrives.
const DETECTION: u64 = 3000;
/// How long it may count as unreachable while everything arrives: the longest proof of a flapping route.
const RECOVERY: u64 = 8000;

#[derive(Default)]
pub(crate) struct View {
    /// When the view of each node about each peer last was right.
    right: BTreeMap<(usize, usize), u64>,
    wrong: BTreeMap<(usize, usize), String>,
}

impl View {
    pub(crate) fn look(&mut self, world: &World) {
        for (a, b) in world.pairs().into_iter().flat_map(|(a, b)| [(a, b), (b, a)]) {
            let arrives = |way: &(usize, usize)| {
                world.arrived.get(way).is_some_and(|at| world.now <= at + TRAFFIC + 100)
            };
            let ways = [(a, b), (b, a)];
            let works = ways.iter().all(arrives);
            let view = world.agents[a].reaches(b);
            let right = self.right.entry((a, b)).or_default();
            if works == (view == Some(true)) {
                *right = world.now;
            } else if world.now > *right + if works { RECOVERY } else { DETECTION } {
                self.wrong.insert((a, b), format!("n{a} has n{b} as {view:?} from {right} to {}", world.now));
            }
        }
    }

    pub(crate) fn broken(&self) -> Vec<String> {
        self.wrong.values().cloned().collect()
    }
}
