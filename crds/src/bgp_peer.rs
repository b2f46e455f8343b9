//! BgpPeer: a router to which nodes advertise VIPs.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::finding::Finding;
use crate::schema;
use crate::selector::Selector;

/// A BGP router, and the settings for the nodes' sessions with that router.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(
    group = "netwrangler.dev",
    version = "v1",
    kind = "BgpPeer",
    plural = "bgppeers",
    shortname = "vipbgp",
    category = "netwrangler",
    status = "BgpPeerStatus",
    derive = "PartialEq",
    doc = "A router to which nodes advertise the VIPs of VipNetworks that have `bgp`.",
    printcolumn(name = "Address", type_ = "string", json_path = ".spec.address"),
    printcolumn(name = "Peer AS", type_ = "integer", json_path = ".spec.peerASN"),
    printcolumn(name = "Sessions", type_ = "string", json_path = ".status.sessions"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct BgpPeerSpec {
    /// The router's address, which must not be link-local. The session carries the routes of its address family.
    #[schemars(schema_with = "schema::ip")]
    pub address: String,
    /// The router's TCP port.
    #[serde(default = "default_port")]
    #[schemars(with = "i32", range(min = 1, max = 65_535))]
    pub port: u16,
    /// The router's AS number: 1 to 4294967294.
    #[serde(rename = "peerASN")]
    #[schemars(schema_with = "as_number")]
    pub peer_asn: u32,
    /// The nodes' AS number. If the router has the same AS number, the session is internal (iBGP).
    #[serde(rename = "localASN")]
    #[schemars(schema_with = "as_number")]
    pub local_asn: u32,
    /// Selects the nodes that connect to the router; all nodes of the advertised VipNetworks if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_selector: Option<Selector>,
    /// The node addresses that are configured as neighbours on the router. Each node connects from the first of these
    /// addresses that it has, which is also the next hop of its routes. If unset, the kernel chooses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "source_addresses")]
    pub source_addresses: Vec<String>,
    /// The key of the TCP MD5 password in the Secret `netwrangler-bgp`, in the namespace of the agents' Leases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub password_key: Option<String>,
    /// The BGP hold time, 3 to 65535 seconds: the session ends if nothing is received for this long. The router may
    /// negotiate a shorter time.
    #[serde(default = "default_hold_time")]
    #[schemars(with = "i32", range(min = 3, max = 65_535))]
    pub hold_time_seconds: u16,
    /// How long the router keeps a node's routes while its agent restarts: up to 4095. 0 turns graceful restart off.
    #[serde(default = "default_restart_time")]
    #[schemars(with = "i32", range(min = 0, max = 4095))]
    pub restart_time_seconds: u16,
}

/// The observed state of a BgpPeer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BgpPeerStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Ready` (at least one node has a session) and `Degraded` (a node has no session, or the router's settings do
    /// not match).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
    /// The number of nodes that have a session, out of the nodes that should have one, as in `2/3`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sessions: String,
}

/// The state of one node's session with a BgpPeer, as its agent reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BgpSession {
    /// Whether the session is established.
    pub established: bool,
    /// How long the router keeps the node's routes without its agent; 0 without graceful restart.
    pub restart_time_seconds: u16,
    /// Why it is not, or what is wrong although it is. `None` during the first attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Finding>,
}

impl BgpSession {
    /// A report.
    pub fn new(established: bool, restart_time_seconds: u16, problem: Option<Finding>) -> Self {
        Self { established, restart_time_seconds, problem }
    }
}

fn default_port() -> u16 {
    179
}

fn default_hold_time() -> u16 {
    9
}

fn default_restart_time() -> u16 {
    120
}

fn source_addresses(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "array", "maxItems": 256, "items": schema::ip(generator) })
}

/// Neither 0 (RFC 7607), nor the last (RFC 7300), nor AS_TRANS (RFC 6793).
fn as_number(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "integer",
        "format": "int64",
        "minimum": 1,
        "maximum": 4_294_967_294_u32,
        "x-kubernetes-validations": [{
            "rule": "self != 23456",
            "message": "23456 is a placeholder for four-byte AS numbers: use the real AS number",
        }],
    })
}
