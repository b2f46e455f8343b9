//! The desired state of a node's mesh.

use super::*;
use crate::PeerKey;

pub(crate) fn node(number: u8) -> MeshNode {
    MeshNode {
        name: format!("node-{number}"),
        key: PeerKey([number; 32]),
        pod_cidrs: vec![format!("10.42.{number}.0/24").parse().unwrap()],
        candidates: Default::default(),
        created: i64::from(number),
    }
}

pub(crate) fn facts() -> MeshFacts {
    let own = Own {
        name: "node-1".to_owned(),
        key: PeerKey([1; 32]),
        pod_cidrs: node(1).pod_cidrs,
        port: 51820,
        link_mtu: 1500,
        relay: false,
        created: 1,
    };
    MeshFacts {
        own,
        nodes: vec![node(2), node(3), node(4)],
        routes: BTreeMap::new(),
        aims: BTreeMap::new(),
        hushed: Default::default(),
        rewritten: BTreeMap::new(),
        path_mtus: BTreeMap::new(),
        gateways: BTreeMap::new(),
        missing: Default::default(),
    }
}

fn allowed(mesh: &Mesh, number: u8) -> Vec<String> {
    mesh.peers[&PeerKey([number; 32])].allowed_ips.iter().map(ToString::to_string).collect()
}

fn via(node: u8, relay: u8) -> (String, Route) {
    (format!("node-{node}"), Route::Via(format!("node-{relay}").into()))
}

#[test]
fn a_direct_peer_has_its_probe_address_and_its_pods() {
    let (mesh, rejected) = compile(&facts());
    assert_eq!(rejected, []);
    assert_eq!(allowed(&mesh, 2), ["10.42.2.0/24", "10.42.2.254/32"]);
    let addresses: Vec<_> = mesh.device.addresses.iter().map(ToString::to_string).collect();
    assert_eq!((mesh.device.mtu, addresses), (1420, vec!["10.42.1.1".to_owned(), "10.42.1.254".to_owned()]));
    let route = &mesh.routes[&"10.42.2.0/24".parse().unwrap()];
    assert_eq!(route.source.unwrap().to_string(), "10.42.1.1", "peers accept it on every way");
}

#[test]
fn a_relayed_peer_keeps_its_probe_address_alone_and_the_relay_carries_its_pods() {
    let mut facts = facts();
    facts.routes.extend([via(2, 3)]);
    let (mesh, _) = compile(&facts);
    assert_eq!(allowed(&mesh, 2), ["10.42.2.254/32"]);
    assert_eq!(allowed(&mesh, 3), ["10.42.2.0/24", "10.42.3.0/24", "10.42.3.254/32"]);
    let (direct, _) = compile(&super::tests::facts());
    assert_eq!(mesh.routes, direct.routes, "the kernel's routes are the same, WireGuard chooses the peer");
}

#[test]
fn a_relay_that_is_no_peer_carries_nothing() {
    let mut facts = facts();
    facts.routes.extend([via(2, 9), ("node-3".to_owned(), Route::Unreachable)]);
    let (mesh, _) = compile(&facts);
    assert_eq!(allowed(&mesh, 2), ["10.42.2.0/24", "10.42.2.254/32"]);
    assert_eq!(allowed(&mesh, 3), ["10.42.3.0/24", "10.42.3.254/32"]);
}

#[test]
fn the_destination_of_a_gateway_goes_where_its_pod_goes() {
    let mut facts = facts();
    facts.gateways.insert("172.30.0.0/24".parse().unwrap(), "10.42.2.7".parse().unwrap());
    let (mesh, _) = compile(&facts);
    assert!(allowed(&mesh, 2).contains(&"172.30.0.0/24".to_owned()));
    facts.routes.extend([via(2, 3)]);
    let (mesh, _) = compile(&facts);
    assert!(!allowed(&mesh, 2).contains(&"172.30.0.0/24".to_owned()));
    assert!(allowed(&mesh, 3).contains(&"172.30.0.0/24".to_owned()));
    assert!(mesh.filter.gateways.contains(&"172.30.0.0/24".parse().unwrap()));
}

#[test]
fn of_two_nodes_with_one_key_the_older_stays_whatever_their_order() {
    let mut facts = facts();
    facts.nodes[2].key = facts.nodes[0].key;
    let (mesh, rejected) = compile(&facts);
    assert_eq!(rejected, [Rejected::Key { node: "node-4".to_owned(), holder: "node-2".to_owned() }]);
    assert_eq!(mesh.peers[&PeerKey([2; 32])].node, "node-2");
    facts.nodes.reverse();
    assert_eq!(compile(&facts), (mesh, rejected));
    facts.nodes[0].key = PeerKey([4; 32]);
    assert_eq!(compile(&facts).1, [], "it got a key of its own");
}

/// WireGuard sends to the address that a key's latest packet came from, so a clone would take over the sessions.
#[test]
fn a_clone_has_no_peers_whose_sessions_with_the_older_node_it_could_take() {
    let mut facts = facts();
    (facts.own.created, facts.own.key) = (3, facts.nodes[0].key);
    let (mesh, rejected) = compile(&facts);
    assert_eq!(rejected, [Rejected::Key { node: "node-1".to_owned(), holder: "node-2".to_owned() }]);
    assert!(mesh.peers.is_empty() && mesh.routes.is_empty());
    facts.own.key = PeerKey([1; 32]);
    assert_eq!(compile(&facts).0.peers.len(), 3, "it got a key of its own");
}

#[test]
fn no_younger_node_takes_this_ones_key_and_nobody_its_pods() {
    let mut facts = facts();
    facts.nodes[0].key = facts.own.key;
    facts.nodes[1].pod_cidrs = vec!["10.42.1.128/25".parse().unwrap()];
    let (mesh, rejected) = compile(&facts);
    let names: Vec<_> = mesh.peers.values().map(|peer| peer.node.as_str()).collect();
    assert_eq!((names, rejected.len()), (vec!["node-4"], 2));
}

#[test]
fn a_new_key_gets_all_that_the_old_one_had() {
    let mut facts = facts();
    facts.routes.extend([via(4, 3)]);
    let (before, _) = compile(&facts);
    facts.nodes[1].key = PeerKey([33; 32]);
    let (after, _) = compile(&facts);
    assert_eq!(after.peers[&PeerKey([33; 32])].allowed_ips, before.peers[&PeerKey([3; 32])].allowed_ips);
    assert!(!after.peers.contains_key(&PeerKey([3; 32])));
}

#[test]
fn a_path_of_its_own_mtu_limits_the_routes_of_its_pods() {
    let mut facts = facts();
    facts.path_mtus = [("node-2".to_owned(), 1380), ("node-3".to_owned(), 9000)].into();
    let (mesh, _) = compile(&facts);
    let mtu = |cidr: &str| mesh.routes[&cidr.parse().unwrap()].mtu;
    assert_eq!((mtu("10.42.2.0/24"), mtu("10.42.3.0/24")), (Some(1380), None));
    facts.path_mtus = [("node-2".to_owned(), 1200)].into();
    assert_eq!(compile(&facts).0.routes[&"10.42.2.0/24".parse().unwrap()].mtu, Some(1200));
}
