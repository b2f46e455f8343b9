//! No packet visits a node twice.

use crate::world::World;

pub(crate) fn broken(world: &World) -> Vec<String> {
    world.loops.iter().take(3).cloned().collect()
}
