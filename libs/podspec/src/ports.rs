//! The ports that a pod takes on its node.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::PodSpec;

use crate::is_sidecar;

/// A port of the node that leads to a port of a pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// The node's address; `None` for all of them.
    pub ip: Option<IpAddr>,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// The port on the node.
    pub port: u16,
    /// The port in the pod.
    pub container_port: u16,
}

impl HostPort {
    /// Whether one node cannot give both.
    pub fn conflicts(&self, other: &Self) -> bool {
        self.port == other.port
            && self.protocol == other.protocol
            && (self.ip.is_none() || other.ip.is_none() || self.ip == other.ip)
    }
}

/// The host ports of a pod's containers and sidecars. On the host's network every declared port is one.
pub fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let sidecars = spec.init_containers.iter().flatten().filter(|container| is_sidecar(container));
    let ports = sidecars.chain(&spec.containers).flat_map(|container| container.ports.iter().flatten());
    ports
        .filter_map(|port| {
            let implied = (spec.host_network == Some(true)).then_some(port.container_port);
            let ip = port.host_ip.as_deref().and_then(|ip| ip.parse::<IpAddr>().ok());
            Some(HostPort {
                ip: ip.filter(|ip| !ip.is_unspecified()),
                protocol: port
                    .protocol
                    .as_deref()
                    .filter(|name| !name.is_empty())
                    .unwrap_or("TCP")
                    .to_owned(),
                port: u16::try_from(port.host_port.filter(|&port| port != 0).or(implied)?).ok()?,
                container_port: u16::try_from(port.container_port).ok()?,
            })
        })
        .collect()
}

/// Whether a port of `wanted` conflicts with one of `used`.
pub fn conflicts(wanted: &[HostPort], used: &[HostPort]) -> bool {
    wanted.iter().any(|wanted| used.iter().any(|used| wanted.conflicts(used)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::parse;

    fn ports(mut port: Value, host_network: bool) -> Vec<HostPort> {
        port["containerPort"] = json!(80);
        host_ports(&parse(
            json!({"hostNetwork": host_network, "containers": [{"name": "c", "ports": [port]}]}),
        ))
    }

    #[test]
    fn the_unspecified_address_conflicts_with_every_other() {
        let used = ports(json!({"hostPort": 80, "hostIP": "127.0.0.1"}), false);
        let cases = [
            (json!({"hostPort": 80}), true),
            (json!({"hostPort": 80, "hostIP": "0.0.0.0"}), true),
            (json!({"hostPort": 80, "hostIP": "127.0.0.1", "protocol": "TCP"}), true),
            (json!({"hostPort": 80, "hostIP": "127.0.0.2"}), false),
            (json!({"hostPort": 80, "protocol": "UDP"}), false),
            (json!({"hostPort": 81}), false),
            (json!({}), false),
        ];
        for (port, conflict) in cases {
            let wanted = ports(port.clone(), false);
            assert_eq!(
                (conflicts(&wanted, &used), conflicts(&used, &wanted)),
                (conflict, conflict),
                "{port}"
            );
        }
        assert!(conflicts(&ports(json!({}), true), &used));
    }
}
