//! Real packets through the table. These tests need root.

mod clients;
mod network;

use std::collections::BTreeSet;
use std::io::Read;
use std::net::SocketAddr;
use std::time::Duration;

use litek8s_daemon::metrics::Metrics;
use litek8s_kernel::review_connections;
use litek8s_protocol::reachability::PeerState;
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};

use super::*;
use crate::objects::{applied, deleted, list_all, peers, service, slice, topology};
use network::{Network, TIMEOUT};

const A: &str = "10.42.1.5 here";
const B: &str = "10.42.1.6 here";
const SERVER: &str = "192.0.2.2 there";
const REFUSED: &str = "ConnectionRefused";
/// How long an answer that must not come is waited for.
const SILENCE: Duration = Duration::from_millis(300);

fn start(network: &Network) -> Dataplane {
    let netns = Netns::open(network.node.0.name()).unwrap();
    let mut dataplane =
        Dataplane::open(netns, topology(), Some(1 << 29), ProxyMetrics::new(&Metrics::default())).unwrap();
    list_all(&mut dataplane.index);
    dataplane.index.cluster_ip_sources = ["0.0.0.0/0", "::/0"].map(|all| all.parse().unwrap()).into();
    dataplane
}

fn apply(dataplane: &mut Dataplane, objects: &[Value]) {
    objects.iter().for_each(|object| dataplane.index.apply(applied(object)));
    dataplane.reconcile().written.unwrap();
    assert_eq!(dataplane.metrics.sync_failures.get(), 0);
    if let Some(filter) = dataplane.ruleset.take_flow_filter() {
        review_connections(&dataplane.netns, |flow| filter.review(flow)).unwrap();
    }
    let table = dataplane.ruleset.take_table(dataplane.index.node().topology.own_networks());
    assert_eq!(dataplane.writer.sync(&table).unwrap(), [], "the kernel has another table");
}

#[tokio::test]
async fn a_client_keeps_its_address_wherever_the_answer_comes_back() {
    let network = Network::new();
    let Network { node, client, a, b, .. } = &network;
    let mut dataplane = start(&network);
    let web = service("web", 1, &json!({"externalIPs": ["203.0.113.10"]}));
    apply(&mut dataplane, &[web, slice("four", "web", &[A]), slice("six", "web", &["fd42:1::5 here"])]);
    for (from, to, expected) in [
        (b, "10.43.0.1:80", "a 10.42.1.6"),
        (b, "[fd43::1]:80", "a fd42:1::6"),
        (a, "10.43.0.1:80", "a 10.42.1.1"),
        (a, "[fd43::1]:80", "a fd42:1::1"),
        (node, "10.43.0.1:80", "a 198.51.100.1"),
        (node, "192.0.2.1:30001", "a 192.0.2.1"),
        (client, "198.51.100.1:30001", "a 198.51.100.2"),
        (client, "[2001:db8:51::1]:30001", "a 2001:db8:51::2"),
        (client, "203.0.113.10:80", "a 198.51.100.2"),
        (node, "127.0.0.1:30001", REFUSED),
        (node, "10.43.0.1:81", REFUSED),
        (b, "10.43.0.1:81", REFUSED),
    ] {
        assert_eq!(from.ask(to), expected, "{to}");
    }

    apply(&mut dataplane, &[slice("four", "web", &[SERVER]), slice("six", "web", &["2001:db8:2::2 there"])]);
    assert_eq!(client.ask("198.51.100.1:30001"), "server 192.0.2.1");
    assert_eq!(client.ask("[2001:db8:51::1]:30001"), "server 2001:db8:2::1");
    assert_eq!(node.ask("10.43.0.1:80"), "server 192.0.2.1");

    apply(&mut dataplane, &[slice("four", "web", &[A, B]), slice("six", "web", &[])]);
    assert_eq!((0..64).map(|_| client.ask("203.0.113.10:80")).collect::<BTreeSet<_>>().len(), 2);
    assert_eq!(client.ask("[2001:db8:51::1]:30001"), REFUSED);
    assert_eq!(b.ask("[fd43::1]:80"), REFUSED);
}

#[tokio::test]
async fn local_policy_and_source_ranges_keep_clients_out() {
    let network = Network::new();
    let Network { node, client, .. } = &network;
    let mut dataplane = start(&network);
    let web = |range| {
        let spec = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "loadBalancerSourceRanges": [range]});
        let mut web = service("web", 1, &spec);
        web["status"] = json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.10"}]}});
        web
    };
    apply(&mut dataplane, &[web("198.51.100.0/24"), slice("web", "web", &[A, SERVER])]);
    assert!((0..32).all(|_| client.ask("203.0.113.10:80") == "a 198.51.100.2"));
    apply(&mut dataplane, &[web("198.18.0.0/15")]);
    assert_eq!(client.ask_within("203.0.113.10:80", SILENCE), "TimedOut");
    assert_eq!(client.ask("198.51.100.1:30001"), "a 198.51.100.2");
    apply(&mut dataplane, &[slice("web", "web", &[SERVER])]);
    assert_eq!(client.ask_within("198.51.100.1:30001", SILENCE), "TimedOut");
    assert_eq!(node.ask("198.51.100.1:30001"), "server 192.0.2.1");
}

#[tokio::test]
async fn a_client_stays_with_its_endpoint_until_that_leaves() {
    let network = Network::new();
    let mut dataplane = start(&network);
    let objects = [
        service("web", 1, &json!({"sessionAffinity": "ClientIP"})),
        slice("web", "web", &[A, B]),
        slice("six", "web", &["fd42:1::5 here"]),
    ];
    apply(&mut dataplane, &objects);
    let first = network.client.ask("10.43.0.1:80");
    assert_eq!(network.client.ask("[fd43::1]:80"), "a 2001:db8:51::2");
    // The next agent finds the table as it should be.
    dataplane = start(&network);
    apply(&mut dataplane, &objects);
    assert!((0..32).all(|_| network.client.ask("198.51.100.1:30001") == first));
    network.node.sh("nft list ruleset; nft -j list ruleset");

    let (other, answer) = if first.starts_with('a') { (B, "b 198.51.100.2") } else { (A, "a 198.51.100.2") };
    apply(&mut dataplane, &[slice("web", "web", &[other])]);
    assert_eq!(network.client.ask("10.43.0.1:80"), answer);
    apply(&mut dataplane, &objects);
    assert!((0..32).all(|_| network.client.ask("10.43.0.1:80") == answer));
    dataplane.index.apply(deleted(&objects[0]));
    apply(&mut dataplane, &[]);
}

#[tokio::test]
async fn a_udp_flow_follows_the_endpoints() {
    let network = Network::new();
    let mut dataplane = start(&network);
    let web = service("web", 1, &json!({}));
    let flows = ["10.43.0.1:80", "198.51.100.1:30001"].map(|address| network.client.flow(address));
    let expect = |answer: &str| flows.iter().for_each(|flow| assert_eq!(flow(), answer));
    apply(&mut dataplane, std::slice::from_ref(&web));
    expect(REFUSED);
    apply(&mut dataplane, &[slice("web", "web", &[A])]);
    expect("a 198.51.100.2");
    apply(&mut dataplane, &[slice("web", "web", &["10.42.1.5 here terminating", B])]);
    expect("a 198.51.100.2");
    apply(&mut dataplane, &[slice("web", "web", &[B])]);
    expect("b 198.51.100.2");
    dataplane.index.apply(deleted(&web));
    apply(&mut dataplane, &[]);
    assert_eq!(flows[1](), REFUSED);

    // The Service is deleted while no agent runs.
    apply(&mut dataplane, &[web]);
    assert_eq!(flows[1](), "b 198.51.100.2");
    apply(&mut start(&network), &[service("other", 2, &json!({}))]);
    assert_eq!(flows[1](), REFUSED);
}

#[tokio::test]
async fn a_late_sweep_keeps_the_flows_of_newer_rules() {
    let network = Network::new();
    let mut dataplane = start(&network);
    apply(&mut dataplane, &[service("web", 1, &json!({}))]);
    dataplane.index.apply(applied(&slice("web", "web", &[A])));
    dataplane.reconcile().written.unwrap();
    let late = dataplane.ruleset.take_flow_filter().unwrap();
    apply(&mut dataplane, &[slice("web", "web", &[B])]);
    assert_eq!(network.client.flow("10.43.0.1:80")(), "b 198.51.100.2");
    assert_eq!(review_connections(&dataplane.netns, |flow| late.review(flow)).unwrap(), 0);
}

#[tokio::test]
async fn flows_and_unanswered_connections_leave_an_unreachable_node() {
    let network = Network::new();
    let mut dataplane = start(&network);
    let web = service("web", 1, &json!({"sessionAffinity": "ClientIP"}));
    apply(&mut dataplane, &[web, slice("web", "web", &[SERVER])]);
    let flow = network.client.flow("10.43.0.1:80");
    assert_eq!(flow(), "server 192.0.2.1");
    let socket = || network.client.0.run(|| Socket::new(Domain::IPV4, Type::STREAM, None)).unwrap().unwrap();
    let (answered, mut waiting, address) =
        (socket(), socket(), SocketAddr::from(([10, 43, 0, 1], 80)).into());
    answered.connect_timeout(&address, TIMEOUT).unwrap();
    network
        .server
        .sh("nft 'table inet dead { chain input { type filter hook input priority 0; policy drop; }; }'");
    waiting.connect_timeout(&address, SILENCE).unwrap_err();

    dataplane.index.apply(peers(&[("there", PeerState::Absent)]));
    apply(&mut dataplane, &[slice("web", "web", &[A, SERVER])]);
    assert_eq!(flow(), "a 198.51.100.2");
    let mut answer = String::new();
    waiting.set_read_timeout(Some(TIMEOUT)).unwrap();
    waiting.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "a 198.51.100.2");
    let mut kept = Vec::new();
    let note = |connection: &litek8s_kernel::Connection| {
        kept.extend((connection.server.to_string() == "192.0.2.2:8080").then_some(connection.answered));
        litek8s_kernel::Review::Keep
    };
    review_connections(&dataplane.netns, note).unwrap();
    assert_eq!(kept, [true]);
}

#[tokio::test]
async fn the_next_agent_keeps_the_chosen_endpoints_and_refuses_an_older_checkpoint() {
    let network = Network::new();
    let mut dataplane = start(&network);
    assert!(dataplane.may_restore(7).unwrap());
    let mut objects = [
        slice("web", "web", &[A, SERVER, "10.42.3.5 dead"]),
        service("web", 1, &json!({})),
        slice("sticky", "sticky", &[B, "10.42.2.6 there", "10.42.3.6 dead"]),
        service("sticky", 2, &json!({"sessionAffinity": "ClientIP"})),
    ];
    dataplane.index.apply(peers(&[("there", PeerState::Reachable), ("dead", PeerState::Absent)]));
    apply(&mut dataplane, &objects);
    let older = dataplane.ruleset.revision();
    objects[0]["metadata"]["resourceVersion"] = "2".into();
    apply(&mut dataplane, &objects);
    let table = dataplane.writer.read().unwrap();

    let mut next = start(&network);
    assert!(next.inherit());
    assert!(!next.may_restore(older).unwrap());
    assert!(next.may_restore(dataplane.ruleset.revision()).unwrap());
    apply(&mut next, &objects);
    assert_eq!(next.writer.read().unwrap(), table);

    let saved = dataplane.index.to_saved(older);
    assert!(!next.index.inherits_unreachable(&saved));
    next.index.apply(peers(&[("there", PeerState::Unreachable)]));
    assert!(next.index.inherits_unreachable(&saved));
}

#[tokio::test]
async fn no_external_ip_takes_the_cluster_ip_of_another_proxy() {
    let network = Network::new();
    network.node.sh("ip addr add 10.43.0.2 dev lo");
    let mut dns = service("dns", 2, &json!({}));
    dns["metadata"]["labels"] = json!({"service.kubernetes.io/service-proxy-name": "other"});
    let web = service("web", 1, &json!({"externalIPs": ["10.43.0.2"]}));
    apply(&mut start(&network), &[dns, web, slice("web", "web", &[A])]);
    for from in [&network.node, &network.b] {
        assert_eq!([from.ask("10.43.0.2:80"), from.ask("10.43.0.2:30001")], [REFUSED; 2]);
    }
}

/// With raw sockets, because many kernels track SCTP but have no sockets for it.
#[tokio::test]
async fn an_sctp_init_reaches_the_endpoint() {
    let network = Network::new();
    apply(&mut start(&network), &[service("web", 1, &json!({})), slice("web", "web", &[A])]);
    let raw = || Socket::new(Domain::IPV4, Type::RAW, Some(132.into())).unwrap();
    let (client, mut pod) = (network.client.0.run(raw).unwrap(), network.a.0.run(raw).unwrap());
    // From port 1024 to 80, then an INIT chunk (RFC 9260 §3.3.2).
    let header = [4, 0, 0, 80, 0, 0, 0, 0, 0, 0, 0, 0];
    let mut packet = [&header[..], &[1, 0, 0, 20, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1]].concat();
    let checksum = crc32c::crc32c(&packet);
    packet[8..12].copy_from_slice(&checksum.to_le_bytes());
    client.send_to(&packet, &SocketAddr::from(([10, 43, 0, 1], 0)).into()).unwrap();
    let mut received = [0; 64];
    pod.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(pod.read(&mut received).unwrap(), 20 + packet.len());
    assert_eq!(received[22..24], 8080_u16.to_be_bytes());
}

#[tokio::test]
async fn thousands_of_services_come_back_after_a_flush() {
    let network = Network::new();
    let mut dataplane = start(&network);
    let spec = json!({"ports": [{"name": "TCP", "port": 80}]});
    let objects = (1..=5000).flat_map(|number| {
        let name = format!("s{number}");
        [service(&name, number, &spec), slice(&name, &name, &[A])]
    });
    apply(&mut dataplane, &objects.collect::<Vec<_>>());
    network.node.sh("nft flush ruleset");
    tokio::time::timeout(TIMEOUT, dataplane.touched()).await.unwrap();
    dataplane.reconcile().written.unwrap();
    assert_eq!(dataplane.metrics.repairs.get(), 1);
    assert_eq!(network.b.ask("10.43.19.136:80"), "a 10.42.1.6");
}
