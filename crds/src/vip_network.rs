//! VipNetwork: a network from which VIPs are taken, and how nodes reach it.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bgp_advertisement::BgpAdvertisement;
use crate::detected_link::DetectedLink;
use crate::schema;
use crate::selector::Selector;

/// A network that VIPs belong to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(
    group = "netwrangler.dev",
    version = "v1",
    kind = "VipNetwork",
    plural = "vipnetworks",
    shortname = "vipnet",
    category = "netwrangler",
    status = "VipNetworkStatus",
    derive = "PartialEq",
    doc = "A network that VIPs belong to: every VIP is matched to a VipNetwork by its networkCIDR.",
    printcolumn(name = "CIDR", type_ = "string", json_path = ".spec.networkCIDR"),
    printcolumn(name = "Interface", type_ = "string", json_path = ".spec.interface"),
    printcolumn(name = "Gateway", type_ = "string", json_path = ".spec.gatewayIP"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Used", type_ = "integer", json_path = ".status.usedAddresses"),
    printcolumn(name = "Free", type_ = "integer", json_path = ".status.freeAddresses"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Degraded",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Degraded\")].reason"
    ),
    printcolumn(name = "Detected", type_ = "string", json_path = ".status.detected.networkCIDR"),
    printcolumn(name = "BGP", type_ = "string", json_path = ".spec.bgp.advertiseFrom", priority = 1),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.networkCIDR) || (has(self.pool) && self.pool.size() > 0)")
        .message("set pool, such as [192.168.1.50-192.168.1.59], or networkCIDR"),
    validation = Rule::new(
        "has(self.bgp) || !has(self.networkCIDR) || !has(self.gatewayIP) || !isCIDR(self.networkCIDR) || \
         !isIP(self.gatewayIP) || cidr(self.networkCIDR).containsIP(self.gatewayIP) || \
         (cidr(self.networkCIDR).ip().family() == 6 && cidr('fe80::/10').containsIP(self.gatewayIP))"
    ).message("gatewayIP must be an address of networkCIDR, or a link-local IPv6 address").field_path(".gatewayIP"),
    validation = Rule::new(
        "!has(self.networkCIDR) || !isCIDR(self.networkCIDR) || !has(self.sourceCIDRs) || \
         self.sourceCIDRs.all(c, !isCIDR(c) || cidr(c).ip().family() == cidr(self.networkCIDR).ip().family())"
    ).message("sourceCIDRs must be of the same address family as networkCIDR").field_path(".sourceCIDRs"),
    validation = Rule::new(
        "!has(self.networkCIDR) || !isCIDR(self.networkCIDR) || !has(self.pool) || self.pool.all(p, \
         (p.startsWith('::') && cidr(self.networkCIDR).ip().family() == 6) || p.split('-').all(a, isIP(a) ? \
         cidr(self.networkCIDR).containsIP(a) : !isCIDR(a) || cidr(self.networkCIDR).containsCIDR(a)))"
    ).message("pool must lie within networkCIDR").field_path(".pool"),
    validation = Rule::new("!has(self.bgp) || (has(self.interface) && has(self.networkCIDR) && has(self.gatewayIP))")
        .message("with bgp, set interface, networkCIDR and gatewayIP: the nodes have no address in the network, so \
                  they cannot detect it"),
    validation = Rule::new(
        "!has(self.bgp) || !has(self.networkCIDR) || !has(self.gatewayIP) || \
         !isCIDR(self.networkCIDR) || !isIP(self.gatewayIP) || \
         (ip(self.gatewayIP).family() == cidr(self.networkCIDR).ip().family() && \
         !cidr(self.networkCIDR).containsIP(self.gatewayIP))"
    ).message("with bgp, gatewayIP must be the router on the nodes' interface: in the same address family as \
               networkCIDR, but outside that network").field_path(".gatewayIP")
)]
pub struct VipNetworkSpec {
    /// The node interface that VIPs of this network are assigned to: 1 to 15 characters. If unset, each node uses the
    /// interface on which it has an address in the network.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(schema_with = "schema::interface")]
    pub interface: String,
    /// The address of the network's router: within `networkCIDR`, or a link-local IPv6 address. If unset, the nodes
    /// take it from their routes. With `bgp`, it is the router on `interface`, and must be outside `networkCIDR`.
    #[serde(rename = "gatewayIP", default, skip_serializing_if = "String::is_empty")]
    #[schemars(schema_with = "schema::ip")]
    pub gateway_ip: String,
    /// The network: IPv4 or IPv6, no host bits. Several VipNetworks can have the same one if their pools do not
    /// overlap. If unset, it is the network of the nodes that contains `pool`.
    #[serde(rename = "networkCIDR", default, skip_serializing_if = "String::is_empty")]
    #[schemars(schema_with = "schema::cidr")]
    pub network_cidr: String,
    /// The remote networks whose traffic is routed through a VIP's interface and gateway, up to 64, of the same family
    /// as `networkCIDR`; `0.0.0.0/0` (or `::/0`) for all. An entry inside another entry is ignored.
    #[serde(rename = "sourceCIDRs", default)]
    #[schemars(schema_with = "schema::cidrs")]
    pub source_cidrs: Vec<String>,
    /// The addresses that Services can request, or get if they request none: networks (`203.0.113.64/26`),
    /// ranges (`203.0.113.100-203.0.113.149`) and single addresses within `networkCIDR`, up to 64. An IPv6 pool can
    /// list only host parts (`::50-::59`), which follow the prefix that the router advertises. If unset, Services can
    /// request any address of the network, and none is allocated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::pool")]
    pub pool: Vec<String>,
    /// Selects the nodes that are attached to this network; all nodes if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_selector: Option<Selector>,
    /// Selects the namespaces whose Services may have VIPs of this network; all namespaces if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_selector: Option<Selector>,
    /// Overrides `interface` for individual nodes: up to 1024 entries, one per node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 1024),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["nodeName"])
    )]
    pub node_interfaces: Vec<NodeInterface>,
    /// An alternative name by which Services can request the pool. Several VipNetworks can share the name, for
    /// example one per address family.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::name")]
    pub pool_name: Option<String>,
    /// If false, a Service gets an address of `pool` only if it requests that address or this pool. True if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_assign: Option<bool>,
    /// Rarely needed. If unset, Services can request only addresses from `pool`, but keep those that they have. If
    /// false, they can request any address of the network. If true, they also lose their addresses outside the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool_only: Option<bool>,
    /// Whether Services of different namespaces may share an address of this network.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub share_across_namespaces: bool,
    /// Advertises each VIP to the BgpPeers as a host route, instead of announcing it by ARP or neighbour advertisement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bgp: Option<BgpAdvertisement>,
    /// How long an unreachable node keeps its VIPs before they fail over: 1 to 30 seconds, or 0.55 seconds if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::failover_timeout")]
    pub failover_timeout_seconds: Option<u32>,
}

impl VipNetwork {
    /// What the nodes have found, as the controller last recorded it.
    pub fn detected(&self) -> Option<&DetectedLink> {
        self.status.as_ref()?.detected.as_ref()
    }

    /// The specification with the detected values in place of those that it leaves out.
    pub fn completed(&self) -> VipNetworkSpec {
        self.spec.completed(self.detected())
    }
}

impl VipNetworkSpec {
    /// The interface by which a node is connected to the network; empty if the specification names none.
    pub fn interface_on(&self, node: &str) -> &str {
        let own = self.node_interfaces.iter().find(|own| own.node_name == node);
        own.map_or(&self.interface, |own| &own.interface)
    }

    /// The silence that costs a node none of its VIPs in this network; zero if only the usual timeouts apply.
    pub fn failover_timeout(&self) -> Duration {
        Duration::from_secs(self.failover_timeout_seconds.unwrap_or(0).into())
    }

    /// The router to which a node sends the replies of its VIPs.
    pub fn gateway_on(&self, node: &str) -> &str {
        let own = self.bgp.iter().flat_map(|bgp| &bgp.node_gateways).find(|own| own.node_name == node);
        own.map_or(&self.gateway_ip, |own| &own.gateway_ip)
    }
}

/// The interface of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeInterface {
    /// The name of the Node.
    #[schemars(schema_with = "schema::name")]
    pub node_name: String,
    /// The interface on that node: 1 to 15 characters.
    #[schemars(schema_with = "schema::interface")]
    pub interface: String,
}

/// The observed state of a VipNetwork.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VipNetworkStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Accepted` (the specification can be used), `Ready` (VIPs are placed on it) and `Degraded` (some selected nodes
    /// cannot serve it).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
    /// The number of VipAddresses in this network.
    #[serde(default)]
    pub used_addresses: i64,
    /// The number of unallocated addresses in `pool`. Unset without a pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_addresses: Option<i64>,
    /// One message for each entry of `sourceCIDRs` that was ignored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// What the nodes have found, if the specification leaves out `interface`, `networkCIDR` or `gatewayIP`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detected: Option<DetectedLink>,
    /// Addresses of the pool that are being checked before Services get them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<PoolProbe>,
    /// Which Service has or last had each address: first those in use, then the freed ones, the most recent first. Unset
    /// without a pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocations: Option<Vec<Allocation>>,
}

/// An address that a Service has, or gets back when it is created again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Allocation {
    /// The address.
    pub address: String,
    /// The Service, as `NAMESPACE/NAME`.
    pub service: String,
    /// When the Service was deleted or gave the address up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub freed_at: Option<Time>,
}

/// A request to one node to check whether other devices use some addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolProbe {
    /// The Node that sends the probes.
    #[schemars(schema_with = "schema::name")]
    pub node_name: String,
    /// The addresses, up to 256.
    #[schemars(length(max = 256), inner(length(max = 45)))]
    pub addresses: Vec<String>,
}

impl PoolProbe {
    /// How many addresses one request can list.
    pub const MAX_ADDRESSES: usize = 256;
}
