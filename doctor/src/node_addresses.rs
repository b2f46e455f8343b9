//! Nodes on one network that report the same address, as virtual machines with a NAT interface each do. Pure.
//!
//! # Reasons: doctor: nodes
//!
//! - `DuplicateNodeAddress`: Two nodes on one network have the same `InternalIP`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{PathKind, PathReport, PeerReports, names};

use crate::inspect::objects::title;
use crate::{Area, Finding, Report, Severity, Snapshot};

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let mut by_address = BTreeMap::<&String, Vec<&Node>>::new();
    for node in cluster.ready_nodes() {
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        for own in addresses.filter(|own| own.type_ == "InternalIP") {
            by_address.entry(&own.address).or_default().push(node);
        }
    }
    for (address, nodes) in by_address.iter().filter(|(_, nodes)| nodes.len() > 1) {
        for node in nodes {
            // Nodes in two homes may have the same address.
            let Some(other) = nodes.iter().find(|other| is_neighbour(other, node)) else { continue };
            let (name, other_name) = (node.name_any(), other.name_any());
            let message = format!(
                "the node and its neighbour {other_name} both report the address {address}, so whatever uses a node's \
                 address reaches the wrong machine"
            );
            let reports = other.annotations().get(names::ANNOTATION_WIREGUARD_PEERS);
            let reports: PeerReports = reports.and_then(|text| text.parse().ok()).unwrap_or_default();
            let seen = reports.of(&name).and_then(|report| report.endpoint);
            let flag = seen.map_or_else(|| "--node-ip".to_owned(), |at| format!("--node-ip {}", at.ip()));
            let fix = format!("give the node its address on the shared network with {flag}");
            let found =
                Finding::new(Severity::Warning, Area::Nodes, title(*node), "DuplicateNodeAddress", message);
            report.add(found.with_cure(fix));
        }
    }
}

/// Whether `node` reaches `peer` without a router.
fn is_neighbour(node: &Node, peer: &Node) -> bool {
    let path = PathReport::of(node).and_then(|report| Some(report.peers.get(&peer.name_any())?.kind));
    matches!(path, Some(PathKind::Lan | PathKind::Routed))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::inspect::NodeStates;

    #[test]
    fn an_address_is_a_duplicate_only_on_one_network() {
        for (kind, second, expected) in
            [("lan", "10.0.2.15", 2), ("udp", "10.0.2.15", 0), ("lan", "10.0.2.16", 0)]
        {
            let node = |name: &str, peer: &str, address: &str| {
                let annotations = json!({
                    names::ANNOTATION_WIREGUARD_PATHS: json!({"port": 51820, "peers": {peer: {"kind": kind}}}).to_string(),
                    names::ANNOTATION_WIREGUARD_PEERS: json!({peer: {"state": "direct", "endpoint": "192.168.1.11:51820"}}).to_string(),
                });
                json!({"metadata": {"name": name, "annotations": annotations}, "status": {
                    "addresses": [{"type": "InternalIP", "address": address}], "conditions": [{"type": "Ready", "status": "True"}]}})
            };
            let (mut cluster, mut report) = (cluster(&[]), Report::default());
            cluster.nodes = all(json!([node("a", "b", "10.0.2.15"), node("b", "a", second)]));
            cluster.states = NodeStates::without_leases(&cluster.nodes[..]);
            check(&cluster, &mut report);
            assert_eq!(report.findings.len(), expected, "{kind}, {second}");
            assert!(report.findings.iter().all(|one| one.cure.ends_with("--node-ip 192.168.1.11")));
        }
    }
}
