//! An event between two nodes does not affect other pairs: they keep their sessions, and their packets arrive without a
//! pause.

use std::collections::BTreeMap;

use crate::agent::key;
use crate::world::{TRAFFIC, World};

/// The sessions of all pairs except one.
pub(crate) struct Undisturbed {
    but: (usize, usize),
    sessions: BTreeMap<(usize, usize), Option<u64>>,
    slow: BTreeMap<(usize, usize), u64>,
}

impl Undisturbed {
    pub(crate) fn new(world: &World, but: (usize, usize)) -> Self {
        Self { but, sessions: sessions(world, but), slow: BTreeMap::new() }
    }

    pub(crate) fn look(&mut self, world: &World) {
        for (a, b) in world.pairs().into_iter().filter(|pair| *pair != self.but) {
            for direction in [(a, b), (b, a)] {
                let silent = world.now - world.arrived.get(&direction).copied().unwrap_or_default();
                if silent > 2 * TRAFFIC + 100 {
                    self.slow.insert(direction, silent);
                }
            }
        }
    }

    pub(crate) fn broken(&self, world: &World) -> Vec<String> {
        let mut found: Vec<String> = self
            .slow
            .iter()
            .map(|((from, to), silent)| format!("n{from} to n{to} paused for {silent} ms"))
            .collect();
        if sessions(world, self.but) != self.sessions {
            found.push("sessions of others were made anew".to_owned());
        }
        found
    }
}

fn sessions(world: &World, but: (usize, usize)) -> BTreeMap<(usize, usize), Option<u64>> {
    let of = |(a, b): (usize, usize)| world.agents[a].device.peers.get(&key(b)).and_then(|peer| peer.session);
    let others = world.pairs().into_iter().filter(|pair| *pair != but && world.linked(pair.0, pair.1));
    others.map(|pair| (pair, of(pair))).collect()
}
