//! Which nodes report that they have no path in the mesh, and so get no new pods.

use std::collections::BTreeSet;

use crate::cases::{EASY, homes};
use crate::world::{Fault, World};

/// The nodes that report it at any time in the next `millis`.
fn isolated(world: &mut World, millis: u64) -> Vec<usize> {
    let mut found = BTreeSet::new();
    world.run(world.now + millis, |world| {
        found.extend((0..world.agents.len()).filter(|id| world.agents[*id].is_isolated()));
    });
    found.into_iter().collect()
}

/// Drops UDP between these nodes and all others. They still reach the API.
fn block(world: &mut World, nodes: &[usize]) {
    for (a, b) in world.pairs().into_iter().filter(|(a, b)| nodes.contains(a) != nodes.contains(b)) {
        world.fault(a, b, Some(Fault::Cut));
    }
}

#[test]
fn only_the_smaller_part_is_isolated_and_only_while_it_has_no_path() {
    let cases: [(&[usize], &[usize]); 3] = [(&[1], &[1]), (&[1, 2], &[0]), (&[], &[])];
    for (home, expected) in cases {
        let mut world = homes(0, &[EASY]);
        home.iter().skip(1).for_each(|_| world.add(false, Some(0)));
        block(&mut world, home);
        assert_eq!(isolated(&mut world, 15_000), [0; 0], "{home:?}");
        assert_eq!(isolated(&mut world, 10_000), expected, "{home:?}");
        world.faults.clear();
        world.run(world.now + 7000, |_| ());
        assert_eq!(isolated(&mut world, 5000), [0; 0], "{home:?}");
    }
}

#[test]
fn a_node_whose_peers_are_dead_is_not_isolated() {
    let mut world = homes(0, &[EASY, EASY]);
    world.run(20_000, |_| ());
    (world.starts[0], world.starts[1]) = (u64::MAX, u64::MAX);
    assert_eq!(isolated(&mut world, 60_000), [0; 0], "their Nodes are still Ready");

    let mut world = homes(0, &[EASY, EASY]);
    block(&mut world, &[2]);
    assert_eq!(isolated(&mut world, 25_000), [2]);
    world.power_off(0);
    world.power_off(1);
    world.run(world.now + 3000, |_| ());
    assert_eq!(isolated(&mut world, 30_000), [0; 0], "their last reports are outdated");
}
