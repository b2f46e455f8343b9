//! When a world is at rest, both ends of a pair agree on the route between them, and so do the relays on it.

use crate::world::World;

pub(crate) fn broken(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    for (a, b) in world.pairs() {
        let (there, back) = (world.route(a, b), world.route(b, a));
        let relay = |route: &str| route.strip_prefix("via n").map(|id| id.parse::<usize>().unwrap());
        let agreed = match (relay(&there), relay(&back)) {
            (Some(first), Some(second)) if first != second => {
                relay(&world.route(first, b)) == Some(second) && relay(&world.route(second, a)) == Some(first)
            }
            (Some(relay), Some(_)) => world.route(relay, a) == "direct" && world.route(relay, b) == "direct",
            _ => there == back,
        };
        if !agreed {
            found.push(format!("n{a} has n{b} {there}, which has it {back}"));
        }
    }
    found
}
