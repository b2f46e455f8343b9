//! The words for servers, shared and advertised VIPs, gateways and peers.

use litek8s_crds::names;
use serde_json::{Value, from_value, json};

use super::*;
use crate::inspect::policy::tests::typed;
use crate::inspect::{Members, VipDiagnosis};

fn status(kind: &str, status: &str, reason: &str) -> Value {
    json!({"conditions": [{"type": kind, "status": status, "reason": reason, "message": "m",
        "lastTransitionTime": "2026-01-01T00:00:00Z"}]})
}

fn lines(items: &[Item]) -> Vec<String> {
    items.iter().flat_map(|item| [vec![item.line()], lines(&item.owns)].concat()).collect()
}

#[test]
fn each_kind_has_its_state_and_its_fault() {
    let sessions = json!({"router": {"problem": {"reason": "WrongPeerAS", "message": "m"}}}).to_string();
    let snapshot = Snapshot {
        nodes: typed(json!([{"metadata": {"name": "a"}}])),
        leases: typed(json!([{"metadata": {"name": "netwrangler-agent.a",
            "annotations": {names::ANNOTATION_BGP_SESSIONS: sessions}}}])),
        networks: typed(json!([{"metadata": {"name": "lan"}, "status": status("Ready", "True", "R"),
            "spec": {"interface": "eth1", "gatewayIP": "192.0.2.254", "networkCIDR": "203.0.113.0/24", "bgp": {}}}])),
        addresses: typed(json!([{"status": status("Ready", "True", "R"),
            "metadata": {"name": "dns", "annotations": {names::ANNOTATION_SHARED_BY: "n/tcp,n/udp"}},
            "spec": {"service": {"namespace": "n", "name": "tcp"}, "index": 1, "network": "lan", "node": "a",
                "interface": "eth1", "virtualCIDR": "203.0.113.53/32", "gatewayIP": "192.0.2.254",
                "firewallMark": 1, "routeTable": 1, "routingPriority": 1}}])),
        bgp_peers: typed(
            json!([{"metadata": {"name": "router"}, "status": status("Ready", "False", "WrongPeerAS"),
            "spec": {"address": "192.0.2.254", "peerASN": 1, "localASN": 2}}]),
        ),
        gateways: typed(
            json!([{"metadata": {"name": "vpn"}, "status": status("Enforced", "False", "Bypassed"),
            "spec": {"destinationCIDR": "0.0.0.0/0", "routeTable": 200, "routingPriority": 100,
                "podSelector": {"matchLabels": {"app": "vpn"}}, "clients": {"namespaces": ["n"]}}}]),
        ),
        pods: typed(json!([{"metadata": {"namespace": "n", "name": "p"}}])),
        mesh_peers: typed(json!([{"metadata": {"name": "phone"}, "spec": {"publicKey": "k"},
            "status": status("Connected", "False", "R")}])),
        services: typed(json!([{"metadata": {"namespace": "n", "name": "web"},
            "status": status(client_address::CONDITION_PRESERVED, "False", "TunnelFailed")}])),
        ..Snapshot::default()
    };
    let expected = [
        "VipNetwork lan 203.0.113.0/24 on eth1, by BGP",
        "VIP 203.0.113.53 on a, shared by n/tcp and n/udp",
        "BgpPeer router 192.0.2.254 in AS 1, from AS 2; WrongPeerAS: m",
        "Session a down; WrongPeerAS",
        "VipGateway vpn to 0.0.0.0/0 for 1 client in n; Bypassed: m",
        "Pod n/p client, Pending, on no node",
        "MeshPeer phone not connected",
        "Service n/web asks for the client's source IP; TunnelFailed: m",
    ];
    assert_eq!(lines(&Network::of(&snapshot).network), expected);
    let found: String =
        VipDiagnosis::new(&snapshot).unwrap().findings.iter().map(ToString::to_string).collect();
    for line in ["error    VipGateway vpn: Bypassed", "error    BgpPeer router: WrongPeerAS"] {
        assert!(found.contains(line), "{found}");
    }
    let nodes = typed(json!([{"metadata": {"name": "a"}, "spec": {"podCIDRs": ["203.0.113.0/25"]}}]));
    let overlapping = Network::of(&Snapshot { nodes, networks: snapshot.networks, ..Snapshot::default() });
    assert!(overlapping.network[0].line().contains("OverlapsPodNetwork"), "{overlapping:?}");
    let only_gateways =
        VipDiagnosis::new(&Snapshot { gateways: snapshot.gateways, ..Snapshot::default() }).unwrap();
    assert!(only_gateways.findings.iter().all(|finding| finding.reason != "NoConfig"));
}

#[test]
fn the_servers_say_whose_loss_ends_the_quorum_and_who_has_the_vip() {
    let server = |name: &str, role: &str| json!({"name": name, "role": role, "live": true, "raftAddress": "", "critical": name == "cloud"});
    let members = json!({"servers": [server("a", "voter"), server("b", "voter"), server("cloud", "leader")],
        "warning": {"message": "m", "fix": "f"},
        "apiVips": [{"address": "192.0.2.9", "problems": [{"type": "Ready", "reason": "NoHolder", "message": "m"}]}]});
    let members: Members = from_value(members).unwrap();
    assert!(
        members.summary().ends_with("the quorum would be lost without cloud; VIP 192.0.2.9 on no server")
    );
    let found =
        Vec::from_iter(members.findings().iter().map(|one| format!("{} {}", one.severity, one.reason)));
    assert_eq!(found, ["warning SinglePointOfFailure", "error NoHolder"]);
}
