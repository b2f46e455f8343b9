//! Turns Node objects into facts. Pure.

use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{PathReport, names, relays};

use super::facts::{NodeFact, PathReports};

/// The facts, sorted by name, without Nodes that are being deleted. An annotation that cannot be parsed counts as
/// absent.
pub fn facts(nodes: &[Arc<Node>]) -> Vec<NodeFact> {
    let standing = nodes.iter().filter(|node| node.metadata.deletion_timestamp.is_none());
    let mut facts: Vec<NodeFact> = standing.map(|node| fact(node)).collect();
    facts.sort_by(|a, b| a.name.cmp(&b.name));
    facts
}

/// The path reports of the Nodes that have one.
pub(super) fn paths(nodes: &[Arc<Node>]) -> PathReports {
    nodes.iter().filter_map(|node| Some((node.name_any(), PathReport::of(node)?))).collect()
}

fn fact(node: &Node) -> NodeFact {
    let annotation = |name: &str| node.annotations().get(name).map(String::as_str).unwrap_or_default();
    let key = annotation(names::ANNOTATION_WIREGUARD_PUBLIC_KEY);
    NodeFact {
        name: node.name_any(),
        created: node.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second()).unwrap_or_default(),
        key: Some(key.to_owned()).filter(|key| !key.is_empty()),
        pod_cidrs: pod_cidrs(node),
        relay: relays(node.labels()),
        reports: annotation(names::ANNOTATION_WIREGUARD_PEERS).parse().unwrap_or_default(),
        routes: annotation(names::ANNOTATION_WIREGUARD_ROUTES).parse().unwrap_or_default(),
    }
}

/// The pod networks of a Node.
pub(super) fn pod_cidrs(node: &Node) -> Vec<IpNet> {
    let spec = node.spec.as_ref();
    let listed = spec.and_then(|spec| spec.pod_cidrs.as_ref()).into_iter().flatten();
    let mut pod_cidrs: Vec<_> = listed.filter_map(|cidr| cidr.parse().ok()).collect();
    let first = spec.and_then(|spec| spec.pod_cidr.as_deref()).and_then(|cidr| cidr.parse().ok());
    pod_cidrs.extend(first.filter(|first| !pod_cidrs.contains(first)));
    pod_cidrs
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(value: serde_json::Value) -> NodeFact {
        facts(&[Arc::new(serde_json::from_value(value).unwrap())]).remove(0)
    }

    #[test]
    fn a_node_is_read_with_its_key_networks_and_reports() {
        let found = read(json!({
            "metadata": {"name": "a", "creationTimestamp": "1970-01-01T00:01:00Z", "annotations": {
                names::ANNOTATION_WIREGUARD_PUBLIC_KEY: "key",
                names::ANNOTATION_WIREGUARD_PEERS: r#"{"b":{"state":"direct"}}"#,
                names::ANNOTATION_WIREGUARD_ROUTES: "nonsense",
            }},
            "spec": {"podCIDR": "10.42.0.0/24", "podCIDRs": ["10.42.0.0/24", "fd00::/64"]},
        }));
        assert_eq!((found.created, found.key.as_deref(), found.pod_cidrs.len()), (60, Some("key"), 2));
        assert_eq!(found.reports.state("b"), litek8s_crds::PathState::Direct);
        assert_eq!(found.routes, litek8s_crds::Routes::default());
        let bare = read(json!({"metadata": {"name": "a"}}));
        assert_eq!(bare, NodeFact { name: "a".to_owned(), ..NodeFact::default() });
    }

    #[test]
    fn servers_relay_unless_told_not_to_and_others_when_told_to() {
        let relays =
            |labels: serde_json::Value| read(json!({"metadata": {"name": "a", "labels": labels}})).relay;
        let server = names::LABEL_CONTROL_PLANE;
        assert!(relays(json!({server: ""})) && relays(json!({names::LABEL_RELAY: "true"})));
        assert!(!relays(json!({})) && !relays(json!({server: "", names::LABEL_RELAY: "false"})));
    }
}
