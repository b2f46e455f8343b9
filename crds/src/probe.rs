//! What an agent answers to `GET /api/v1/nodes/NAME/proxy/probes`: the results of probes that it has just sent.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The path of the probes below the Node's `proxy`.
pub const PROBES_PATH: &str = "/probes";

/// What a probe tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProbeKind {
    /// A TCP connection to the cluster IP of the Service `default/kubernetes`.
    Api,
    /// A DNS query for the name of that Service.
    ClusterDns,
    /// A DNS query that the node has to forward.
    ForwardedDns,
    /// A TCP connection to a port of a VIP that the node holds.
    Vip,
    /// A ping from a VIP that the node holds to its gateway. The target's port is 0.
    Gateway,
    /// A TCP connection to the cluster IP of a Service whose pods use the host network in another site.
    HostNetwork,
    /// A TCP connection to the target port of a Service, at a ready pod on this node.
    TargetPort,
    /// A probe of a later release.
    #[serde(other)]
    Other,
}

/// Why a probe failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProbeFailure {
    /// No answer came in time.
    Timeout,
    /// The connection was refused.
    Refused,
    /// Any other failure, in words.
    Failed(String),
}

impl From<std::io::Error> for ProbeFailure {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::ConnectionRefused {
            Self::Refused
        } else {
            Self::Failed(error.to_string())
        }
    }
}

impl std::fmt::Display for ProbeFailure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Timeout => "no answer",
            Self::Refused => "connection refused",
            Self::Failed(error) => error,
        })
    }
}

/// The result of one probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// What it tests.
    pub kind: ProbeKind,
    /// The Service whose address was probed, as `namespace/name`.
    pub service: String,
    /// Where it was sent.
    pub target: SocketAddr,
    /// `None` if it was answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<ProbeFailure>,
    /// Whether it failed before a packet was sent, because the node could not set up the network of a pod to send it
    /// from.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unsent: bool,
}

impl Probe {
    /// A probe that has not failed.
    pub fn new(kind: ProbeKind, service: impl Into<String>, target: SocketAddr) -> Self {
        Self { kind, service: service.into(), target, failure: None, unsent: false }
    }
}
