//! VipNetwork with `spec.bgp`.
//!
//! The gateway of a network that is advertised by BGP lies outside it. Controllers and agents that do not know the field
//! refuse such a network and its VIPs, so they never announce one by ARP.

use std::time::Duration;

use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::schema;
use crate::vip_network::{self, VipNetworkStatus};

/// A network that VIPs belong to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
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
#[schemars(transform = gateway_rules)]
pub struct VipNetworkSpec {
    /// The fields of every network.
    #[serde(flatten)]
    pub base: vip_network::VipNetworkSpec,
    /// An alternative name by which Services can request the pool. Several VipNetworks can share the name, for
    /// example one per address family.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::name")]
    pub pool_name: Option<String>,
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

impl VipNetworkSpec {
    /// The silence that costs a node none of its VIPs in this network; zero if only the usual timeouts apply.
    pub fn failover_timeout(&self) -> Duration {
        Duration::from_secs(self.failover_timeout_seconds.unwrap_or(0).into())
    }

    /// The router to which a node sends the replies of its VIPs.
    pub fn gateway_on(&self, node: &str) -> &str {
        let own = self.bgp.iter().flat_map(|bgp| &bgp.node_gateways).find(|own| own.node_name == node);
        own.map_or(&self.base.gateway_ip, |own| &own.gateway_ip)
    }
}

impl From<vip_network::VipNetworkSpec> for VipNetworkSpec {
    fn from(base: vip_network::VipNetworkSpec) -> Self {
        Self {
            base,
            pool_name: None,
            pool_only: None,
            share_across_namespaces: false,
            bgp: None,
            failover_timeout_seconds: None,
        }
    }
}

impl std::ops::Deref for VipNetworkSpec {
    type Target = vip_network::VipNetworkSpec;

    fn deref(&self) -> &Self::Target {
        &self.base
    }
}

/// How the VIPs of a network are advertised.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BgpAdvertisement {
    /// `Holder`: only the VIP's node advertises it. `ReadyNodes`: so does every node with a ready endpoint, up to 64 in
    /// all, unless the Service uses the VIP for egress.
    #[serde(default)]
    pub advertise_from: AdvertiseFrom,
    /// The names of the BgpPeers that get the routes; all of the network's address family if unset.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub peers: Vec<String>,
    /// The communities of the routes: `64512:100`, large ones such as `4200000000:1:2`, `no-export` and `no-advertise`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "communities")]
    pub communities: Vec<String>,
    /// The LOCAL_PREF of the routes to peers in the nodes' own AS; 100 if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::count")]
    pub local_preference: Option<u32>,
    /// Overrides `gatewayIP` for nodes on other links, such as those of another rack.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 1024),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["nodeName"])
    )]
    pub node_gateways: Vec<NodeGateway>,
}

impl BgpAdvertisement {
    /// Whether several nodes advertise a VIP. One that `has_egress` stays on one node, where the replies must arrive.
    pub fn is_anycast(&self, has_egress: bool) -> bool {
        self.advertise_from == AdvertiseFrom::ReadyNodes && !has_egress
    }

    /// Whether the BgpPeer of this name gets the routes of its address family.
    pub fn selects(&self, peer: &str) -> bool {
        self.peers.is_empty() || self.peers.iter().any(|name| name == peer)
    }
}

/// The nodes that advertise a VIP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AdvertiseFrom {
    /// The node of the VipAddress.
    #[default]
    Holder,
    /// That node, and the others that have a ready endpoint.
    ReadyNodes,
}

/// The router of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeGateway {
    /// The name of the Node.
    #[schemars(schema_with = "schema::name")]
    pub node_name: String,
    /// The router on that node's interface.
    #[serde(rename = "gatewayIP")]
    #[schemars(schema_with = "schema::ip")]
    pub gateway_ip: String,
}

fn communities(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": 32,
        "items": {
            "type": "string",
            "maxLength": 32,
            "x-kubernetes-validations": [{
                "rule": "self in ['no-export', 'no-advertise'] || \
                         (self.matches('^[0-9]{1,5}:[0-9]{1,5}$') && self.split(':').all(n, int(n) <= 65535)) || \
                         (self.matches('^[0-9]{1,10}(:[0-9]{1,10}){2}$') && self.split(':').all(n, int(n) <= 4294967295))",
                "message": "must be two numbers up to 65535 (64512:100), three numbers up to 4294967295 \
                     (4200000000:1:2), no-export or no-advertise",
            }],
        },
    })
}

/// Makes the base's rule about `gatewayIP` depend on `bgp`.
fn gateway_rules(schema: &mut Schema) {
    let Some(Value::Array(rules)) = schema.get_mut("x-kubernetes-validations") else { return };
    for rule in rules.iter_mut().filter(|rule| rule["fieldPath"] == ".gatewayIP") {
        rule["rule"] = format!("has(self.bgp) || {}", rule["rule"].as_str().unwrap_or_default()).into();
    }
    rules.push(json!({
        "rule": "!has(self.bgp) || (has(self.interface) && has(self.networkCIDR) && has(self.gatewayIP))",
        "message": "with bgp, set interface, networkCIDR and gatewayIP: the nodes have no address in the network, so \
             they cannot detect it",
    }));
    rules.push(json!({
        "rule": "!has(self.bgp) || !has(self.networkCIDR) || !has(self.gatewayIP) || \
                 !isCIDR(self.networkCIDR) || !isIP(self.gatewayIP) || \
                 (ip(self.gatewayIP).family() == cidr(self.networkCIDR).ip().family() && \
                 !cidr(self.networkCIDR).containsIP(self.gatewayIP))",
        "message": "with bgp, gatewayIP must be the router on the nodes' interface: in the same address family as \
             networkCIDR, but outside that network",
        "fieldPath": ".gatewayIP",
    }));
}
