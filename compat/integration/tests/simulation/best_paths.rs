//! Worlds with every kind of path: trusted LANs, routers that loop packets back, and lines without UDP. Times are in
//! milliseconds.

use std::net::Ipv4Addr;

use litek8s_crds::PathKind;

use crate::agent::{key, pod};
use crate::cases::{EASY, HARD, homes};
use crate::invariants::silence::Silence;
use crate::invariants::{agreement, best, loops};
use crate::nat::Router;
use crate::world::{Fault, Outage, TRAFFIC, World};

/// Runs the world of a seed: homes of all kinds, to which things happen and are repaired. Returns what is wrong at the end.
pub(crate) fn run(seed: u64) -> Vec<String> {
    let mut world = World::new(seed);
    world.add(true, None);
    world.label(0, "server", true);
    let mut homes = Vec::new();
    for site in 0..2 {
        let rules = if world.random.chance(25) { HARD } else { EASY };
        world.routers.push(Router::new(Ipv4Addr::new(198, 51, 100, 1 + u8::try_from(site).unwrap()), rules));
        world.routers[site].hairpins = world.random.chance(60);
        let (first, is_trusted) = (world.agents.len(), world.random.chance(50));
        (0..2 - site).for_each(|_| world.add(false, Some(site)));
        (first..world.agents.len()).for_each(|id| world.label(id, "trusted", is_trusted));
        homes.push(first..world.agents.len());
    }
    wait(&mut world, 20_000);
    let mut events = Vec::new();
    for _ in 0..2 {
        let (event, home) = (world.random.below(4), homes[usize::from(world.random.chance(50))].clone());
        match event {
            0 => world.fault(1, 2, Some(Fault::Lan)),
            1 => world.fault(1, 2, Some(Fault::Plain)),
            _ => home.clone().for_each(|id| world.lines[id].blocks_udp ^= true),
        }
        events.push(format!("at {} ms: event {event} in {home:?}", world.now));
        let duration = 5000 + 50 * world.random.below(600);
        wait(&mut world, duration);
        world.faults.clear();
    }
    // Hole punching pauses for longer after each attempt that has failed.
    for _ in 0..30 {
        wait(&mut world, 10_000);
        if best::broken(&world).is_empty() {
            break;
        }
    }
    let mut found = [best::broken(&world), loops::broken(&world), agreement::broken(&world)].concat();
    if !found.is_empty() {
        found.extend(events);
    }
    found
}

fn wait(world: &mut World, millis: u64) {
    world.run(world.now + millis, |_| ());
}

/// Runs until `is_reached`, for at most `limit`, and returns the longest pause of the traffic from `n1` to `n2` meanwhile.
fn until(world: &mut World, limit: u64, what: &str, is_reached: impl Fn(&World) -> bool) -> u64 {
    let (end, mut longest) = (world.now + limit, 0);
    while !is_reached(world) {
        assert!(world.now < end, "not {what} at {}: {:?}", world.now, world.nodes);
        longest = longest.max(longest_pause(world, 100));
    }
    longest
}

fn longest_pause(world: &mut World, millis: u64) -> u64 {
    let mut longest = 0;
    world.run(world.now + millis, |world| {
        for way in [(1, 2), (2, 1)] {
            longest = longest.max(world.now - world.arrived.get(&way).copied().unwrap_or_default());
        }
    });
    longest
}

fn has_kind(world: &World, a: usize, b: usize, kind: PathKind) -> bool {
    world.route(a, b) == "direct" && [world.agents[a].kind(b), world.agents[b].kind(a)] == [Some(kind); 2]
}

/// The server `n0`, and `n1` and `n2` behind one router that loops packets back.
fn neighbours(seed: u64) -> World {
    let mut world = homes(seed, &[EASY]);
    world.routers[0].hairpins = true;
    world.add(false, Some(0));
    world.label(0, "server", true);
    wait(&mut world, 30_000 + 350 * seed);
    world
}

#[test]
fn neighbours_return_from_their_router_to_the_lan_in_the_same_session() {
    for seed in 0..10 {
        let mut world = neighbours(seed);
        world.fault(1, 2, Some(Fault::Lan));
        until(&mut world, 60_000, "through the router", |world| has_kind(world, 1, 2, PathKind::Hairpin));
        wait(&mut world, 20_000);
        let session = |world: &World| world.agents[1].device.peers[&key(2)].session;
        let before = session(&world);
        world.fault(1, 2, None);
        let pause = until(&mut world, 20_000, "on the LAN", |world| has_kind(world, 1, 2, PathKind::Lan));
        assert!(pause.max(longest_pause(&mut world, 30_000)) <= TRAFFIC, "seed {seed}");
        assert!(has_kind(&world, 1, 2, PathKind::Lan) && session(&world) == before, "seed {seed}");
    }
}

#[test]
fn a_trusted_lan_is_routed_while_both_nodes_trust_it_and_it_passes_the_packets() {
    for seed in 0..5 {
        let mut world = neighbours(seed);
        let is_routed = |world: &World| has_kind(world, 1, 2, PathKind::Routed);
        world.label(1, "trusted", true);
        wait(&mut world, 5000);
        assert!(world.agents[1].lane(2).is_none() && world.agents[2].lane(1).is_none());
        (0..3).for_each(|id| world.label(id, "trusted", true));
        assert!(until(&mut world, 5000, "routed", is_routed) <= TRAFFIC, "seed {seed}");
        assert!(world.agents[1].lane(0).is_none(), "it is not a neighbour");

        wait(&mut world, 1000);
        world.agents[1].begin_anew(world.now, &world.nodes);
        world.agents[1].read(world.now, &world.nodes);
        world.run(world.now + 5000, |world| assert!(is_routed(world), "seed {seed}: after a restart"));

        world.fault(1, 2, Some(Fault::Plain));
        assert!(longest_pause(&mut world, 10_000) <= 2000 + TRAFFIC && !is_routed(&world), "seed {seed}");
        assert!(world.nodes[1].get("paths").contains("unanswered"));
        world.fault(1, 2, None);
        assert!(until(&mut world, 10_000, "routed again", is_routed) <= TRAFFIC, "seed {seed}");
        world.label(2, "trusted", false);
        assert!(longest_pause(&mut world, 5000) <= 1000 + TRAFFIC, "seed {seed}");
        assert!(has_kind(&world, 1, 2, PathKind::Lan), "seed {seed}");
    }
}

#[test]
fn a_node_without_udp_is_relayed_over_tls_and_returns_without_a_pause() {
    for seed in 0..10 {
        let mut world = homes(seed, &[EASY, EASY]);
        world.label(0, "server", true);
        wait(&mut world, 30_000 + 350 * seed);
        world.lines[1].blocks_udp = true;
        assert!(longest_pause(&mut world, 30_000) <= 12_000, "seed {seed}");
        assert!(has_kind(&world, 0, 1, PathKind::Tls) && world.route(1, 2) == "via n0", "seed {seed}");
        assert!(!world.nodes.iter().any(|node| node.get("peers").contains("127.0.0.1")));
        let writes = world.writes;
        assert!(
            longest_pause(&mut world, 60_000) <= 2 * TRAFFIC && !world.agents[1].is_isolated(),
            "seed {seed}"
        );
        assert!(has_kind(&world, 0, 1, PathKind::Tls) && world.writes - writes < 40, "seed {seed}");

        world.lines[1].blocks_udp = false;
        let pause = until(&mut world, 35_000, "on UDP", |world| !world.has_tls_link(1));
        assert!(pause <= 3 * TRAFFIC && has_kind(&world, 0, 1, PathKind::Udp), "seed {seed}: {pause} ms");
    }
}

#[test]
fn a_node_without_udp_leaves_a_dead_or_cut_off_server_with_and_without_the_api() {
    for seed in 0..8 {
        let (is_dead, is_away) = (seed % 2 == 0, seed % 4 < 2);
        let mut world = homes(seed, &[EASY, EASY]);
        (0..2).for_each(|_| world.add(true, None));
        [0, 3, 4].into_iter().for_each(|id| world.label(id, "server", true));
        world.lines[1].blocks_udp = true;
        wait(&mut world, 30_000 + 350 * seed);
        let used: usize = world.route(1, 2).strip_prefix("via n").unwrap().parse().unwrap();
        let others = Vec::from_iter([0, 2, 3, 4].into_iter().filter(|id| *id != used));
        assert!(
            others.iter().all(|id| world.route(1, *id) == world.route(1, 2)),
            "seed {seed}: one connection"
        );

        world.away = is_away;
        if is_dead {
            world.starts[used] = u64::MAX;
        } else {
            others.iter().for_each(|id| world.fault(used, *id, Some(Fault::Cut)));
        }
        world.run(world.now + 20_000, |world| {
            for way in others.iter().flat_map(|id| [(1, *id), (*id, 1)]) {
                let pause = world.now - world.arrived[&way];
                assert!(pause <= 5000, "seed {seed}: {way:?} at {}", world.now);
            }
        });
    }
}

#[test]
fn an_outage_of_the_line_does_not_end_on_tls() {
    for (seed, duration) in (0..).zip([3000, 8000, 20_000, 35_000]) {
        let mut world = neighbours(seed);
        world.lines[1].outage = Some((Outage::Line, world.now + duration));
        world.lines[1].reconnects = world.now + duration;
        world.run(world.now + duration + 20_000, |world| {
            assert_ne!(world.agents[1].kind(0), Some(PathKind::Tls), "{duration} ms, at {}", world.now);
        });
        assert!(has_kind(&world, 0, 1, PathKind::Udp) && !world.has_tls_link(1), "{duration} ms");
    }
}

/// Two relayed homes at rest, the relay that they use, and the other one.
fn two_relays(seed: u64) -> (World, usize, usize) {
    let mut world = homes(seed, &[HARD, HARD]);
    world.add(true, None);
    wait(&mut world, 40_000);
    if world.route(1, 2) == "via n0" { (world, 0, 3) } else { (world, 3, 0) }
}

#[test]
fn a_pair_leaves_a_slow_or_lossy_relay_and_stays_on_the_other() {
    for (seed, is_slow) in (0..6).zip([true, false].repeat(3)) {
        let (mut world, used, other) = two_relays(seed);
        if is_slow {
            world.lines[used].delay = 300;
        } else {
            [1, 2].into_iter().for_each(|id| world.fault(id, used, Some(Fault::Loss(8))));
        }
        until(&mut world, 180_000, "moved", |world| world.route(1, 2) == format!("via n{other}"));
        let changes = world.changes[&(1, 2)].len();
        wait(&mut world, 120_000);
        assert_eq!(world.changes[&(1, 2)].len(), changes, "seed {seed}: {:?}", world.changes[&(1, 2)]);
    }
}

#[test]
fn relays_of_nearly_equal_quality_cause_no_flapping() {
    let (mut world, used, other) = two_relays(0);
    let (changes, mut silence) = (world.changes[&(1, 2)].len(), Silence::default());
    for round in 0..8 {
        let (slower, faster) = if round % 2 == 0 { (used, other) } else { (other, used) };
        (world.lines[slower].delay, world.lines[faster].delay) = (30, 0);
        world.run(world.now + 45_000, |world| silence.look(world));
    }
    assert_eq!((world.changes[&(1, 2)].len(), silence.broken()), (changes, Vec::new()));
}

#[test]
fn a_transfer_that_stalls_has_the_mtu_checked_at_once() {
    for (seed, rules) in (0..8).zip([EASY, HARD].repeat(4)) {
        let mut world = homes(seed, &[rules, rules]);
        wait(&mut world, 40_000);
        for _ in 0..100 + 13 * seed {
            world.agents[1].device.count_sent(pod(2), 50_000);
            wait(&mut world, 50);
        }
        [0, 2].into_iter().for_each(|peer| world.fault(1, peer, Some(Fault::Hole)));
        // TCP's fourth retransmission comes after 3 s.
        until(&mut world, 2900, "smaller", |world| world.agents[1].mtu(2) == 1312);
    }
}
