//! Finds the ports to which Services lead on this node's pods. No policy keeps a node from its own pods, so a refusal
//! there means that nothing listens. Pure.

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::ResourceExt;
use litek8s_crds::{Probe, ProbeKind};

/// One probe for each TCP port of each slice, at its first ready pod on `node`.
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
    let address: IpAddr =
        slice.endpoints.iter().flatten().find(is_own_pod)?.addresses.first()?.parse().ok()?;
    let service = format!("{}/{}", slice.namespace()?, slice.labels().get("kubernetes.io/service-name")?);
    let tcp =
        slice.ports.iter().flatten().filter(|port| port.protocol.as_deref().is_none_or(|it| it == "TCP"));
    let ports = tcp.filter_map(|port| u16::try_from(port.port?).ok());
    Some(
        ports
            .map(|port| Probe::new(ProbeKind::TargetPort, &service, SocketAddr::new(address, port)))
            .collect(),
    )
}
