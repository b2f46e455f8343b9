//! What a node reports about the ports that Services have on its addresses: the annotation
//! [`ANNOTATION_SERVICE_PORTS`](crate::names::ANNOTATION_SERVICE_PORTS). A node may write only its own Node, so the API
//! server derives the Services' status from these reports.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::core::v1::{Node, ServicePort};
use serde::{Deserialize, Serialize};

use crate::names;

/// The protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortProtocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl PortProtocol {
    /// All protocols.
    pub const ALL: [Self; 3] = [Self::Tcp, Self::Udp, Self::Sctp];

    /// The name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
            Self::Sctp => "SCTP",
        }
    }

    /// The protocol with this name in the API.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.as_str() == name)
    }
}

/// A port on the addresses of a node, written `80/TCP`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Port {
    /// The number.
    pub number: u16,
    /// The protocol.
    pub protocol: PortProtocol,
}

impl Port {
    /// The port that a load balancer serves for this port of a Service.
    pub fn load_balancer(port: &ServicePort) -> Option<Self> {
        Self::of(port, port.port)
    }

    /// The NodePort of this port of a Service.
    pub fn node_port(port: &ServicePort) -> Option<Self> {
        Self::of(port, port.node_port?)
    }

    fn of(port: &ServicePort, number: i32) -> Option<Self> {
        let number = u16::try_from(number).ok().filter(|&number| number != 0)?;
        Some(Self { number, protocol: PortProtocol::parse(port.protocol.as_deref().unwrap_or("TCP"))? })
    }
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.number, self.protocol.as_str())
    }
}

impl From<Port> for String {
    fn from(port: Port) -> Self {
        port.to_string()
    }
}

/// A text that is not a [`Port`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a port such as 80/TCP")]
pub struct InvalidPort(String);

impl TryFrom<String> for Port {
    type Error = InvalidPort;

    fn try_from(text: String) -> Result<Self, InvalidPort> {
        let port = text.split_once('/').and_then(|(number, protocol)| {
            Some(Self { number: number.parse().ok()?, protocol: PortProtocol::parse(protocol)? })
        });
        port.ok_or(InvalidPort(text))
    }
}

/// Who answers on a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PortState {
    /// The Service.
    Open,
    /// A program of the machine.
    UsedByMachine,
    /// A pod that has it as a `hostPort`.
    UsedByPod,
}

/// One port of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortReport {
    /// The Service with the first claim to the port, as `namespace/name`.
    pub service: String,
    /// Whether that Service has it.
    pub state: PortState,
}

/// The LoadBalancer ports of a node, and those of its NodePorts that are in conflict.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortReports(pub BTreeMap<Port, PortReport>);

impl PortReports {
    /// The most ports in a report. With the longest names it still fits into the 256 KiB of a Node's annotations.
    pub const MAX: usize = 1000;

    /// The report of a Node; `None` if it has no readable one.
    pub fn of(node: &Node) -> Option<Self> {
        let text = node.metadata.annotations.as_ref()?.get(names::ANNOTATION_SERVICE_PORTS)?;
        serde_json::from_str(text).ok()
    }

    /// The value of the annotation.
    pub fn to_annotation(&self) -> String {
        // Keys and values are strings, so this cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(text: &str) -> Option<PortReports> {
        let node = json!({"metadata": {"annotations": {names::ANNOTATION_SERVICE_PORTS: text}}});
        PortReports::of(&serde_json::from_value(node).unwrap())
    }

    #[test]
    fn a_report_reads_back_and_a_malformed_one_is_none() {
        let text = r#"{"22/TCP":{"service":"git/ssh","state":"UsedByMachine"},"53/UDP":{"service":"a/b","state":"Open"}}"#;
        assert_eq!(read(text).unwrap().to_annotation(), text);
        for (good, bad) in [("22/TCP", "22"), ("22/TCP", "65536/TCP"), ("UDP", "udp"), ("Open", "Ajar")] {
            assert_eq!(read(&text.replace(good, bad)), None, "{bad}");
        }
    }
}
