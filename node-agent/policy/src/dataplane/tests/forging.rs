//! A pod with `NET_ADMIN` in its own namespace gains nothing by it.

use litek8s_kernel::Wiring;
use serde_json::json;

use super::flow;
use super::network::{GATEWAY_ENTRIES, Network};
use super::probe::Prober;
use crate::fixtures::{PODS, ip, policy, rule, view};

/// Pod 2 admits only pod 3. Pod 4 is the one that misbehaves.
fn isolated(bridged: &[u8]) -> Network {
    let mut network = Network::with_bridged(bridged, false);
    network.load(&view(vec![policy("web", 2, json!({"ingress": [rule("Accept", &[3], &[])]}))], Vec::new()));
    network
}

#[test]
fn a_pod_cannot_send_as_another_unless_it_is_a_gateway() {
    for bridged in [&[][..], &[3, 4]] {
        forges_addresses(isolated(bridged));
    }
}

fn forges_addresses(mut network: Network) {
    network.pod(4).sh(&format!(
        "ip addr add 10.42.0.3/32 dev eth0; ip addr add fd42::3/128 dev eth0 nodad; {GATEWAY_ENTRIES}"
    ));
    let mut prober = Prober::default();
    ["10.42.0.3", "fd42::3"].into_iter().for_each(|address| prober.bind(network.pod(4), ip(address)));
    let forged = [
        flow("10.42.0.3", "10.42.0.2", "UDP/53"),
        flow("fd42::3", "fd42::2", "UDP/53"),
        flow("10.42.0.3", "198.51.100.7", "TCP/80"),
        flow("fd42::3", "fd68::1", "TCP/80"),
    ];
    prober.expect(&network, &forged.map(|flow| (flow, false)), "another address");

    network.pod(4).sh(&format!("ip link set eth0 address 0a:58:0a:2a:00:03; {GATEWAY_ENTRIES}"));
    prober.expect(&network, &forged.map(|flow| (flow, false)), "another hardware address too");
    assert!(network.dataplane.guard.forged_packets().unwrap() >= 8);

    network.pod(4).sh(&format!("ip link set eth0 address 0a:58:0a:2a:00:04; {GATEWAY_ENTRIES}"));
    let ports = network.ports("litek8s-4");
    network.dataplane.guard.guard(&ports).unwrap();
    assert_eq!(network.dataplane.guard.routers().unwrap(), ["litek8s-4"]);
    prober.expect(&network, &forged.map(|flow| (flow, true)), "a gateway");
}

#[test]
fn a_link_that_has_vanished_stops_no_guard_and_its_successor_gets_its_own() {
    let mut network = isolated(&[]);
    let mut ports = network.ports("");
    network.node.sh("ip link del litek8s-4");
    network.dataplane.invalidate();
    network.dataplane.guard.guard(&ports).unwrap();
    let chains = |network: &Network| network.node.sh("nft list table netdev litek8s-policy");
    assert!(chains(&network).contains("from-litek8s-3/103") && !chains(&network).contains("litek8s-4"));

    for index in [204, 304] {
        network.node.sh(&format!("ip link add litek8s-4 index {index} type veth peer name other"));
        ports[2].wiring = Wiring::Routed { index };
        network.dataplane.guard.guard(&ports).unwrap();
        let listed = chains(&network);
        assert!(listed.contains(&format!("from-litek8s-4/{index}")), "{listed}");
        assert_eq!(listed.matches("hook ingress").count(), PODS.len(), "{listed}");
        network.node.sh("ip link del litek8s-4");
    }
}

#[test]
fn a_pod_cannot_draw_the_packets_of_another() {
    let network = isolated(&PODS);
    // Pod 3 stops answering for its addresses, so that pod 4 has no race to win.
    network.pod(4).sh("ip addr add 10.42.0.3/32 dev eth0; ip addr add fd42::3/128 dev eth0 nodad");
    network.pod(3).sh("ip addr flush dev eth0 scope global");
    network.node.sh("ip neigh flush dev litek8s0");
    let mut prober = Prober::default();
    ["10.42.0.3", "fd42::3"].into_iter().for_each(|address| prober.bind(network.pod(4), ip(address)));
    let flows = [
        (flow("10.42.0.5", "10.42.0.3", "UDP/53"), false),
        (flow("fd42::5", "fd42::3", "UDP/53"), false),
        (flow("10.42.0.5", "10.42.0.4", "UDP/53"), true),
        (flow("fd42::5", "fd42::4", "UDP/53"), true),
    ];
    prober.expect(&network, &flows, "ARP and neighbour discovery");
    assert_eq!(
        network.node.sh("ip neigh show 10.42.0.3; ip neigh show fd42::3").matches("lladdr").count(),
        0
    );
}

#[test]
fn a_pod_cannot_reach_a_neighbour_past_the_node() {
    let network = isolated(&PODS);
    let mut prober = Prober::default();
    let flows = [flow("10.42.0.4", "10.42.0.2", "UDP/53"), flow("fd42::4", "fd42::2", "UDP/53")];
    let via = |mac: &str| {
        network.pod(4).sh(&format!(
            "for pod in 10.42.0.2 fd42::2; do ip route replace $pod dev eth0; ip neigh replace $pod lladdr {mac} dev eth0; done"
        ));
    };
    for mac in ["0a:58:0a:2a:00:02", "ff:ff:ff:ff:ff:ff", "33:33:00:00:00:01", "01:80:c2:00:00:00"] {
        via(mac);
        prober.expect(&network, &flows.map(|flow| (flow, false)), mac);
    }
    // It is the guard that stops them.
    via("0a:58:0a:2a:00:02");
    network.node.sh("nft delete table bridge litek8s-policy");
    prober.expect(&network, &flows.map(|flow| (flow, true)), "without the guard");
}
