//! Finds the ports to which Services lead on this node's pods. No policy keeps a node from its own pods, so a refusal
//! there means that nothing listens. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::ResourceExt;
use litek8s_crds::{Probe, ProbeKind};

/// One probe for each TCP port of each slice, at one ready pod of each workload on `node`.
pub(super) fn targets(slices: &[EndpointSlice], node: &str) -> Vec<Probe> {
    slices.iter().filter_map(|slice| of_slice(slice, node)).flatten().collect()
}

fn of_slice(slice: &EndpointSlice, node: &str) -> Option<Vec<Probe>> {
    let is_own_pod = |endpoint: &&Endpoint| {
        endpoint.node_name.as_deref() == Some(node)
            && endpoint.target_ref.as_ref().is_some_and(|target| target.kind.as_deref() == Some("Pod"))
            && endpoint.conditions.as_ref().is_some_and(|all| [all.ready, all.serving] == [Some(true); 2])
    };
    // The ports of a headless Service are often placeholders.
    if slice.labels().contains_key("service.kubernetes.io/headless") {
        return None;
    }
    // The names of replicas differ only after the last hyphen.
    let mut addresses = BTreeMap::<&str, IpAddr>::new();
    for endpoint in slice.endpoints.iter().flatten().filter(is_own_pod) {
        let name = endpoint.target_ref.as_ref()?.name.as_deref().unwrap_or_default();
        let workload = name.rsplit_once('-').map_or(name, |(workload, _)| workload);
        addresses.entry(workload).or_insert(endpoint.addresses.first()?.parse().ok()?);
    }
    let service = format!("{}/{}", slice.namespace()?, slice.labels().get("kubernetes.io/service-name")?);
    let tcp =
        slice.ports.iter().flatten().filter(|port| port.protocol.as_deref().is_none_or(|it| it == "TCP"));
    let ports = tcp.filter_map(|port| u16::try_from(port.port?).ok());
    let targets =
        ports.flat_map(|port| addresses.values().map(move |address| SocketAddr::new(*address, port)));
    Some(targets.map(|target| Probe::new(ProbeKind::TargetPort, &service, target)).collect())
}
