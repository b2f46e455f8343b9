//! When a node is given up, and which connections that ends.

use std::net::SocketAddr;

use litek8s_kernel::{InboundConnection, OpenConnection};
use litek8s_liveness::Verdict;
use litek8s_protocol::reachability::{Peer, PeerState};
use serde_json::json;

use super::gateways::Gateway;
use super::selection::MAX_CONNECTIONS;
use super::*;
use crate::client_gateways::THROUGH;

const SECOND: Duration = Duration::from_secs(1);

fn node(name: &str, number: u8, verdict: Option<Verdict>) -> Seen {
    Seen {
        name: name.to_owned(),
        pod_networks: vec![format!("10.42.{number}.0/24").parse().unwrap()],
        addresses: vec![format!("192.0.2.{number}/32").parse().unwrap()],
        verdict,
        is_ready: true,
    }
}

/// The node `a` as this node's probes and the servers see it.
struct World {
    silences: Silences,
    now: Instant,
    servers_answer: bool,
}

impl World {
    fn new() -> Self {
        let mut world = Self { silences: Silences::default(), now: Instant::now(), servers_answer: true };
        world.answers();
        world
    }

    fn answers(&mut self) {
        assert_eq!(self.given_up_after(1, PeerState::Reachable, &[node("a", 1, None)]), None);
    }

    /// After how many seconds in this state `a` is given up, if it is within the `limit`.
    fn given_up_after(&mut self, limit: u64, state: PeerState, nodes: &[Seen]) -> Option<u64> {
        // The mesh forgets a deleted Node.
        let probed = nodes.iter().filter(|node| node.name == "a");
        let view: Reachability =
            probed.map(|node| (node.name.clone(), Peer::new(state, self.now.into_std(), true))).collect();
        (0..=limit).find(|_| {
            self.now += SECOND;
            self.silences.update(nodes.to_vec(), &view, self.servers_answer, SECOND, self.now);
            self.silences.given_up().any(|(name, _)| name == "a")
        })
    }
}

#[test]
fn a_node_is_given_up_when_the_servers_and_this_nodes_probes_agree() {
    use PeerState::{Absent, Reachable, Unknown, Unreachable};
    let (dead, cut_off) = (Some(Verdict::Dead), Some(Verdict::CutOff));
    for (what, state, nodes, servers_answer, expected) in [
        ("dead", Absent, vec![node("a", 1, dead)], true, Some(10)),
        ("dead in another site", Unreachable, vec![node("a", 1, dead)], true, Some(10)),
        ("alone in its site", Unreachable, vec![node("a", 1, cut_off)], true, Some(10)),
        ("with its site", Unreachable, vec![node("a", 1, cut_off), node("b", 2, cut_off)], true, Some(15)),
        ("not ready", Unreachable, vec![Seen { is_ready: false, ..node("a", 1, None) }], true, Some(10)),
        ("deleted", Unknown, vec![node("b", 2, None)], true, Some(10)),
        ("deleted, and its network is reused", Unknown, vec![node("b", 1, None)], true, None),
        ("absent without a server", Absent, vec![node("a", 1, None)], false, Some(10)),
        ("silent without a server", Unreachable, vec![node("a", 1, None)], false, Some(40)),
        ("only this node misses it", Absent, vec![node("a", 1, Some(Verdict::Reachable))], true, None),
        ("only the servers miss it", Reachable, vec![node("a", 1, cut_off)], true, None),
    ] {
        let mut world = World { servers_answer, ..World::new() };
        assert_eq!(world.given_up_after(300, state, &nodes), expected, "{what}");
    }
}

#[test]
fn a_short_silence_resets_nothing_and_makes_the_next_one_count_later_for_ten_minutes() {
    let (mut world, dead) = (World::new(), [node("a", 1, Some(Verdict::Dead))]);
    assert_eq!(world.given_up_after(8, PeerState::Absent, &dead), None);
    world.answers();
    assert!(!world.silences.is_pending());
    for _ in 0..2 {
        assert_eq!(world.given_up_after(60, PeerState::Absent, &dead), Some(12), "a death is no flap");
        world.answers();
    }
    world.now += Duration::from_mins(10);
    assert_eq!(world.given_up_after(60, PeerState::Absent, &dead), Some(10));
}

#[test]
fn a_verdict_from_this_nodes_own_outage_has_time_to_end() {
    let mut world = World { servers_answer: false, ..World::new() };
    assert_eq!(world.given_up_after(30, PeerState::Unreachable, &[node("a", 1, None)]), None);
    world.servers_answer = true;
    assert_eq!(
        world.given_up_after(30, PeerState::Unreachable, &[node("a", 1, Some(Verdict::CutOff))]),
        Some(4)
    );
}

#[test]
fn a_nodes_own_address_counts_only_on_this_lan_and_a_deleted_node_is_forgotten() {
    for (state, count) in [(PeerState::Absent, 2), (PeerState::Unreachable, 1)] {
        let mut world = World::new();
        world.given_up_after(60, state, &[node("a", 1, Some(Verdict::Dead))]);
        assert_eq!(Vec::from_iter(world.silences.given_up().map(|(_, networks)| networks.len())), [count]);
        (0..60).for_each(|_| _ = world.given_up_after(0, state, &[]));
        assert!(!world.silences.is_pending() && world.silences.given_up().next().is_none());
    }
}

fn connection(port: u16, dialled: &str, server: &str) -> OpenConnection {
    let client = SocketAddr::new([10, 42, 0, 5].into(), port);
    let to = |ip: &str| InboundConnection::new(client, SocketAddr::new(ip.parse().unwrap(), 80));
    OpenConnection { original: to(dialled), translated: to(server), is_answered: true, mark: 0 }
}

fn lost() -> Lost {
    let gateway = |network: &str, has_clients| Gateway { destination: network.parse().unwrap(), has_clients };
    let gateways = vec![gateway("172.30.0.0/16", false), gateway("0.0.0.0/0", true)];
    [("a".to_owned(), LostNode { networks: vec!["10.42.1.0/24".parse().unwrap()], gateways })].into()
}

#[test]
fn only_connections_that_lead_nowhere_are_ended_and_a_returned_node_keeps_its_new_ones() {
    let all = [
        connection(0, "10.43.0.9", "10.42.1.7"),
        connection(1, "10.42.1.7", "10.42.1.7"),
        OpenConnection { is_answered: false, ..connection(2, "203.0.113.10", "10.42.1.7") },
        connection(3, "10.43.0.9", "10.42.2.7"),
        connection(4, "172.30.0.1", "172.30.0.1"),
        connection(5, "172.30.0.2", "172.30.0.2"),
        OpenConnection { mark: THROUGH, ..connection(6, "198.51.100.1", "198.51.100.1") },
        connection(7, "198.51.100.1", "198.51.100.1"),
    ];
    let ports = |swept: &[&str]| {
        let mut selection = Selection::new(&lost(), &swept.iter().map(|name| (*name).to_owned()).collect());
        all.iter().for_each(|one| selection.add(one, |address| address == all[4].original.service.ip()));
        let ended = Vec::from_iter(selection.ended.iter().map(|one| one.original.client.port()));
        (ended, Vec::from_iter(selection.rerouted.keys().map(|one| one.client.port())))
    };
    assert_eq!(ports(&[]), (vec![0, 1, 2, 4], vec![5, 6]));
    assert_eq!(ports(&["a"]), (vec![2], vec![]));
}

#[test]
fn a_flood_of_connections_is_taken_in_portions() {
    let mut selection = Selection::new(&lost(), &BTreeSet::new());
    for port in 0..20_000 {
        for server in ["10.42.1.7", "172.30.0.2"] {
            selection.add(&connection(port, server, server), |_| false);
        }
    }
    assert!(selection.is_full());
    assert_eq!([selection.ended.len(), selection.rerouted.len()], [MAX_CONNECTIONS; 2]);
}

#[test]
fn a_gateway_is_remembered_for_a_while_after_its_route_was_deleted() {
    let (destination, metadata) = ("172.30.0.0/16", json!({"name": "office"}));
    let spec = json!({"destinationCIDR": destination, "routeTable": 200, "routingPriority": 100,
        "podSelector": {"matchLabels": {}}, "gateway": "office", "node": "a", "podIP": "10.42.1.7",
        "pod": {"namespace": "default", "name": "vpn"}});
    let object = json!({"metadata": metadata, "spec": spec});
    let gateways = [Arc::<VipGateway>::new(serde_json::from_value(object.clone()).unwrap())];
    let routes = [Arc::<VipRoute>::new(serde_json::from_value(object).unwrap())];
    let (mut nodes, start) = (GatewayNodes::default(), Instant::now());
    for (seconds, routes, count) in [(0, &routes[..], 1), (1000, &[], 1), (1060, &[], 1), (1100, &[], 0)] {
        nodes.update(routes, start + SECOND * seconds);
        assert_eq!((nodes.of("a", &gateways).len(), nodes.of("b", &gateways).len()), (count, 0), "{seconds}");
    }
}
