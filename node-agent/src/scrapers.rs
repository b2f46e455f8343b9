//! Who may read the metrics of an agent that the chart has started. Pure.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use litek8s_plan::mesh::is_private;

/// Private networks and the cluster. Nodes and pods can have public addresses, and a pod's connection to another node
/// often has its own node's address.
pub(crate) fn admits(client: IpAddr, nodes: &[Arc<Node>]) -> bool {
    let has_client = |node: &Arc<Node>| {
        let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let mut networks = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
        addresses.any(|own| own.address.parse() == Ok(client))
            || networks.any(|pods| pods.parse::<IpNet>().is_ok_and(|pods| pods.contains(&client)))
    };
    client.is_loopback() || is_private(client) || nodes.iter().any(has_client)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_public_address_is_admitted_only_if_a_node_or_a_pod_has_it() {
        let node = json!({"spec": {"podCIDRs": ["2001:db8:42::/64"]},
            "status": {"addresses": [{"type": "InternalIP", "address": "203.0.113.7"}]}});
        let nodes = [Arc::new(serde_json::from_value(node).unwrap())];
        for client in ["127.0.0.1", "192.168.1.9", "100.64.0.9", "fd00::9", "203.0.113.7", "2001:db8:42::9"] {
            assert!(admits(client.parse().unwrap(), &nodes), "{client}");
        }
        for client in ["203.0.113.8", "2001:db8:43::9"] {
            assert!(!admits(client.parse().unwrap(), &nodes), "{client}");
        }
    }
}
