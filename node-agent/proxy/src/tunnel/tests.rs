//! Which nodes are peers, and what is planned for them. The packets are tested end to end.

use k8s_openapi::api::core::v1::{Node, NodeStatus, NodeSystemInfo};
use litek8s_crds::client_address::ANNOTATION_TUNNEL;
use litek8s_kernel::PolicyRoute;
use serde_json::{from_value, json};
use tokio::time::Instant;

use super::peers::Peers;
use super::reports::{RENEWAL_TIMEOUT, Reports};
use super::routing::{MeshMtu, routing};
use super::table::table;
use crate::objects::topology;

fn node(name: &str, networks: &[&str], report: &str) -> Node {
    let metadata = json!({"name": name, "annotations": {ANNOTATION_TUNNEL: report}});
    let node = from_value(json!({"metadata": metadata, "spec": {"podCIDRs": networks}})).unwrap();
    let node_info = Some(NodeSystemInfo { boot_id: "now".to_owned(), ..NodeSystemInfo::default() });
    Node { status: Some(NodeStatus { node_info, ..NodeStatus::default() }), ..node }
}

fn numbers(others: &[&str]) -> Result<Vec<u32>, String> {
    let others = others.iter().map(|&network| node(network, &[network], ""));
    let nodes: Vec<Node> = others.chain([node("here", &["10.42.1.0/24"], "")]).collect();
    Peers::of(&topology().among(&nodes)).map(|peers| peers.others.iter().map(|peer| peer.number).collect())
}

#[test]
fn a_node_keeps_its_number_and_those_in_conflict_are_left_out() {
    let alone = numbers(&["10.42.9.0/24"]).unwrap();
    assert_eq!(numbers(&["10.42.2.0/24", "10.42.9.0/24"]).unwrap()[1..], alone);
    assert_eq!(numbers(&["10.42.4.0/22", "10.42.5.0/24", "10.42.7.0/24", "10.42.9.0/24"]).unwrap(), alone);
    // 4,095 networks after this node's own.
    assert!(numbers(&["10.58.0.0/24"]).unwrap_err().contains("conflicts with that of 10.58.0.0/24"));
}

#[test]
fn only_a_node_that_has_made_the_tunnel_since_its_boot_gets_connections() {
    let reports = [
        (r#"{"bootID":"now","addresses":["192.0.2.2"],"later":1}"#, 1),
        (r#"{"bootID":"before"}"#, 0),
        (r#"{"bootID":"now","problem":"no vxlan"}"#, 0),
        ("{", 0),
    ];
    for (report, ready) in reports {
        let nodes = [node("here", &["10.42.1.0/24"], ""), node("there", &["10.42.2.0/24"], report)];
        let (topology, mut reports) = (topology().among(&nodes), Reports::default());
        reports.update(topology.nodes(), Instant::now());
        let table = table(&Peers::of(&topology).unwrap(), &reports);
        assert_eq!(table.sets["ready-nodes"].elements.len(), ready, "{report}");
        assert_eq!(table.sets["senders"].elements.len(), 1, "its packets may be faster than its report");
    }
}

#[test]
fn a_report_outlasts_its_boot_for_a_while() {
    let (mut reports, start) = (Reports::default(), Instant::now());
    let end = start + RENEWAL_TIMEOUT;
    for (boot, now, is_ready, expiry) in
        [("now", start, true, None), ("before", start, true, Some(end)), ("before", end, false, None)]
    {
        let nodes = [node("there", &[], &json!({"bootID": boot}).to_string())];
        assert_eq!(reports.update(topology().among(&nodes).nodes(), now), !is_ready);
        assert_eq!((reports.addresses("there").is_some(), reports.next_expiry()), (is_ready, expiry));
    }
}

#[test]
fn a_report_outlasts_its_boot_without_a_limit_if_the_agent_has_the_tunnel() {
    let (made, failed) = (r#"{"bootID":"before"}"#, r#"{"bootID":"before","problem":"no vxlan"}"#);
    for (version, report, is_ready) in [
        (litek8s_client::KUBELET_VERSION, made, true),
        (litek8s_client::KUBELET_VERSION, failed, false),
        ("v1.38.0+0.10.1-litek8s", made, true),
        ("v1.40.0+1.0.0-rc.1-litek8s", made, true),
        ("v1.34.1+k3s1", made, false),
    ] {
        let mut node = node("there", &[], report);
        node.status.as_mut().unwrap().node_info.as_mut().unwrap().kubelet_version = version.to_owned();
        let mut reports = Reports::default();
        reports.update(topology().among([&node]).nodes(), Instant::now());
        let found = (reports.addresses("there").is_some(), reports.next_expiry());
        assert_eq!(found, (is_ready, None), "{version} {report}");
    }
}

#[test]
fn routes_leave_room_for_the_outer_headers() {
    let mtus = |networks: &[&str], path: Option<u32>| -> Vec<u32> {
        let nodes = [node("here", &["10.42.1.0/24", "fd42:1::/64"], ""), node("there", networks, "")];
        let paths = path.map(|mtu| (networks[0].parse().unwrap(), mtu)).into_iter().collect();
        let routing =
            routing(&Peers::of(&topology().among(&nodes)).unwrap(), &MeshMtu { device: 1420, paths });
        let mtu = |route: PolicyRoute| if let PolicyRoute::Tunnel { mtu, .. } = route { mtu } else { None };
        routing.routes.into_values().filter_map(mtu).collect()
    };
    assert_eq!(mtus(&["fd42:2::/64", "10.42.2.0/24"], None), [1384, 1384]);
    assert_eq!(mtus(&["fd42:2::/64"], None), [1364, 1364]);
    assert_eq!(mtus(&["10.42.2.0/24"], Some(1280)), [1244, 1280]);
}
