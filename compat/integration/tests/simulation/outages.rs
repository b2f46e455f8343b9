//! What nodes know of each other, and which routes they take, when a node, a line or the API fails.

use std::net::Ipv4Addr;

use crate::invariants::silence::Silence;
use crate::nat::{Router, Rules};
use crate::world::{Fault, TRAFFIC, World};

/// The relay `n0` with the API, and `n1` and `n2` in one home, at rest. The seed shifts the phase of their probes.
fn home(seed: u64) -> World {
    let mut world = World::new(seed);
    world.add(true, None);
    let rules = Rules { hard: false, accepts: false, firewall: false };
    world.routers.push(Router::new(Ipv4Addr::new(198, 51, 100, 1), rules));
    world.add(false, Some(0));
    world.add(false, Some(0));
    world.run(30_000 + 100 * seed, |_| ());
    world
}

fn set_line(world: &mut World, fault: Option<Fault>) {
    world.away = fault.is_some();
    world.fault(0, 1, fault);
    world.fault(0, 2, fault);
}

/// Runs for `millis`, and returns after how long the view of `node` about `peer` changed, and to what.
pub(crate) fn changes(world: &mut World, millis: u64, node: usize, peer: usize) -> Vec<(u64, bool)> {
    let (start, mut last, mut found) = (world.now, world.agents[node].reaches(peer), Vec::new());
    world.run(start + millis, |world| {
        let view = world.agents[node].reaches(peer);
        if std::mem::replace(&mut last, view) != view {
            found.push((world.now - start, view.unwrap()));
        }
    });
    found
}

/// The longest pause of the traffic between the two nodes of the home in the next `millis`.
fn longest_pause(world: &mut World, millis: u64) -> u64 {
    let mut silence = Silence::default();
    world.run(world.now + millis, |world| silence.look(world));
    let pauses = silence.longest.iter().chain(&silence.back);
    pauses.filter(|(way, _)| matches!(way, (1, 2) | (2, 1))).map(|(_, (pause, _))| *pause).max().unwrap()
}

#[test]
fn a_dead_peer_is_unreachable_within_two_seconds_whatever_route_it_gets() {
    for seed in 0..20 {
        let mut world = home(seed);
        world.away = seed >= 10;
        world.starts[2] = u64::MAX;
        let found = changes(&mut world, 20_000, 1, 2);
        assert!(matches!(found[..], [(700..=2000, false)]), "seed {seed}: {found:?}");
    }
}

#[test]
fn a_line_that_works_one_way_or_flaps_is_not_used() {
    let mut world = home(0);
    set_line(&mut world, Some(Fault::Cut));
    world.faults.remove(&(0, 1));
    assert!(matches!(changes(&mut world, 5000, 1, 0)[..], [(_, false)]));
    let mut found = Vec::new();
    for fault in [None, Some(Fault::Cut)].repeat(20) {
        set_line(&mut world, fault);
        found.extend(changes(&mut world, 2500, 1, 0));
    }
    assert!(found.len() <= 4, "{found:?}");
}

#[test]
fn no_packet_is_lost_to_a_peer_that_is_reachable_again() {
    for seed in 0..10 {
        let mut world = home(seed);
        set_line(&mut world, Some(Fault::Cut));
        assert!(matches!(changes(&mut world, 4000 + 9100 * seed, 1, 0)[..], [(..=2000, false)]));
        set_line(&mut world, None);
        world.run(world.now + 20_000, |world| {
            for (a, b) in [(1, 0), (0, 1), (1, 2), (2, 1)] {
                let arrives = world.now - world.arrived[&(a, b)] <= TRAFFIC + 50;
                assert!(arrives || world.agents[a].reaches(b) == Some(false), "seed {seed}: n{a} to n{b}");
            }
        });
        assert_eq!(world.agents[1].reaches(0), Some(true));
    }
}

#[test]
fn a_home_that_boots_without_its_line_finds_itself_whatever_routes_it_saved() {
    for relayed in [[false, false], [true, false], [true, true]] {
        let mut world = home(0);
        let direct = world.nodes.clone();
        world.fault(1, 2, Some(Fault::Cut));
        world.run(40_000, |_| ());
        assert_eq!(world.route(1, 2), "via n0");
        world.fault(1, 2, None);
        set_line(&mut world, Some(Fault::Cut));
        for (id, relayed) in [1, 2].into_iter().zip(relayed) {
            world.agents[id].device.peers.clear();
            world.agents[id].begin_anew(world.now, if relayed { &world.nodes } else { &direct });
        }
        let pause = longest_pause(&mut world, 3000);
        assert!(pause <= 2000, "{relayed:?}: {pause} ms");
        assert_eq!(
            [0, 2].map(|peer| world.agents[1].reaches(peer)),
            [Some(false), Some(true)],
            "{relayed:?}"
        );
        assert!(longest_pause(&mut world, 90_000) <= TRAFFIC, "{relayed:?}");
        // The API still says that the two are relayed, and one of them reads that first.
        set_line(&mut world, None);
        world.agents[2].read(world.now, &world.nodes);
        assert!(longest_pause(&mut world, 20_000) <= TRAFFIC, "{relayed:?}");
        assert_eq!(world.route(1, 2), "direct");
    }
}

#[test]
fn a_failed_direct_path_is_relayed_without_the_api() {
    for seed in 0..10 {
        let mut world = home(seed);
        world.away = true;
        world.fault(1, 2, Some(Fault::Cut));
        assert!(longest_pause(&mut world, 30_000) <= 3500, "seed {seed}");
        assert_eq!(world.agents[1].reaches(2), Some(true));
        world.fault(1, 2, None);
        assert!(longest_pause(&mut world, 15_000) <= 1500, "seed {seed}");
        set_line(&mut world, Some(Fault::Cut));
        assert!(longest_pause(&mut world, 5000) <= TRAFFIC, "seed {seed}: it is direct again");
    }
}
