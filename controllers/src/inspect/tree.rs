//! `litek8s tree`: the pods of each node, and the mesh routes that are relayed or broken. Pure.

use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use litek8s_crds::{NatClass, PathState, Route, names};
use serde::Serialize;

use crate::mesh::{NodeFact, gather};

/// All nodes, by name.
#[derive(Debug, Serialize)]
pub(super) struct Tree {
    nodes: Vec<Branch>,
}

/// One node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Branch {
    name: String,
    ready: bool,
    relay: bool,
    pod_networks: Vec<String>,
    /// The kind of NAT in front of the node, in the words of the node's condition.
    nat: &'static str,
    /// Why the node does not forward, if its firewall keeps it from that.
    #[serde(skip_serializing_if = "Option::is_none")]
    firewall: Option<String>,
    /// The routes to other nodes that are not direct.
    ways: Vec<Way>,
    pods: Vec<Leaf>,
}

/// The mesh route to another node.
#[derive(Debug, Serialize)]
pub(super) struct Way {
    to: String,
    /// `via <relay>` or `unreachable`
    route: String,
    pub(super) why: String,
}

/// One pod.
#[derive(Debug, Serialize)]
struct Leaf {
    /// `namespace/name`
    name: String,
    phase: String,
    ip: Option<String>,
}

pub(super) fn tree(nodes: &[Arc<Node>], pods: &[Pod]) -> Tree {
    let facts = gather::facts(nodes);
    let branch = |fact: &NodeFact| {
        let node = nodes.iter().find(|node| node.name_any() == fact.name);
        Branch {
            name: fact.name.clone(),
            ready: node
                .is_some_and(|node| condition(node, "Ready").is_some_and(|(status, _)| status == "True")),
            relay: fact.relay,
            pod_networks: fact.pod_cidrs.iter().map(ToString::to_string).collect(),
            nat: class(nodes, &fact.name).reason(),
            firewall: node.and_then(|node| firewall_drops(node)).map(str::to_owned),
            ways: facts.iter().filter_map(|other| way(nodes, fact, other)).collect(),
            pods: pods.iter().filter(|pod| is_on(pod, &fact.name)).map(leaf).collect(),
        }
    };
    Tree { nodes: facts.iter().map(branch).collect() }
}

fn condition<'a>(node: &'a Node, kind: &str) -> Option<(&'a str, &'a str)> {
    let all = node.status.as_ref()?.conditions.as_ref()?;
    let found = all.iter().find(|condition| condition.type_ == kind)?;
    Some((&found.status, found.reason.as_deref().unwrap_or_default()))
}

/// The cause and the cure, if the node's agent sees its firewall drop forwarded packets.
pub(super) fn firewall_drops(node: &Node) -> Option<&str> {
    let all = node.status.as_ref()?.conditions.as_ref()?;
    let found = all.iter().find(|condition| condition.type_ == names::CONDITION_FIREWALL_DROPS)?;
    found.message.as_deref().filter(|_| found.status == "True")
}

fn class(nodes: &[Arc<Node>], name: &str) -> NatClass {
    let node = nodes.iter().find(|node| node.name_any() == name);
    let found = node.and_then(|node| condition(node, names::CONDITION_BEHIND_NAT));
    found.map(|(_, reason)| NatClass::of_reason(reason)).unwrap_or_default()
}

fn is_on(pod: &Pod, node: &str) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(node)
}

fn leaf(pod: &Pod) -> Leaf {
    let status = pod.status.as_ref();
    Leaf {
        name: format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any()),
        phase: status.and_then(|status| status.phase.clone()).unwrap_or_else(|| "Pending".to_owned()),
        ip: status.and_then(|status| status.pod_ip.clone()),
    }
}

/// The route from one node to another, unless it is direct.
pub(super) fn way(nodes: &[Arc<Node>], from: &NodeFact, to: &NodeFact) -> Option<Way> {
    let route = from.routes.to(&to.name).filter(|route| **route != Route::Direct && from.name != to.name)?;
    let broken = |one: &NodeFact, other: &NodeFact| one.reports.state(&other.name) == PathState::Unreachable;
    let told = match (broken(from, to), broken(to, from)) {
        (true, true) => "probes get through in neither direction".to_owned(),
        (true, false) => format!("{} does not reach {}", from.name, to.name),
        (false, true) => format!("{} does not reach {}", to.name, from.name),
        (false, false) => "the direct path is not proven yet".to_owned(),
    };
    let hard = [from, to].map(|end| class(nodes, &end.name)) == [NatClass::Hard; 2];
    let advice =
        if hard { "; both routers map every destination anew: forward the UDP port on one" } else { "" };
    Some(Way { to: to.name.clone(), route: route.to_string(), why: format!("{told}{advice}") })
}

impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for node in &self.nodes {
            let ready = if node.ready { "Ready" } else { "not ready" };
            let relay = if node.relay { ", relay" } else { "" };
            let networks = node.pod_networks.join(" ");
            // The NAT is unknown until the node has asked others for its mapped address.
            let known = node.nat != NatClass::Unknown.reason();
            let nat = if known { format!(", NAT {}", node.nat) } else { String::new() };
            let count = node.pods.len();
            let noun = if count == 1 { "pod" } else { "pods" };
            write!(f, "Node {} {ready}, {count} {noun}, pods {networks}{relay}{nat}", node.name)?;
            for (place, way) in node.ways.iter().enumerate() {
                write!(f, ", {}{} {}", if place == 0 { "overlay: " } else { "" }, way.to, way.route)?;
            }
            writeln!(f)?;
            let ways = node.ways.iter().map(|way| format!("to {} {}: {}", way.to, way.route, way.why));
            let pods = node.pods.iter().map(|pod| {
                format!("{}  {} {}", pod.name, pod.phase, pod.ip.as_deref().unwrap_or("without an address"))
            });
            let lines: Vec<String> = node.firewall.iter().cloned().chain(ways).chain(pods).collect();
            for (place, line) in lines.iter().enumerate() {
                writeln!(f, "{} {line}", if place + 1 == lines.len() { "└─" } else { "├─" })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pair_that_is_relayed_says_why() {
        let node = |name: &str, other: &str, relay: bool| {
            let reports = json!({other: {"state": "unreachable"}, "cloud": {"state": "direct"}}).to_string();
            let routes = json!({other: "via cloud", "cloud": "direct"}).to_string();
            let annotations = if relay {
                json!({})
            } else {
                json!({names::ANNOTATION_WIREGUARD_PEERS: reports, names::ANNOTATION_WIREGUARD_ROUTES: routes})
            };
            let nat = if relay { "Unknown" } else { "EndpointDependent" };
            let value = json!({
                "metadata": {"name": name, "labels": {names::LABEL_RELAY: relay.to_string()}, "annotations": annotations},
                "spec": {"podCIDRs": ["10.42.1.0/24"]},
                "status": {"conditions": [{"type": "Ready", "status": "True"},
                    {"type": names::CONDITION_BEHIND_NAT, "status": "True", "reason": nat}]},
            });
            Arc::new(serde_json::from_value(value).unwrap())
        };
        let pod = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {"nodeName": "a", "containers": []},
            "status": {"phase": "Running", "podIP": "10.42.1.2"}});
        let nodes = [node("a", "b", false), node("b", "a", false), node("cloud", "", true)];
        let text = tree(&nodes, &[serde_json::from_value(pod).unwrap()]).to_string();
        let expected = "\
Node a Ready, 1 pod, pods 10.42.1.0/24, NAT EndpointDependent, overlay: b via cloud
├─ to b via cloud: probes get through in neither direction; both routers map every destination anew: forward the UDP port on one
└─ default/web  Running 10.42.1.2
Node b Ready, 0 pods, pods 10.42.1.0/24, NAT EndpointDependent, overlay: a via cloud
└─ to a via cloud: probes get through in neither direction; both routers map every destination anew: forward the UDP port on one
Node cloud Ready, 0 pods, pods 10.42.1.0/24, relay
";
        assert_eq!(text, expected);
    }
}
