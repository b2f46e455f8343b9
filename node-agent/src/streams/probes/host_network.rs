//! Finds the Services that this node reaches only through `hostNetwork` pods of another site. The mesh's own probes say
//! nothing of those: such a pod may listen on its LAN address alone, or its node's firewall may refuse the mesh. Pure.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::ResourceExt;
use litek8s_crds::{Probe, ProbeKind};
use litek8s_protocol::reachability::{PeerState, Reachability};

/// One probe for each such Service, of its first TCP port.
pub(super) fn targets(
    services: &[Service],
    slices: &[EndpointSlice],
    nodes: &[Node],
    peers: &Reachability,
) -> Vec<Probe> {
    let is_remote = |node: &&Node| {
        peers.peer(&node.name_any()).is_some_and(|peer| peer.state == PeerState::Reachable && !peer.on_link)
    };
    let remote: BTreeMap<String, &Node> =
        nodes.iter().filter(is_remote).map(|node| (node.name_any(), node)).collect();
    let is_remote_host = |endpoint: &Endpoint| {
        let node = endpoint.node_name.as_ref().and_then(|name| remote.get(name));
        let addresses = node.and_then(|node| node.status.as_ref()?.addresses.as_ref());
        addresses.into_iter().flatten().any(|own| endpoint.addresses.contains(&own.address))
    };
    let mut all_remote: BTreeMap<String, bool> = BTreeMap::new();
    for slice in slices {
        let Some(name) = slice.labels().get("kubernetes.io/service-name") else { continue };
        let endpoints = slice.endpoints.iter().flatten();
        for endpoint in
            endpoints.filter(|one| one.conditions.as_ref().and_then(|all| all.ready) != Some(false))
        {
            let key = format!("{}/{name}", slice.namespace().unwrap_or_default());
            *all_remote.entry(key).or_insert(true) &= is_remote_host(endpoint);
        }
    }
    let probe = |service: &Service| {
        let key = format!("{}/{}", service.namespace()?, service.name_any());
        let spec = service.spec.as_ref().filter(|spec| {
            all_remote.get(&key) == Some(&true) && spec.internal_traffic_policy.as_deref() != Some("Local")
        })?;
        let port =
            spec.ports.iter().flatten().find(|port| port.protocol.as_deref().is_none_or(|it| it == "TCP"))?;
        let target = SocketAddr::new(spec.cluster_ip.as_deref()?.parse().ok()?, port.port.try_into().ok()?);
        Some(Probe::new(ProbeKind::HostNetwork, key, target))
    };
    services.iter().filter_map(probe).collect()
}
