//! Once a world without faults has settled, all nodes that are not behind a hard NAT reach each other directly.

use crate::world::World;

pub(crate) fn broken(world: &World) -> Vec<String> {
    let hard = |id: usize| world.site[id].is_some_and(|site| world.routers[site].rules.hard);
    let relayed =
        world.pairs().into_iter().filter(|&(a, b)| !hard(a) && !hard(b) && world.route(a, b) != "direct");
    relayed.map(|(a, b)| format!("n{a} has n{b} {} at {}", world.route(a, b), world.now)).collect()
}
