//! VipGateway with the selection of its clients, and what a node reports about those.

use std::collections::BTreeMap;
use std::ops::Deref;

use ipnet::IpNet;
use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::selector::Selector;
use crate::vip_gateway::{self, VipGatewayStatus};
use crate::{gateway_on_node, names, schema};

/// Routes traffic for a destination network through the selected gateway pods only, from every node or from chosen
/// client pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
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
#[schemars(transform = client_rules)]
pub struct VipGatewaySpec {
    /// The fields of every gateway.
    #[serde(flatten)]
    pub route: vip_gateway::VipGatewaySpec,
    /// The namespace of the pods that `podSelector` selects. If unset, a pod in any namespace can match the selector.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub pod_namespace: Option<String>,
    /// Restricts the gateway to these client pods. With clients, `destinationCIDR` can be `0.0.0.0/0` or `::/0`. The
    /// clients then have no other route out of the cluster, over IPv4 or IPv6 (a VPN kill switch).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<GatewayClients>,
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

impl From<vip_gateway::VipGatewaySpec> for VipGatewaySpec {
    fn from(route: vip_gateway::VipGatewaySpec) -> Self {
        Self { route, pod_namespace: None, clients: None }
    }
}

impl Deref for VipGatewaySpec {
    type Target = vip_gateway::VipGatewaySpec;

    fn deref(&self) -> &Self::Target {
        &self.route
    }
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

impl GatewayClients {
    /// Whether the namespaces and the selector match such a pod.
    pub fn selects(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        self.namespaces.iter().any(|one| one == namespace) && self.pod_selector.matches(labels)
    }
}

/// An entry of an agent's annotation [`ANNOTATION_GATEWAYS`](names::ANNOTATION_GATEWAYS).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayOnNode {
    /// What is reported of every gateway.
    #[serde(flatten)]
    pub route: gateway_on_node::GatewayOnNode,
    /// Absent if the gateway selects no clients, or the agent does not know that field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<ClientsOnNode>,
    /// The destination, if it is part of the node's own LAN. The node then refuses the gateway for its own traffic, but
    /// leads that of other nodes to its gateway pods.
    #[serde(default, rename = "onLAN", skip_serializing_if = "Option::is_none")]
    pub on_lan: Option<String>,
}

impl From<gateway_on_node::GatewayOnNode> for GatewayOnNode {
    fn from(route: gateway_on_node::GatewayOnNode) -> Self {
        Self { route, clients: None, on_lan: None }
    }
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

fn name_servers(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "array", "maxItems": 3, "items": schema::ip(generator) })
}

/// Moves the refusal of a default route from the field to the specification, where it can see `clients`.
fn client_rules(schema: &mut Schema) {
    let of_field = schema
        .get_mut("properties")
        .and_then(|all| all.pointer_mut("/destinationCIDR/x-kubernetes-validations"));
    if let Some(rules) = of_field.and_then(Value::as_array_mut) {
        rules.pop();
    }
    let rules = json!([
        {
            "rule": "has(self.clients) || !self.destinationCIDR.endsWith('/0')",
            "fieldPath": ".destinationCIDR",
            "message": "a gateway cannot be a default route: the prefix length must be greater than 0, unless \
                        spec.clients selects the pods that use it",
        },
        {
            "rule": "!has(self.clients) || has(self.podNamespace)",
            "message": "clients need podNamespace, or a pod of any namespace could receive their traffic",
        },
        {
            "rule": "!has(self.clients) || self.routeTable < 16777216",
            "message": "with clients, routeTable is also a VXLAN network identifier and must be below 16777216",
        },
        {
            "rule": "!has(self.clients) || !has(self.clients.nameServers) || self.clients.nameServers.all(s, \
                     self.destinationCIDR == (s.contains(':') ? '::/0' : '0.0.0.0/0'))",
            "message": "clients.nameServers need the destinationCIDR 0.0.0.0/0 for IPv4 servers, or ::/0 for IPv6 servers",
        },
        {
            "rule": "!has(self.clients) || !has(self.clients.except) || self.clients.except.all(s, \
                     !s.endsWith('/0') && self.destinationCIDR == (s.contains(':') ? '::/0' : '0.0.0.0/0'))",
            "message": "clients.except needs the destinationCIDR 0.0.0.0/0 for IPv4 networks, or ::/0 for IPv6 networks, \
                        and cannot be all of it",
        },
    ]);
    schema.insert("x-kubernetes-validations".to_owned(), rules);
}
