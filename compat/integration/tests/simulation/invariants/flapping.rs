//! The route between two nodes changes only when something happened to that pair.

use crate::world::World;

/// The changes allowed at the start: unknown, relay, direct, and another relay that became reachable later.
const AT_START: usize = 4;
/// The changes allowed for each event: to another route and back, and an attempt that failed on a lossy path.
const EACH: usize = 6;

pub(crate) fn broken(world: &World, happened: usize) -> Vec<String> {
    let most = AT_START + EACH * happened;
    let over = world.changes.iter().filter(|(_, changes)| changes.len() > most);
    over.map(|((a, b), changes)| format!("n{a}–n{b} changed {} times: {changes:?}", changes.len())).collect()
}
