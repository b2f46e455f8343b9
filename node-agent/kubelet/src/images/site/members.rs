//! Which nodes are the neighbours of this one. Pure.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kube::ResourceExt;
use litek8s_protocol::failover::CONDITION_REACHABLE;

use crate::peer;

const ZONE: &str = "topology.kubernetes.io/zone";
/// In a large site, a node asks only this many nodes on each side of it in the ring of their names.
const MAX_PER_SIDE: usize = 16;

/// The nodes of the site of `own` that can be asked, from a list of all Nodes.
///
/// As for node failures, zones decide between nodes that both have one, and else the LAN. An agent of 0.4.0 has no
/// certificate, so it is never asked. Neither is a node of another architecture, whose images have the same tags.
pub(super) fn neighbours(nodes: &[Arc<Node>], own: &str, shares_a_lan: impl Fn(&str) -> bool) -> Vec<String> {
    let Some(this) = nodes.iter().find(|node| node.name_any() == own) else { return Vec::new() };
    let is_in_site = |node: &Node| match (this.labels().get(ZONE), node.labels().get(ZONE)) {
        (Some(here), Some(there)) => here == there,
        _ => shares_a_lan(&node.name_any()),
    };
    let can_be_asked = |node: &Node| {
        peer::endpoint(node).is_some_and(|endpoint| !endpoint.addresses.is_empty())
            && !is_silent(node)
            && architecture(node) == architecture(this)
    };
    let members = nodes.iter().filter(|node| is_in_site(node) && can_be_asked(node));
    let mut ring = Vec::from_iter(members.map(|node| node.name_any()).filter(|name| name != own));
    ring.sort_by_cached_key(|name| (name.as_str() < own, name.clone()));
    if ring.len() > 2 * MAX_PER_SIDE {
        ring.drain(MAX_PER_SIDE..ring.len() - MAX_PER_SIDE);
    }
    ring
}

fn architecture(node: &Node) -> Option<&str> {
    Some(&node.status.as_ref()?.node_info.as_ref()?.architecture)
}

fn is_silent(node: &Node) -> bool {
    let says_so = |condition: &NodeCondition| {
        matches!(condition.type_.as_str(), "Ready" | CONDITION_REACHABLE) && condition.status != "True"
    };
    node.status.iter().flat_map(|status| status.conditions.iter().flatten()).any(says_so)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::parse;

    fn node(name: &str, change: impl Fn(&mut Value)) -> Arc<Node> {
        let mut node = json!({
            "metadata": {"name": name, "labels": {ZONE: "home"}, "annotations": {peer::CERTIFICATE: "PEM"}},
            "status": {
                "addresses": [{"type": "InternalIP", "address": "192.0.2.1"}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
                "nodeInfo": {"architecture": "amd64"},
            },
        });
        change(&mut node);
        parse(node)
    }

    #[test]
    fn a_neighbour_is_in_the_site_and_can_answer() {
        let no_zone = |node: &mut Value| node["metadata"]["labels"] = json!({});
        let dead = json!([{"type": CONDITION_REACHABLE, "status": "False"}]);
        let nodes = [
            node("own", |_| {}),
            node("same-zone", |_| {}),
            node("lan", no_zone),
            node("cloud", no_zone),
            node("lan-in-other-zone", |node| node["metadata"]["labels"][ZONE] = json!("office")),
            node("lan-of-0.4.0", |node| node["metadata"]["annotations"] = json!({})),
            node("lan-without-port", |node| node["status"]["daemonEndpoints"] = json!({})),
            node("lan-dead", |node| node["status"]["conditions"] = dead.clone()),
            node("lan-arm", |node| node["status"]["nodeInfo"]["architecture"] = json!("arm64")),
        ];
        assert_eq!(neighbours(&nodes, "own", |name| name.starts_with("lan")), ["same-zone", "lan"]);
    }

    #[test]
    fn in_a_large_site_two_nodes_ask_each_other_or_neither_does() {
        let nodes = Vec::from_iter((10..60).map(|number| node(&format!("n{number}"), |_| {})));
        let of = |own: &str| neighbours(&nodes, own, |_| false);
        let asked = of("n12");
        assert_eq!(asked.len(), 2 * MAX_PER_SIDE);
        for other in nodes.iter().map(|node| node.name_any()) {
            assert_eq!(asked.contains(&other), of(&other).contains(&"n12".to_owned()), "{other}");
        }
    }
}
