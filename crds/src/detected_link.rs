//! A VipNetwork's `status.detected`: the link that the nodes have found for it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;

/// The link that the nodes have found for a VipNetwork.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DetectedLink {
    /// The network in use. Unset until the nodes have found exactly one.
    #[serde(rename = "networkCIDR", default, skip_serializing_if = "Option::is_none")]
    pub network_cidr: Option<String>,
    /// The router in use.
    #[serde(rename = "gatewayIP", default, skip_serializing_if = "Option::is_none")]
    pub gateway_ip: Option<String>,
    /// The MAC address of that router. It tells this link from another that has the same addresses.
    #[serde(rename = "routerMAC", default, skip_serializing_if = "Option::is_none")]
    pub router_mac: Option<String>,
    /// The MAC addresses of routers that have answered other nodes while that router answered too. They belong to other
    /// links, and so are never taken for its replacement.
    #[serde(rename = "otherRouters", default, skip_serializing_if = "Vec::is_empty")]
    pub other_routers: Vec<String>,
    /// The node that was attached last. Set only while no node is attached.
    #[serde(rename = "lastNode", default, skip_serializing_if = "Option::is_none")]
    pub last_node: Option<String>,
    /// `spec.nodeSelector` when a node was last attached, as JSON. Only a different selector moves the network.
    #[serde(rename = "nodeSelector", default, skip_serializing_if = "Option::is_none")]
    pub node_selector: Option<String>,
    /// What each selected node has found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<DetectedNode>,
}

/// What one node has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DetectedNode {
    /// The name of the Node.
    pub node_name: String,
    /// Whether the node is on the link, and so may hold its VIPs.
    pub attached: bool,
    /// Its interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// The network on that interface.
    #[serde(rename = "networkCIDR", default, skip_serializing_if = "Option::is_none")]
    pub network_cidr: Option<String>,
    /// Its router.
    #[serde(rename = "gatewayIP", default, skip_serializing_if = "Option::is_none")]
    pub gateway_ip: Option<String>,
    /// The MAC address that last answered for that router.
    #[serde(rename = "routerMAC", default, skip_serializing_if = "Option::is_none")]
    pub router_mac: Option<String>,
    /// Since when another router has answered this node than the others. It keeps its VIPs for a short time, because the
    /// router may just have been replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub other_router_since: Option<Time>,
    /// Why the node is not attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}
