//! VipAddress: one VIP on one node. The controller creates it and never changes its specification, only its status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;

/// One VIP on one node, with everything the node's agent needs to configure it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(
    group = "netwrangler.dev",
    version = "v1",
    kind = "VipAddress",
    plural = "vipaddresses",
    shortname = "vip",
    category = "netwrangler",
    namespaced,
    status = "VipAddressStatus",
    derive = "PartialEq",
    doc = "One VIP on one node. Created by the controller.",
    printcolumn(name = "Network", type_ = "string", json_path = ".spec.network"),
    printcolumn(name = "Node", type_ = "string", json_path = ".spec.node"),
    printcolumn(name = "Virtual IP", type_ = "string", json_path = ".spec.virtualCIDR"),
    printcolumn(name = "Table", type_ = "integer", json_path = ".spec.routeTable"),
    printcolumn(name = "Priority", type_ = "integer", json_path = ".spec.routingPriority"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Service", type_ = "string", json_path = ".spec.service.name", priority = 1),
    printcolumn(name = "Interface", type_ = "string", json_path = ".spec.interface", priority = 1),
    printcolumn(name = "Mark", type_ = "integer", json_path = ".spec.firewallMark", priority = 1),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self == oldSelf")
    .message("a VipAddress cannot be changed; the controller deletes it and creates a new one"))]
pub struct VipAddressSpec {
    /// The Service that lists the VIP.
    pub service: VipService,
    /// The VIP's index within its Service: 1 to 4294967295.
    #[schemars(schema_with = "schema::count")]
    pub index: u32,
    /// The VipNetwork the VIP belongs to.
    #[schemars(schema_with = "schema::name")]
    pub network: String,
    /// The Node that holds the VIP.
    #[schemars(schema_with = "schema::name")]
    pub node: String,
    /// The interface on the node: 1 to 15 characters.
    #[schemars(schema_with = "schema::interface")]
    pub interface: String,
    /// The VIP with the prefix length of its network: `203.0.113.10/24`.
    #[serde(rename = "virtualCIDR")]
    #[schemars(schema_with = "schema::address_with_prefix")]
    pub virtual_cidr: String,
    /// The address of the network's router.
    #[serde(rename = "gatewayIP")]
    #[schemars(schema_with = "schema::ip")]
    pub gateway_ip: String,
    /// The remote networks whose traffic is routed through this VIP's interface and gateway: the VipNetwork's
    /// `sourceCIDRs`, without redundant entries.
    #[serde(rename = "sourceCIDRs", default)]
    #[schemars(schema_with = "schema::cidrs")]
    pub source_cidrs: Vec<String>,
    /// The packet mark, unique on the node: 1 to 4294967295, within the VipConfig's mask.
    #[schemars(schema_with = "schema::mark")]
    pub firewall_mark: u32,
    /// The route table, unique on the node: 1 to 4294967295.
    #[schemars(schema_with = "schema::table")]
    pub route_table: u32,
    /// The priority of the policy rule, unique on the node: 1 to 32765.
    #[schemars(schema_with = "schema::priority")]
    pub routing_priority: u32,
    /// Whether outgoing connections of the Service's endpoints on the node use the VIP as source address.
    #[serde(default)]
    pub egress_enabled: bool,
}

/// The Service of a VipAddress.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VipService {
    /// The Service's namespace, the same as the VipAddress's.
    #[schemars(schema_with = "schema::name")]
    pub namespace: String,
    /// The Service's name.
    #[schemars(schema_with = "schema::name")]
    pub name: String,
}

/// The observed state of a VipAddress.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VipAddressStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Programmed`, `Announced`, `AddressConflict`, and `Ready`, which summarises them. Written by the agent, and by
    /// the controller while the node is down or unreachable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
    /// The MAC address that answers for the VIP, if any. Written by the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 17))]
    pub hardware_address: Option<String>,
    /// The Node that gets the VIP next. The controller sets it just before deleting this VipAddress, so that the next
    /// node can probe for address conflicts while this one still serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub next_node: Option<String>,
    /// A pending rebalancing move, if any. Written by the controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wanted_move: Option<WantedMove>,
    /// The pods on the node whose outgoing connections use this VIP as source address. Empty unless `egressEnabled`.
    /// Written by the controller.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10_000))]
    pub endpoints: Vec<VipEndpoint>,
    /// The standby nodes. They take over the VIP, in this order, if its node fails while no API server is reachable.
    /// With `bgp.advertiseFrom: ReadyNodes` they advertise it all the time. Written by the controller.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 63))]
    pub successors: Vec<VipSuccessor>,
    /// How many times a standby node was removed without being able to withdraw its BGP route. Each time, the other
    /// nodes lower their MULTI_EXIT_DISC, so that routers stop using that route. Written by the controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::count")]
    pub lost_advertisers: Option<u32>,
}

/// A standby node, which takes over the VIP if its node fails while no API server is reachable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VipSuccessor {
    /// The Node.
    #[schemars(schema_with = "schema::name")]
    pub node: String,
    /// The interface on that node.
    #[schemars(length(min = 1, max = 15))]
    pub interface: String,
    /// The packet mark. It is unique among the VIPs that the node holds or may take over.
    #[schemars(schema_with = "schema::mark")]
    pub firewall_mark: u32,
    /// The route table, unique like the mark.
    #[schemars(schema_with = "schema::table")]
    pub route_table: u32,
    /// The priority of the policy rule, unique like the mark.
    #[schemars(schema_with = "schema::priority")]
    pub routing_priority: u32,
    /// The addresses of the pods on that node that would use the VIP as source address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10_000), inner(length(max = 45)))]
    pub endpoints: Vec<String>,
}

impl VipSuccessor {
    /// A successor without endpoints.
    pub fn new(
        node: &str,
        interface: &str,
        firewall_mark: u32,
        route_table: u32,
        routing_priority: u32,
    ) -> Self {
        let (node, interface) = (node.to_owned(), interface.to_owned());
        Self { node, interface, firewall_mark, route_table, routing_priority, endpoints: Vec::new() }
    }
}

/// A move that would bring two nodes closer to their shares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WantedMove {
    /// The Node that the VIP would move to.
    #[schemars(schema_with = "schema::name")]
    pub node: String,
    /// When the move became pending.
    #[schemars(schema_with = "schema::time")]
    pub since: Time,
}

/// A pod whose outgoing connections use a VIP as source address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VipEndpoint {
    /// The pod's address.
    #[schemars(schema_with = "schema::ip")]
    pub address: String,
    /// The pod's UID; unset if the EndpointSlice does not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// The pod's name; unset if the EndpointSlice does not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}
