//! The state of a VipGateway on one node. Its agent reports it as an entry of the annotation
//! [`ANNOTATION_GATEWAYS`](crate::names::ANNOTATION_GATEWAYS).

use serde::{Deserialize, Serialize};

/// The state of a VipGateway on one node. If it is neither applied nor refused, the agent does not know the gateway
/// yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewayOnNode {
    /// The destination that the node routes through the gateway's table, or for which it refuses traffic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<String>,
    /// Why nothing of the gateway is applied on the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// Pods of the gateway that this node cannot use, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unusable: Vec<String>,
    /// Absent if the gateway selects no clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<ClientsOnNode>,
    /// The destination, if it is part of the node's own LAN. The node then refuses the gateway for its own traffic, but
    /// leads that of other nodes to its gateway pods.
    #[serde(default, rename = "onLAN", skip_serializing_if = "Option::is_none")]
    pub on_lan: Option<String>,
}

/// The clients of a gateway on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientsOnNode {
    /// The `metadata.generation` of the gateway that the report describes.
    pub generation: i64,
    /// How many pods use the gateway.
    pub count: usize,
    /// Whether a kubelet starts the pods, which after a boot does not wait for the agent.
    pub beside_kubelet: bool,
    /// Why a selected pod can reach the destination another way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bypass: Option<String>,
    /// What does not work for the clients, although nothing leaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub impaired: Option<String>,
}
