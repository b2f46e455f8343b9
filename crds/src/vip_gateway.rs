//! VipGateway: routes traffic to a destination through selected pods. Without such a pod, the traffic is refused.

use std::collections::BTreeMap;

use ipnet::IpNet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::selector::Selector;
use crate::{names, schema};

/// Routes traffic for a destination network through the selected gateway pods only, from every node or from chosen
/// client pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(
    group = "netwrangler.dev",
    version = "v1",
    kind = "VipGateway",
    plural = "vipgateways",
    shortname = "vipgw",
    category = "netwrangler",
    status = "VipGatewayStatus",
    derive = "PartialEq",
    doc = "Routes traffic for a destination network through the selected gateway pods only, from every node or \
         from chosen client pods.",
    printcolumn(name = "Destination", type_ = "string", json_path = ".spec.destinationCIDR"),
    printcolumn(name = "Table", type_ = "integer", json_path = ".spec.routeTable"),
    printcolumn(name = "Priority", type_ = "integer", json_path = ".spec.routingPriority"),
    printcolumn(name = "Pods", type_ = "integer", json_path = ".status.pods"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Nodes",
        type_ = "string",
        json_path = ".status.nodes",
        description = "nodes that apply it, of all"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(
        name = "Degraded",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Degraded\")].reason"
    ),
    printcolumn(
        name = "Enforced",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Enforced\")].reason"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.clients) || !self.destinationCIDR.endsWith('/0')")
        .message("a gateway cannot be a default route: the prefix length must be greater than 0, unless \
                  spec.clients selects the pods that use it").field_path(".destinationCIDR"),
    validation = Rule::new("!has(self.clients) || has(self.podNamespace)")
        .message("clients need podNamespace, or a pod of any namespace could receive their traffic"),
    validation = Rule::new("!has(self.clients) || self.routeTable < 16777216")
        .message("with clients, routeTable is also a VXLAN network identifier and must be below 16777216"),
    validation = Rule::new(
        "!has(self.clients) || !has(self.clients.nameServers) || self.clients.nameServers.all(s, \
         self.destinationCIDR == (s.contains(':') ? '::/0' : '0.0.0.0/0'))"
    ).message("clients.nameServers need the destinationCIDR 0.0.0.0/0 for IPv4 servers, or ::/0 for IPv6 servers"),
    validation = Rule::new(
        "!has(self.clients) || !has(self.clients.except) || self.clients.except.all(s, \
         !s.endsWith('/0') && self.destinationCIDR == (s.contains(':') ? '::/0' : '0.0.0.0/0'))"
    ).message("clients.except needs the destinationCIDR 0.0.0.0/0 for IPv4 networks, or ::/0 for IPv6 networks, \
               and cannot be all of it")
)]
pub struct VipGatewaySpec {
    /// The destination network, IPv4 or IPv6, no host bits.
    #[serde(rename = "destinationCIDR")]
    #[schemars(schema_with = "schema::cidr")]
    pub destination_cidr: String,
    /// The route table of the gateway on every node: 1 to 4294967295, not 253 to 255.
    #[schemars(schema_with = "schema::gateway_table")]
    pub route_table: i64,
    /// The priority of the gateway's policy rule: 1 to 32765.
    #[schemars(schema_with = "schema::priority")]
    pub routing_priority: i64,
    /// Selects the pods that forward traffic to the destination. They also need the label `netwrangler.dev/gateway:
    /// enabled`.
    pub pod_selector: PodSelector,
    /// The namespace of the pods that `podSelector` selects. If unset, a pod in any namespace can match the selector.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub pod_namespace: Option<String>,
    /// Restricts the gateway to these client pods. With clients, `destinationCIDR` can be `0.0.0.0/0` or `::/0`. The
    /// clients then have no other route out of the cluster, over IPv4 or IPv6 (a VPN kill switch).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<GatewayClients>,
}

impl VipGatewaySpec {
    /// Whether the destination is all addresses of a family.
    pub fn is_default_route(&self) -> bool {
        self.destination_cidr.ends_with("/0")
    }

    /// The networks in `clients.except`.
    pub fn exceptions(&self) -> impl Iterator<Item = IpNet> {
        self.clients.iter().flat_map(|clients| &clients.except).filter_map(|text| text.parse().ok())
    }

    /// Whether pods of this namespace may forward for the gateway.
    pub fn admits_namespace(&self, namespace: &str) -> bool {
        self.pod_namespace.as_deref().is_none_or(|only| only == namespace)
    }

    /// Whether such a pod is selected to forward for the gateway.
    pub fn is_gateway_pod(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        self.admits_namespace(namespace)
            && labels.get(names::LABEL_GATEWAY).is_some_and(|value| value == names::ENABLED)
            && self.pod_selector.match_labels.iter().all(|(key, value)| labels.get(key) == Some(value))
    }

    /// Whether such a pod is one of the selected clients. The gateway's own pods never are: their tunnel would lead
    /// into itself.
    pub fn is_client(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        self.clients.as_ref().is_some_and(|clients| clients.selects(namespace, labels))
            && !self.is_gateway_pod(namespace, labels)
    }
}

/// Selects pods by their labels.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodSelector {
    /// Labels a pod must carry, at least one.
    #[schemars(extend("minProperties" = 1))]
    pub match_labels: BTreeMap<String, String>,
}

/// The pods that use a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GatewayClients {
    /// The namespaces of the client pods.
    #[schemars(length(min = 1, max = 256), inner(length(min = 1, max = 63)))]
    pub namespaces: Vec<String>,
    /// Selects the client pods in these namespaces. An empty selector selects all of their pods.
    #[serde(default)]
    pub pod_selector: Selector,
    /// For a default route: the DNS servers that resolve names outside the cluster. They are queried through the
    /// gateway. If none is set, such names do not resolve.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "name_servers")]
    pub name_servers: Vec<String>,
    /// For a default route: networks of the same address family that the clients reach directly, without the gateway,
    /// such as `192.168.1.20/32` for a NAS. DNS queries to them still use the gateway.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::cidrs")]
    pub except: Vec<String>,
}

impl GatewayClients {
    /// Whether the namespaces and the selector match such a pod.
    pub fn selects(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        self.namespaces.iter().any(|one| one == namespace) && self.pod_selector.matches(labels)
    }
}

/// The observed state of a VipGateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VipGatewayStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Accepted` and `Ready` (at least one gateway pod is available).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
    /// The number of available gateway pods.
    #[serde(default)]
    pub pods: i64,
    /// The nodes that have applied the gateway, out of all nodes, as in `2/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<String>,
}

fn name_servers(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "array", "maxItems": 3, "items": schema::ip(generator) })
}
