//! Plans for a node `n1` with the pods of a saved file. The gateway's pod is on `n2`.

use std::net::IpAddr;

use litek8s_kernel::{Netns, PolicyRouting, Routing, TableWriter};
use litek8s_protocol::reachability::{Peer, PeerState};
use serde_json::json;

use super::plan::{Exit, Failures, LINK, Observed};
use super::*;

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn saved() -> Local {
    serde_json::from_str(include_str!("../../../compat/releases/gateway-clients.json")).unwrap()
}

fn with_plan<T>(
    beside_kubelet: bool,
    local: &Local,
    attached: &[(&str, &str)],
    check: impl FnOnce(&Plan<'_>) -> T,
) -> T {
    let spec = json!({"destinationCIDR": "0.0.0.0/0", "routeTable": 200, "routingPriority": 100,
        "podNamespace": "vpn", "podSelector": {"matchLabels": {"app": "vpn"}},
        "clients": {"namespaces": ["media"], "podSelector": {"matchLabels": {"vpn": "yes"}}, "nameServers": ["10.64.0.1"],
            "except": ["192.168.1.0/24", "192.168.1.20/32"]}});
    let known = serde_json::from_value(json!({
        "gateways": [{"name": "vpn", "generation": 1, "spec": spec, "destination": "0.0.0.0/0", "table": 200,
            "pods": [["n2", "10.42.1.9"]]}],
        "nodes": {"n1": {"addresses": ["192.0.2.1"], "pod_networks": ["10.42.0.0/24", "fd42::/64"]},
            "n2": {"addresses": ["192.0.2.2"], "pod_networks": ["10.42.1.0/24"]},
            "n3": {"addresses": ["198.51.100.1"], "pod_networks": []}},
        "unconfirmed_nodes": ["198.51.100.1"],
        "cluster_networks": ["10.42.0.0/16", "fd42::/56"], "vip_mask": 127,
    }));
    let host = Host { name: "n1".into(), in_mesh: !beside_kubelet, beside_kubelet };
    let attached = attached.iter().map(|(address, uid)| (ip(address), (*uid).to_owned())).collect();
    check(&Plan::new(
        &host,
        &known.unwrap(),
        local,
        &attached,
        &Observed::default(),
        &Reachability::default(),
    ))
}

#[test]
fn a_client_is_confined_in_both_families_and_a_pod_of_another_namespace_is_not() {
    with_plan(false, &saved(), &[], |plan| {
        assert_eq!(plan.confined(), ["10.42.0.5", "fd42::5", "254.0.0.200"].map(ip).into());
        assert_eq!(plan.gateways[0].exit, Exit::Node(ip("10.42.0.1"), ip("10.42.1.1")));
        assert!(matches!(plan.dns().forwarding(ip("::ffff:10.42.0.5")), Forwarding::Gateway { .. }));
        assert_eq!(plan.dns().forwarding(ip("10.42.0.6")), Forwarding::Unrestricted);
    });
}

#[test]
fn an_unconfirmed_address_of_a_node_is_outside_the_cluster_except_on_its_lan() {
    with_plan(false, &saved(), &[], |plan| {
        let is_inside = |address| plan.cluster.iter().any(|network| network.contains(&ip(address)));
        assert_eq!(["192.0.2.2", "198.51.100.1"].map(is_inside), [true, false]);
        let peer = Peer::new(PeerState::Reachable, std::time::Instant::now(), true);
        let on_lan = Reachability::from_iter([("n3".to_owned(), peer)]);
        let beside = Plan::new(plan.host, plan.known, plan.local, &[].into(), plan.observed, &on_lan);
        assert!(beside.cluster.contains(&ip("198.51.100.1").into()));
    });
}

#[test]
fn an_attachment_outranks_a_status_and_an_unknown_pod_is_held() {
    with_plan(false, &saved(), &[("10.42.0.5", "b"), ("10.42.0.6", "a"), ("10.42.0.7", "unsaved")], |plan| {
        assert!(plan.confined().contains(&ip("10.42.0.6")) && !plan.confined().contains(&ip("10.42.0.5")));
        assert_eq!(plan.unidentified, [ipnet::IpNet::from(ip("10.42.0.7"))]);
        assert_eq!(plan.dns().forwarding(ip("10.42.0.7")), Forwarding::Unknown);
    });
}

#[test]
fn what_cannot_be_confined_is_reported() {
    let bypass = |local: &Local| {
        let mut reports = with_plan(true, local, &[], |plan| report::reports(plan, &Failures::default()));
        reports.remove("vpn").unwrap().clients.unwrap().bypass.unwrap_or_default()
    };
    let mut local = saved();
    local.pods.get_mut("a").unwrap().addresses = vec![ip("10.42.77.5")];
    assert_eq!(bypass(&local), "");
    assert_eq!(with_plan(true, &local, &[], |plan| plan.source(ip("10.42.77.5"))), ip("192.0.2.1"));
    local.pods.get_mut("a").unwrap().addresses = vec![ip("172.16.0.5")];
    assert!(bypass(&local).contains("clusterCIDRs"));
    local.pods.get_mut("a").unwrap().host_network = true;
    assert!(bypass(&local).contains("media/torrent"));
}

#[tokio::test]
async fn the_kernel_takes_a_plan_and_gives_it_back() {
    let namespace = Netns::unnamed().unwrap();
    let mut writer = TableWriter::open(&namespace, ruleset::TABLE).unwrap();
    let kernel = PolicyRouting::open(&namespace, 114, LINK).unwrap();
    for beside_kubelet in [false, true] {
        let (table, routing) =
            with_plan(beside_kubelet, &saved(), &[], |plan| (ruleset::table(plan), routes::routing(plan)));
        writer.sync(&table).unwrap();
        assert_eq!(writer.sync(&table).unwrap(), []);
        kernel.sync(&routing).await.unwrap();
        kernel.sync(&routing).await.unwrap();
    }
    kernel.sync(&Routing::default()).await.unwrap();
}
