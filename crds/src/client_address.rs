//! How a Service asks for its clients' addresses, and what a node reports about the tunnel that carries them.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, NodeSystemInfo, Service};
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

/// Annotation of a Service, by the user: with `true`, its pods see the addresses of clients that have reached another
/// node.
pub const ANNOTATION_PRESERVE: &str = "litek8s.dev/preserve-client-address";
/// Annotation of a Node, by its agent: the state of its tunnel ([`TunnelReport`]), while a Service needs one.
pub const ANNOTATION_TUNNEL: &str = "litek8s.dev/client-address-tunnel";
/// Condition of a Service, by the API server: whether all ready nodes have the tunnel that [`ANNOTATION_PRESERVE`]
/// needs.
pub const CONDITION_PRESERVED: &str = "litek8s.dev/ClientAddressPreserved";

/// Whether the Service asks for its clients' addresses.
pub fn is_requested(service: &Service) -> bool {
    service.annotations().get(ANNOTATION_PRESERVE).is_some_and(|value| value == "true")
}

/// The value of [`ANNOTATION_TUNNEL`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TunnelReport {
    /// The boot for which it holds.
    #[serde(rename = "bootID")]
    pub boot_id: String,
    /// The machine's own addresses. It cannot route a reply to a client that has one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Why the node has no tunnel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl TunnelReport {
    /// The most addresses in a report.
    pub const MAX_ADDRESSES: usize = 64;
    /// The longest report that is read, in bytes.
    const MAX_LEN: usize = 4096;

    /// The report of `node` for its present boot: the addresses of a machine that has the tunnel, or why it has none.
    pub fn new(node: &Node, state: Result<Vec<IpAddr>, String>) -> Self {
        let problem = state.as_ref().err().cloned();
        let addresses = state.into_iter().flatten().take(Self::MAX_ADDRESSES).collect();
        Self { boot_id: boot_id(node).to_owned(), addresses, problem }
    }

    /// The report of a Node; `None` if it has no readable one of its present boot.
    pub fn of(node: &Node) -> Option<Self> {
        Self::parse(node).filter(|report| report.boot_id == boot_id(node))
    }

    /// The report by which other nodes forward. That of an earlier boot counts if the Node shows an agent that makes the
    /// tunnel at each boot, because an outage of the API can delay the new report for any time.
    pub fn effective(node: &Node) -> Option<Self> {
        if has_standalone_agent(node) { Self::parse(node) } else { Self::of(node) }
    }

    fn parse(node: &Node) -> Option<Self> {
        let text = node.annotations().get(ANNOTATION_TUNNEL).filter(|text| text.len() <= Self::MAX_LEN)?;
        serde_json::from_str(text).ok()
    }

    /// The value of the annotation.
    pub fn to_annotation(&self) -> String {
        // All fields are strings, so this cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}

fn node_info(node: &Node) -> Option<&NodeSystemInfo> {
    node.status.as_ref()?.node_info.as_ref()
}

fn boot_id(node: &Node) -> &str {
    node_info(node).map_or("", |info| info.boot_id.as_str())
}

/// Whether the node runs our agent without a kubelet. That agent writes its version together with the boot ID.
pub fn has_standalone_agent(node: &Node) -> bool {
    node_info(node).is_some_and(|info| info.kubelet_version.ends_with("-litek8s"))
}
