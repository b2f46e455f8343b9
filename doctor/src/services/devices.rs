//! Hand-written endpoints for a device at home that name no node, and so get no connections from other sites. Pure.
//!
//! The proxy does not guess the node, because two homes can have the same addresses.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `DeviceWithoutNode`: An endpoint on a private LAN has no `nodeName`, and the cluster has nodes in another site.

use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{NatClass, PathKind, PathReport};

use crate::inspect::is_public;
use crate::inspect::objects::{is_endpoint_ready, nat, service_of};
use crate::{Area, Finding, Severity, Snapshot};

/// One finding for each EndpointSlice that has such an endpoint.
pub(super) fn findings(cluster: &Snapshot) -> Vec<Finding> {
    // Clients of a headless Service connect to the address itself.
    let proxied =
        cluster.slices.iter().filter(|slice| !slice.labels().contains_key("service.kubernetes.io/headless"));
    let found = proxied.filter_map(|slice| {
        let service = service_of(slice).filter(|service| service != "default/kubernetes")?;
        let endpoints = slice.endpoints.iter().flatten();
        let written = endpoints.filter(|one| one.target_ref.is_none() && one.node_name.is_none());
        let (device, (near, far)) = written.filter(|one| is_endpoint_ready(one)).find_map(|one| {
            let device: IpAddr = one.addresses.first()?.parse().ok()?;
            Some((device, sites(cluster, device)?))
        })?;
        let message =
            format!("the endpoint {device} has no nodeName, so pods in other sites, such as on {far}, cannot reach it");
        let fix = format!(
            "in the Service's EndpointSlice or Endpoints, set nodeName to a node on that device's LAN, such as {near}"
        );
        let finding =
            Finding::new(Severity::Warning, Area::Services, format!("Service {service}"), "DeviceWithoutNode", message);
        Some(finding.with_cure(fix))
    });
    found.collect()
}

/// A node of the mesh on the LAN of a private address, and one in another site. `None` if the address is a node's, or if
/// a gateway routes it.
fn sites(cluster: &Snapshot, device: IpAddr) -> Option<(String, String)> {
    let for_all = cluster.gateways.iter().filter(|gateway| gateway.spec.clients.is_none());
    let mut routed = for_all.filter_map(|gateway| gateway.spec.destination_cidr.parse::<IpNet>().ok());
    if is_public(device)
        || routed.any(|network| network.contains(&device))
        || cluster.nodes.iter().any(|node| addresses(node).any(|own| own == device))
    {
        return None;
    }
    // A Node does not record its prefix length, so this is the usual one of a home.
    let lan = IpNet::new(device, if device.is_ipv4() { 24 } else { 64 }).ok()?;
    let is_on_lan = |node: &Node| addresses(node).any(|own| lan.contains(&own));
    let near = cluster.nodes.iter().find(|node| is_on_lan(node) && PathReport::of(node).is_some())?;
    let far = cluster.nodes.iter().find(|node| !is_on_lan(node) && is_in_other_site(node, near))?;
    Some((near.name_any(), far.name_any()))
}

/// Nodes in two subnets of one site can usually reach each other's devices, so another subnet proves nothing.
fn is_in_other_site(node: &Node, near: &Node) -> bool {
    let path = PathReport::of(node).and_then(|report| Some(report.peers.get(&near.name_any())?.kind));
    let is_beyond_nat = matches!(nat(near), NatClass::Easy | NatClass::Hard | NatClass::UdpBlocked)
        && matches!(nat(node), NatClass::Open | NatClass::Firewalled)
        && !matches!(path, Some(PathKind::Routed | PathKind::Lan | PathKind::Hairpin));
    let only_public =
        addresses(node).any(is_public) && addresses(node).filter(IpAddr::is_ipv4).all(is_public);
    is_beyond_nat || only_public
}

fn addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    all.filter_map(|one| one.address.parse().ok())
}

#[cfg(test)]
mod tests {
    use litek8s_crds::names;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{all, cluster};

    fn node(name: &str, address: &str, nat: &str) -> Value {
        let paths = PathReport::new(51820, None, [].into()).to_string();
        json!({"metadata": {"name": name, "annotations": {names::ANNOTATION_WIREGUARD_PATHS: paths}},
            "status": {"addresses": [{"type": "InternalIP", "address": address}],
                "conditions": [{"type": names::CONDITION_BEHIND_NAT, "status": "True", "reason": nat}]}})
    }

    #[test]
    fn a_device_needs_a_node_only_if_there_is_another_site() {
        const NAT: &str = "EndpointIndependent";
        let device = json!({"addresses": ["192.168.1.9"]});
        for (other, endpoint, count) in [
            (node("vm", "192.0.2.250", "Unknown"), &device, 1),
            (node("vm", "172.31.0.5", "Open"), &device, 1),
            (node("vlan", "192.168.2.5", NAT), &device, 0),
            (node("forwarded", "192.168.1.6", "Open"), &device, 0),
            (
                node("vm", "192.0.2.250", "Open"),
                &json!({"addresses": ["192.168.1.9"], "nodeName": "home"}),
                0,
            ),
            (node("vm", "192.0.2.250", "Open"), &json!({"addresses": ["192.168.1.5"]}), 0),
            (node("vm", "192.0.2.250", "Open"), &json!({"addresses": ["198.51.100.9"]}), 0),
        ] {
            let mut cluster = cluster(&[]);
            cluster.nodes = all(json!([node("home", "192.168.1.5", NAT), other]));
            cluster.slices = all(json!([{"endpoints": [endpoint],
                "metadata": {"namespace": "n", "labels": {"kubernetes.io/service-name": "nas"}}}]));
            assert_eq!(findings(&cluster).len(), count, "{other} {endpoint}");
        }
    }
}
