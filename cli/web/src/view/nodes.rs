//! Nodes, with their roles, their NAT and their state.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{names, relays};
use litek8s_doctor::inspect::objects::nat;
use litek8s_doctor::inspect::{Access, NodeState, NodeStates, Snapshot};
use litek8s_podspec::{CPU, MEMORY, quantity};
use litek8s_policy_compiler::node_addresses;
use serde::Serialize;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NodeView {
    name: String,
    ready: bool,
    /// In words.
    state: String,
    cordoned: bool,
    server: bool,
    in_mesh: bool,
    relay: bool,
    /// The reason of its condition `BehindNAT`.
    nat: &'static str,
    nat_message: &'static str,
    addresses: Vec<String>,
    /// The first of each of its pod networks.
    mesh_addresses: Vec<IpAddr>,
    pod_networks: Vec<String>,
    version: String,
    /// The pods that have not finished; `None` unless all pods are known.
    pods: Option<usize>,
    /// What is allocatable, which `kubectl top` compares the usage with. Memory is in bytes.
    millicores: Option<i64>,
    memory: Option<i64>,
    /// What was observed of a node that is not ready.
    evidence: Option<String>,
}

pub(super) fn nodes(objects: &Snapshot) -> Vec<NodeView> {
    let mut pods: BTreeMap<&str, usize> = BTreeMap::new();
    for node in objects.active_pods().filter_map(|pod| pod.spec.as_ref()?.node_name.as_deref()) {
        *pods.entry(node).or_default() += 1;
    }
    let counted = objects.pods.access() == Access::Complete;
    let count = |node: &Node| pods.get(node.name_any().as_str()).copied().unwrap_or(0);
    objects.nodes.sorted().map(|node| view(node, &objects.states, counted.then(|| count(node)))).collect()
}

fn view(node: &Node, states: &NodeStates, pods: Option<usize>) -> NodeView {
    let name = node.name_any();
    let (state, evidence) = (states.of(&name), states.failed(&name).map(|node| node.evidence.clone()));
    let nat = nat(node);
    let (spec, info) =
        (node.spec.as_ref(), node.status.as_ref().and_then(|status| status.node_info.as_ref()));
    let allocatable = |resource: &str| node.status.as_ref()?.allocatable.as_ref()?.get(resource);
    let pod_networks = spec.and_then(|spec| spec.pod_cidrs.clone()).unwrap_or_default();
    let networks = pod_networks.iter().filter(|_| is_in_mesh(node)).filter_map(|it| it.parse::<IpNet>().ok());
    NodeView {
        name,
        ready: state == NodeState::Ready,
        state: state.to_string(),
        cordoned: spec.and_then(|spec| spec.unschedulable) == Some(true),
        server: node.labels().contains_key(names::LABEL_CONTROL_PLANE),
        in_mesh: is_in_mesh(node),
        relay: is_in_mesh(node) && relays(node.labels()),
        nat: nat.reason(),
        nat_message: nat.message(),
        addresses: node_addresses(node).iter().map(ToString::to_string).collect(),
        mesh_addresses: networks.filter_map(|it| it.hosts().find(|host| *host != it.network())).collect(),
        pod_networks,
        version: info.map(|info| info.kubelet_version.clone()).unwrap_or_default(),
        pods,
        millicores: allocatable(CPU).map(quantity::millis),
        memory: allocatable(MEMORY).map(quantity::units),
        evidence,
    }
}

fn is_in_mesh(node: &Node) -> bool {
    node.annotations().get(names::ANNOTATION_WIREGUARD_PUBLIC_KEY).is_some_and(|key| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use litek8s_doctor::inspect::Update;
    use serde_json::json;

    use super::*;
    use crate::view::listing;

    #[test]
    fn a_node_shows_its_nat_and_evidence_and_counts_pods_only_if_all_are_known() {
        let conditions = json!([
            {"type": "Ready", "status": "Unknown", "message": "silent"},
            {"type": "DiskPressure", "status": "False"},
            {"type": names::CONDITION_BEHIND_NAT, "status": "True", "reason": "EndpointDependent"},
        ]);
        let mut objects = Snapshot::default();
        objects.nodes = listing(json!([{"metadata": {"name": "a"}, "status": {"conditions": conditions}}]));
        objects.states = NodeStates::without_leases(&objects.nodes[..]);
        objects.pods.update(Update::Listed(Access::Loading, Vec::new()));
        let node = nodes(&objects).remove(0);
        assert_eq!(
            (node.ready, node.in_mesh, node.nat, node.pods),
            (false, false, "EndpointDependent", None)
        );
        assert_eq!(node.evidence.as_deref(), Some("silent"));
        let pod = |phase: &str| json!({"metadata": {"name": phase}, "spec": {"nodeName": "a", "containers": []}, "status": {"phase": phase}});
        objects.pods = listing(json!([pod("Running"), pod("Succeeded")]));
        assert_eq!(nodes(&objects)[0].pods, Some(1));
    }
}
