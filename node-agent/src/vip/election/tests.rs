//! Three nodes and a router on one segment, round by round.

use std::sync::Arc;

use litek8s_crds::VipAddress;
use litek8s_protocol::reachability::{Peer, PeerState};
use serde_json::json;

use super::*;
use crate::change::Change;
use crate::vip::candidates::Placements;
use crate::vip::vips;

const VIP: u8 = 50;
const ROUTER: u8 = 254;
const LAPTOP: u8 = 200;

fn ip(host: u8) -> IpAddr {
    [10, 99, 0, host].into()
}

/// The VipAddress on the first of these nodes, with the others as its successors. A node's name is its host number.
fn placement(order: &[u8]) -> Arc<VipAddress> {
    let on = |node: &u8| {
        json!({"node": node.to_string(), "interface": "eth0", "firewallMark": 1, "routeTable": 20_001,
            "routingPriority": 20_001, "endpoints": ["10.42.0.5"], "service": {"namespace": "shop", "name": "web"},
            "index": 1, "network": "home", "virtualCIDR": "10.99.0.50/24", "gatewayIP": ip(ROUTER), "egressEnabled": true})
    };
    let metadata = json!({"namespace": "shop", "name": "web-1", "uid": format!("on-{}", order[0])});
    let successors: Vec<_> = order[1..].iter().map(on).collect();
    serde_json::from_value(
        json!({"metadata": metadata, "spec": on(&order[0]), "status": {"successors": successors}}),
    )
    .unwrap()
}

#[derive(Default)]
struct Node {
    election: Election,
    own: Vec<Vip>,
    is_cut: bool,
}

impl Node {
    /// Applies a list of the API, which is empty without nodes in `order`.
    fn list(&mut self, number: u8, order: &[u8], now: Instant) {
        let (name, all) = (number.to_string(), Vec::from_iter((!order.is_empty()).then(|| placement(order))));
        self.own =
            all.iter().filter(|one| one.spec.node == name).map(|one| vips::read(one).unwrap()).collect();
        let mut placements = Placements::default();
        placements.apply(Change::Reset(all), &name);
        let candidates = placements.candidates(
            &name,
            &self.own,
            |node| [ip(node.parse().unwrap())].into(),
            |_| false,
            &BTreeMap::new(),
        );
        self.election.update(candidates, |one| placements.has_replaced(one), true, now);
    }

    fn restart(&mut self, in_kernel: &[IpAddr]) {
        self.election = Election::restore(self.election.candidates().cloned());
        self.election.observe(&in_kernel.iter().copied().collect());
    }

    fn holds(&self) -> bool {
        !self.election.select(&self.own).is_empty()
    }
}

struct Segment {
    /// The nodes that are switched on.
    nodes: BTreeMap<u8, Node>,
    /// The other hosts that answer probes, and one that sends a request of its own in the next round.
    hosts: Vec<u8>,
    talker: Option<u8>,
    has_mesh: bool,
}

impl Segment {
    /// The API has just gone silent.
    fn new(order: &[u8]) -> Self {
        let mut segment = Self { nodes: BTreeMap::new(), hosts: vec![ROUTER], talker: None, has_mesh: true };
        for &number in order {
            segment.node(number).list(number, order, Instant::now());
        }
        segment.run(2);
        segment
    }

    fn node(&mut self, number: u8) -> &mut Node {
        self.nodes.entry(number).or_default()
    }

    fn boot(&mut self, number: u8, saved: &[u8]) {
        self.nodes.remove(&number);
        self.node(number).list(number, saved, Instant::now());
        self.node(number).restart(&[]);
    }

    fn holders(&self) -> Vec<u8> {
        self.nodes.iter().filter(|(_, node)| node.holds()).map(|(number, _)| *number).collect()
    }

    fn round(&mut self) {
        let connected: Vec<u8> =
            self.nodes.iter().filter(|(_, node)| !node.is_cut).map(|(number, _)| *number).collect();
        let (holders, talker) = (self.holders(), self.talker.take());
        let peer = |number: u8| {
            let state = if connected.contains(&number) { PeerState::Reachable } else { PeerState::Absent };
            (number.to_string(), Peer::new(state, std::time::Instant::now(), true))
        };
        let view: Reachability = (1..=3).filter(|_| self.has_mesh).map(peer).collect();
        for (&number, node) in &mut self.nodes {
            node.election.choose_witnesses(&[]);
            let mut round = Round { probed: node.election.probes(), ..Round::default() };
            if let Some(probed) = round.probed.get("eth0").filter(|_| !node.is_cut) {
                let holder = holders.iter().find(|other| **other != number && connected.contains(other));
                let hosts = connected.iter().chain(&self.hosts).chain(holder.map(|_| &VIP)).copied().map(ip);
                let heard = hosts.filter(|host| probed.contains(host));
                round.overheard.insert("eth0".into(), talker.map(ip).into_iter().collect());
                round.heard.insert("eth0".into(), heard.collect());
                if let Some(&other) = holder {
                    node.election.claimed(ip(VIP), [other; 6], &[("eth0".into(), [number; 6])].into(), false);
                }
            }
            node.election.record(&round, &view, false);
        }
    }

    /// The holder after rounds in which there never were two, not even on a cut cable.
    fn run(&mut self, rounds: u32) -> Option<u8> {
        for _ in 0..rounds {
            self.round();
            assert!(self.holders().len() <= 1, "{:?}", self.holders());
        }
        self.holders().pop()
    }
}

#[test]
fn successors_follow_in_order_and_a_returning_node_takes_nothing_back() {
    for (has_mesh, rounds) in [(true, 6), (false, 22)] {
        let mut segment = Segment { has_mesh, ..Segment::new(&[1, 3, 2]) };
        assert_eq!(segment.run(100), Some(1));
        for (dead, next) in [(1, 3), (3, 2)] {
            segment.nodes.remove(&dead);
            assert_eq!(segment.run(rounds), Some(next));
        }
        segment.boot(1, &[1, 3, 2]);
        segment.node(2).restart(&[ip(VIP)]);
        assert_eq!((segment.run(0), segment.run(100)), (Some(2), Some(2)));
        segment.boot(2, &[1, 3, 2]);
        assert_eq!(segment.run(3), Some(1));
    }
}

#[test]
fn a_link_that_flaps_at_any_pace_leaves_one_holder() {
    for (down, up) in (1..16).flat_map(|down| (1..8).map(move |up| (down, up))) {
        let mut segment = Segment::new(&[1, 2, 3]);
        for (is_cut, rounds) in [(true, down), (false, up)].repeat(4) {
            segment.node(1).is_cut = is_cut;
            segment.run(rounds);
        }
        assert!(segment.run(30).is_some(), "{down} {up}");
    }
}

#[test]
fn nodes_that_boot_at_once_with_any_states_end_with_one_holder() {
    let orders = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];
    for (booted, states) in (1..=3).flat_map(|booted| (0..216).map(move |states| (booted, states))) {
        let mut segment = Segment::new(&[]);
        for (number, state) in (1..=booted).zip([states % 6, states / 6 % 6, states / 36]) {
            segment.boot(number, &orders[state]);
        }
        (0..60).for_each(|_| segment.round());
        let holder = segment.run(1);
        assert!(holder.is_some() && segment.run(30) == holder, "{booted} {states}");
    }
}

#[test]
fn a_vip_that_its_live_node_has_removed_is_not_taken() {
    let mut segment = Segment::new(&[1, 2, 3]);
    segment.node(1).list(1, &[], Instant::now());
    assert_eq!(segment.run(100), None);
}

#[test]
fn a_home_without_its_router_keeps_its_vip_for_an_hour() {
    for order in [&[1][..], &[1, 2]] {
        let mut segment = Segment::new(order);
        segment.hosts.clear();
        assert!((0..7200).all(|_| segment.run(1) == Some(1)));
        order.iter().for_each(|number| segment.boot(*number, order));
        assert_eq!(segment.run(3), Some(1));
        assert!(segment.node(1).election.is_connected(), "its address would expire");
    }
}

#[test]
fn a_node_that_hears_nobody_waits_until_a_client_shows_up() {
    let mut segment = Segment { hosts: vec![LAPTOP], ..Segment::new(&[]) };
    segment.boot(1, &[1, 2]);
    assert_eq!(segment.run(100), None);
    segment.talker = Some(LAPTOP);
    assert_eq!((segment.run(4), segment.run(100)), (Some(1), Some(1)));
}

#[test]
fn a_takeover_lasts_until_the_controller_has_decided() {
    for (decision, after, holds) in
        [(&[2, 3][..], 1, true), (&[3, 2], 1, false), (&[3], 1, false), (&[], 9, true), (&[], 10, false)]
    {
        let (mut segment, start) = (Segment::new(&[1, 2, 3]), Instant::now());
        segment.nodes.remove(&1);
        assert_eq!(segment.run(6), Some(2));
        let node = segment.node(2);
        for listed in [&[1, 2, 3][..], &[]] {
            node.list(2, listed, start);
            assert_eq!(node.election.takeovers().next().unwrap().uid, "on-1");
        }
        node.list(2, decision, start + Duration::from_secs(after));
        assert_eq!(node.holds(), holds, "{decision:?} after {after} s");
        assert!(
            node.election.select(&node.own).iter().all(|vip| vip.endpoints.len() == 1),
            "egress is interrupted"
        );
    }
}

#[test]
fn a_vip_is_back_in_the_first_round_after_a_silent_switch() {
    let mut segment = Segment::new(&[1, 2, 3]);
    segment.nodes.values_mut().for_each(|node| node.is_cut = true);
    assert_eq!(segment.run(16), None);
    assert!(segment.node(1).election.awaits_link() && !segment.node(2).election.awaits_link());
    segment.nodes.values_mut().for_each(|node| node.is_cut = false);
    assert_eq!((segment.run(1), segment.run(100)), (Some(1), Some(1)));
}

#[test]
fn a_longer_timeout_of_the_network_delays_holder_and_successors() {
    let mut segment = Segment::new(&[1, 2, 3]);
    for entry in segment.nodes.values_mut().flat_map(|node| node.election.entries.values_mut()) {
        entry.candidate.failover_timeout = Duration::from_secs(10);
    }
    for is_cut in [true, false, true] {
        segment.node(1).is_cut = is_cut;
        assert!((0..20).all(|_| segment.run(1) == Some(1)));
    }
    assert_eq!(segment.run(6), Some(2));
}
