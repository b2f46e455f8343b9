//! The VIPs that their nodes must not probe, because a network policy would drop the probe and count it as a dropped
//! packet. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Pod, Service};
use litek8s_crds::VipAddress;
use litek8s_policy_compiler::model::{Connection, Model};
use litek8s_policy_compiler::pod_addresses;

use crate::Snapshot;
use crate::inspect::objects::{key, ports, vip_of};
use crate::policies::denying;
use crate::services::{selected, target_port};

/// The name of each such node, with the Service as `namespace/name`.
pub(super) fn services(cluster: &Snapshot) -> BTreeSet<(String, String)> {
    let mut denied = BTreeSet::new();
    let can_deny =
        !(cluster.addresses.is_empty() || cluster.policies.is_empty() && cluster.cluster_policies.is_empty());
    let Some(Ok(input)) = can_deny.then(|| cluster.policy_input()) else { return denied };
    let model = Model::new(&input);
    for address in cluster.addresses.iter() {
        let (node, sources) = (&address.spec.node, sources(cluster, address));
        for user in address.services() {
            let Some(service) = cluster.services.named(&user.namespace, &user.name) else { continue };
            // No policy keeps a node from its own pods.
            let is_remote =
                |pod: &&Pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.as_ref() != Some(node));
            let mut pods = selected(service, &cluster.pods).into_iter().filter(is_remote);
            if pods.any(|pod| sources.iter().any(|source| denies(&model, service, pod, *source))) {
                denied.insert((node.clone(), key(service)));
            }
        }
    }
    denied
}

/// A pod sees the node's address in the pod network, or the VIP if the Service preserves its clients' addresses.
fn sources(cluster: &Snapshot, address: &VipAddress) -> Vec<IpAddr> {
    let spec = cluster.nodes.named("", &address.spec.node).and_then(|node| node.spec.as_ref());
    let networks = spec.into_iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
    let networks = networks.filter_map(|text| text.parse::<IpNet>().ok());
    let own = networks.filter_map(|network| network.hosts().find(|host| *host != network.network()));
    own.chain(vip_of(address)).collect()
}

fn denies(model: &Model<'_>, service: &Service, pod: &Pod, source: IpAddr) -> bool {
    let destination = pod_addresses(pod).into_iter().find(|own| own.is_ipv4() == source.is_ipv4());
    let tcp = ports(service).filter(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"));
    destination.is_some_and(|destination| {
        tcp.filter_map(|entry| target_port(entry, pod)).any(|port| {
            denying(&model.judge(&Connection { source, destination, port: Some(port) }).ingress.reason)
                .is_some()
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn a_vip_is_left_out_only_if_a_policy_would_drop_its_probe() {
        let from_clients = json!([{"from": [{"ipBlock": {"cidr": "198.51.100.0/24"}}]}]);
        for (holder, ingress, is_left_out) in
            [("a", from_clients.clone(), true), ("b", from_clients, false), ("a", json!([{}]), false)]
        {
            let (mut cluster, metadata) =
                (cluster(&[]), json!({"namespace": "shop", "name": "web", "labels": {"app": "web"}}));
            cluster.namespaces = all(json!([{"metadata": {"name": "shop"}}]));
            cluster.nodes = all(json!([{"metadata": {"name": "a"}, "spec": {"podCIDRs": ["10.42.0.0/24"]}},
                {"metadata": {"name": "b"}, "spec": {"podCIDRs": ["10.42.1.0/24"]}}]));
            cluster.services = all(json!([{"metadata": metadata,
                "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 80}]}}]));
            cluster.pods = all(json!([{"metadata": metadata, "spec": {"nodeName": "b", "containers": []},
                "status": {"podIP": "10.42.1.2"}}]));
            cluster.policies = all(json!([{"metadata": metadata,
                "spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": ingress}}]));
            cluster.addresses = all(json!([{"metadata": {"name": "vip"}, "spec": {
                "service": {"namespace": "shop", "name": "web"}, "index": 1, "network": "lan", "node": holder,
                "interface": "eth1", "virtualCIDR": "203.0.113.10/24", "gatewayIP": "203.0.113.254",
                "firewallMark": 1, "routeTable": 1, "routingPriority": 1}}]));
            assert_eq!(!services(&cluster).is_empty(), is_left_out, "{holder}, {ingress}");
        }
    }
}
