//! A VipNetwork's `spec.bgp`: which nodes advertise its VIPs, to which routers, and with which attributes.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::schema;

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
