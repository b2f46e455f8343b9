//! MeshPeer: a WireGuard device that is no node, such as a laptop or a phone. It never holds a private key.

use std::net::IpAddr;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::schema;

/// A device that reaches pods and Services through a relay of the mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(
    group = "litek8s.dev",
    version = "v1",
    kind = "MeshPeer",
    plural = "meshpeers",
    status = "MeshPeerStatus",
    derive = "PartialEq",
    doc = "A laptop or phone that reaches pods and Services through a relay of the mesh.",
    validation = Rule::new("self.metadata.name.size() <= 63").message("the name must have at most 63 characters"),
    printcolumn(name = "Address", type_ = "string", json_path = ".status.addresses[0]"),
    printcolumn(name = "Relay", type_ = "string", json_path = ".status.relay"),
    printcolumn(name = "Ready", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].status"#),
    printcolumn(name = "Reason", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].reason"#),
    printcolumn(
        name = "Connected",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Connected")].status"#
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct MeshPeerSpec {
    /// The device's WireGuard public key, as `wg pubkey` prints it.
    #[schemars(schema_with = "public_key")]
    pub public_key: String,
    /// The Node that the device connects to. By default a relay is chosen once, preferably one with a public address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::name")]
    pub relay: Option<String>,
    /// The device's address. It must be inside the cluster's pod network, but outside every Node's pod CIDR. By
    /// default, a free address is chosen. In a dual-stack cluster, an address of the other family is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::ip")]
    pub address: Option<String>,
    /// The cluster's pod networks, one per address family. Used only if another program allocates the Nodes' pod
    /// CIDRs.
    #[serde(default, rename = "clusterCIDRs", skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::cidrs")]
    pub cluster_cidrs: Vec<String>,
}

/// The values for the device's WireGuard configuration, and the state of its connection.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MeshPeerStatus {
    /// The device's addresses, one of each family. Pods and network policies see them as the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The Node that the device connects to.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub relay: String,
    /// The public key that the relay had when it was chosen.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub relay_public_key: String,
    /// The relay's endpoint, as host:port.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub endpoint: String,
    /// The cluster's pod networks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pod_networks: Vec<String>,
    /// Ready: the relay accepts the device. Connected: the relay and the device have had a handshake in the last
    /// three minutes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl MeshPeer {
    /// Condition of a MeshPeer: the relay accepts the device.
    pub const READY: &str = "Ready";
    /// Condition of a MeshPeer: the device has a session.
    pub const CONNECTED: &str = "Connected";
    /// The reason of [`Self::READY`] while the relay has not confirmed the device.
    pub const PENDING: &str = "Pending";

    /// The addresses in the status.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.status.iter().flat_map(|status| &status.addresses).filter_map(|address| address.parse().ok())
    }

    /// The condition of a type.
    pub fn condition(&self, type_: &str) -> Option<&Condition> {
        self.status.as_ref()?.conditions.iter().find(|condition| condition.type_ == type_)
    }
}

/// The last digit has two unused bits, which must be zero: equal keys then have equal texts.
fn public_key(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "maxLength": 64,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$') && !self.matches('^A+=$')",
            "message": "must be a WireGuard public key: 32 bytes in base64, as wg pubkey prints it",
        }],
    })
}
