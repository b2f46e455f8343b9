//! The host ports of pods, as the book keeps them and as the kernel is given them.

use std::net::IpAddr;

use litek8s_kernel::PortMapping;
use serde::{Deserialize, Serialize};

use super::book::Pod;

/// Numbers of IP protocols.
const TCP: u8 = 6;
const UDP: u8 = 17;
const SCTP: u8 = 132;

/// A port of the node that leads to a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostPort {
    /// The node's address; `None` for all of them.
    ip: Option<IpAddr>,
    protocol: u8,
    port: u16,
    container_port: u16,
}

impl HostPort {
    pub(super) fn of(pod: &k8s_openapi::api::core::v1::Pod) -> Vec<Self> {
        let ports = pod.spec.iter().flat_map(litek8s_podspec::host_ports).map(|port| {
            let protocol = match port.protocol.as_str() {
                "UDP" => UDP,
                "SCTP" => SCTP,
                _ => TCP,
            };
            Self { ip: port.ip, protocol, port: port.port, container_port: port.container_port }
        });
        ports.collect()
    }
}

/// One mapping for each port of each pod and each of the pod's addresses that the port's own allows.
pub(super) fn mappings(pods: &[Pod]) -> Vec<PortMapping> {
    let pairs = pods
        .iter()
        .flat_map(|pod| pod.ports.iter().flat_map(|port| pod.given.iter().map(move |given| (port, given))));
    let pairs =
        pairs.filter(|(port, given)| port.ip.is_none_or(|ip| ip.is_ipv4() == given.address.addr().is_ipv4()));
    let mapping = pairs.map(|(port, given)| PortMapping {
        host_ip: port.ip,
        protocol: port.protocol,
        host_port: port.port,
        pod: given.address,
        pod_port: port.container_port,
    });
    mapping.collect()
}

/// The node's UDP ports among `ports`. Their flows keep their old destination until they are deleted.
pub(super) fn udp(ports: &[HostPort]) -> Vec<u16> {
    ports.iter().filter(|port| port.protocol == UDP).map(|port| port.port).collect()
}
