//! The tables in a real kernel, with real packets. They need root.

mod api_service;
mod connections;
mod domain_names;
mod forging;
mod network;
mod oracle;
mod orphans;
mod probe;

use litek8s_crds::policy::{Port, Protocol};
use litek8s_kernel::{LOG_CHAIN_PREFIX, PacketLog};
use serde_json::json;

use super::*;
use crate::attachment::ports;
use crate::compile::compile;
use crate::fixtures::{PODS, attachment, every_kind, ip, many_pairs, policy, view};
use crate::view::Flow;
use network::{Network, TIMEOUT};
use probe::Prober;

/// `port` is `TCP/80`, or `ICMP`.
fn flow(client: &str, server: &str, port: &str) -> Flow {
    let port = port.split_once('/').map(|(protocol, number)| Port {
        protocol: Protocol::from_name(protocol).unwrap(),
        number: number.parse().unwrap(),
    });
    Flow { client: ip(client), server: ip(server), port }
}

#[test]
fn every_kind_of_rule_holds_for_packets() {
    let cases = [
        ("10.42.1.2", "10.42.0.2", "TCP/80", true),
        ("fd42:0:0:1::2", "fd42::2", "TCP/80", true),
        ("10.42.1.2", "10.42.0.2", "UDP/80", false),
        ("10.42.1.2", "10.42.0.2", "SCTP/9", false),
        ("10.42.1.3", "10.42.0.2", "TCP/80", false),
        ("10.42.0.3", "10.42.0.2", "TCP/8080", true),
        ("fd42::3", "fd42::2", "TCP/8080", true),
        ("10.42.0.3", "10.42.0.2", "TCP/8081", false),
        ("fd42::3", "fd42::2", "ICMP", false),
        ("10.42.0.2", "198.51.100.7", "UDP/8999", true),
        ("10.42.0.2", "198.51.100.7", "UDP/9000", false),
        ("fd42::2", "2001:db8::7", "TCP/443", true),
        ("10.42.0.2", "10.42.0.5", "TCP/443", false),
        ("10.42.0.2", "192.168.0.1", "TCP/443", true),
        ("10.42.0.2", "192.168.0.1", "TCP/22", false),
        ("fd42::2", "fd68::1", "ICMP", false),
        ("10.42.0.5", "10.42.0.3", "SCTP/9", false),
        ("10.42.0.4", "10.42.0.5", "SCTP/9", true),
    ];
    let (policies, members) = every_kind();
    let view = view(policies, members);
    let mut flows = cases.map(|(client, server, port, passes)| (flow(client, server, port), passes)).to_vec();
    for (flow, passes) in &flows {
        assert_eq!(view.allows(*flow), *passes, "{flow:?}");
    }
    flows.extend(
        [flow("192.168.0.1", "10.42.0.2", "TCP/1"), flow("fd68::1", "fd42::2", "ICMP")]
            .map(|probe| (probe, true)),
    );
    for br_netfilter in [false, true] {
        let mut network = Network::new(br_netfilter);
        network.load(&view);
        Prober::default().expect(&network, &flows, &format!("br_netfilter {br_netfilter}"));
    }
}

#[test]
fn thirty_thousand_pairs_are_loaded_and_hold() {
    let mut network = Network::new(false);
    network.load(&many_pairs(100));
    let flows = [
        ("10.103.231.30", "TCP/1099", true),
        ("10.103.231.30", "TCP/1098", false),
        ("10.103.231.31", "TCP/1099", false),
    ];
    let flows = flows.map(|(client, port, passes)| (flow(client, "10.42.0.2", port), passes));
    Prober::default().expect(&network, &flows, "30,000 pairs");
}

#[tokio::test]
async fn drops_are_counted_and_logged_by_pod_and_policy() {
    let mut network = Network::new(false);
    let log = PacketLog::open(&network.node.0, LOG_GROUP).unwrap();
    let audited = policy("trial", 3, json!({"audit": true, "ingress": []}));
    let sites = network.load(&view(vec![policy("closed", 2, json!({"ingress": []})), audited], Vec::new()));
    let mut flows = vec![(flow("10.42.0.4", "10.42.0.2", "UDP/53"), false); 200];
    flows.push((flow("fd42::4", "fd42::3", "TCP/80"), true));
    let began = std::time::Instant::now();
    Prober::default().expect(&network, &flows, "drops");

    let mut lines = Vec::new();
    while lines.last().is_none_or(|line: &String| !line.starts_with("web-3")) {
        for packet in tokio::time::timeout(TIMEOUT, log.next()).await.unwrap().unwrap() {
            let site = &sites[packet.chain.strip_prefix(LOG_CHAIN_PREFIX).unwrap()];
            lines.push(format!("{} {} {} {}", site.pod, site.policy, packet.source.ip(), packet.destination));
        }
    }
    assert!(lines.len() as u64 <= 8 + began.elapsed().as_secs(), "the log is not limited: {lines:?}");
    lines.dedup();
    assert_eq!(lines, ["web-2 shop/closed 10.42.0.4 10.42.0.2:53", "web-3 shop/trial fd42::4 [fd42::3]:80"]);

    let counters = network.dataplane.counters().unwrap();
    let counted: Vec<_> =
        sites.iter().map(|(chain, site)| (site.pod.as_str(), site.audit, counters[chain].packets)).collect();
    assert_eq!(counted, [("web-3", true, 1), ("web-2", false, 200)]);
}

#[tokio::test]
async fn ports_that_come_change_and_go_leave_the_table_that_a_full_write_would() {
    let network = Network::new(false);
    let (mut dataplane, all) = (Dataplane::open(&network.node.0).unwrap(), PODS.map(attachment));
    let [plain, routers] = [false, true].map(|is_router| ports(&all, |_| is_router));
    let one_router = [&plain[..1], &routers[1..2], &plain[2..]].concat();
    for pods in [&plain[..1], &plain, &one_router, &plain[1..], &plain[..1], &[], &[], &routers] {
        dataplane.guard.guard(pods).unwrap();
        let mut reader = Dataplane::open(&network.node.0).unwrap();
        assert_eq!(reader.guard.guard(pods).unwrap(), [], "{pods:?}");
    }
    let changes = dataplane.guard.guard(&one_router).unwrap();
    assert!(
        matches!(&changes[..], [litek8s_nft::Change::DeleteElements(set, ..)] if set == "routers"),
        "{changes:?}"
    );
}

#[tokio::test]
async fn the_tables_are_taken_over_repaired_and_removed_and_others_stay() {
    let mut network = Network::new(true);
    let (policies, members) = every_kind();
    let table = compile(&view(policies, members), true).table;
    let pods = network.ports("");
    let write = |dataplane: &mut Dataplane| {
        (dataplane.write(table.clone()).unwrap(), !dataplane.guard.guard(&pods).unwrap().is_empty())
    };
    write(&mut network.dataplane);
    let others = network.node.sh("nft list table inet other");
    let mut successor = Dataplane::open(&network.node.0).unwrap();
    assert_eq!(write(&mut successor), (false, false));

    let log = table
        .iter()
        .flat_map(|table| table.chains.keys())
        .find(|name| name.starts_with(LOG_CHAIN_PREFIX))
        .unwrap();
    let [mut inet, mut netdev, mut bridge] = successor.watches();
    for damage in [
        "flush chain inet litek8s-policy forward",
        &format!("flush chain inet litek8s-policy {log}"),
        "delete element inet litek8s-policy ingress-ipv4-pods { 10.42.0.2 }",
        "delete table inet litek8s-policy",
        "flush chain netdev litek8s-policy from-litek8s-5/105/10.42.0.5",
        "delete table netdev litek8s-policy",
        "insert rule bridge litek8s-policy sources accept",
        "flush set bridge litek8s-policy ports",
        "delete table bridge litek8s-policy",
    ] {
        network.node.sh(&format!("nft '{damage}'"));
        let is_inet = damage.contains("inet");
        let watch = if is_inet {
            &mut inet
        } else if damage.contains("netdev") {
            &mut netdev
        } else {
            &mut bridge
        };
        tokio::time::timeout(TIMEOUT, watch.changed()).await.expect(damage);
        for expected in [(is_inet, !is_inet), (false, false)] {
            successor.invalidate();
            assert_eq!(write(&mut successor), expected, "{damage}");
        }
    }
    // People look at the tables with this program.
    let listed = network.node.sh("nft list ruleset");
    assert!(listed.contains("limit rate 1/second") && listed.contains("arp saddr ip"), "{listed}");

    successor.remove().unwrap();
    successor.remove().unwrap();
    assert_eq!(network.node.sh("nft list ruleset"), others);
}
