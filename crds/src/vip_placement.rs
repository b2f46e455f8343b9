//! A VipAddress with its successors, and a successor's report that it has taken the VIP.
//!
//! [`VipAddress`] keeps the shape that it was released with, and is a view of the same objects without
//! `status.successors`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::core::{NamespaceResourceScope, ObjectMeta};
use kube::{CustomResourceExt, Resource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;
use crate::vip_address::{VipAddress, VipAddressSpec, VipAddressStatus, VipEndpoint};

/// An object of the kind VipAddress with all of its fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "Object", into = "Object")]
pub struct VipPlacement {
    /// The VIP on the node that holds it.
    pub address: VipAddress,
    /// `status.successors`.
    pub successors: Vec<VipSuccessor>,
    /// `status.lostAdvertisers`.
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

impl VipPlacement {
    /// A VipAddress with these successors.
    pub fn new(address: VipAddress, successors: Vec<VipSuccessor>) -> Self {
        Self { address, successors, lost_advertisers: None }
    }

    /// A number that rises whenever the VIP's BGP routes have to win over earlier ones: the time of its placement in Unix
    /// seconds, plus the advertisers lost since.
    pub fn route_epoch(&self) -> u32 {
        let metadata = &self.address.metadata;
        let inherited =
            metadata.annotations.as_ref().and_then(|all| all.get(crate::names::ANNOTATION_ROUTE_EPOCH));
        let created = || u32::try_from(metadata.creation_timestamp.as_ref()?.0.as_second()).ok();
        let placed = inherited.and_then(|text| text.parse::<u32>().ok()).or_else(created).unwrap_or(0);
        placed.saturating_add(self.lost_advertisers.unwrap_or(0))
    }

    /// The VipAddress as `node` configures it after a takeover; `None` unless that node is a successor.
    pub fn on_successor(&self, node: &str) -> Option<VipAddress> {
        let successor = self.successors.iter().find(|successor| successor.node == node)?.clone();
        let spec = VipAddressSpec {
            node: successor.node,
            interface: successor.interface,
            firewall_mark: successor.firewall_mark,
            route_table: successor.route_table,
            routing_priority: successor.routing_priority,
            ..self.address.spec.clone()
        };
        let endpoints =
            successor.endpoints.into_iter().map(|address| VipEndpoint { address, uid: None, name: None });
        let status = VipAddressStatus { endpoints: endpoints.collect(), ..VipAddressStatus::default() };
        Some(VipAddress { metadata: self.address.metadata.clone(), spec, status: Some(status) })
    }

    /// The definition of the kind: that of [`VipAddress`], with the schema of the whole status.
    pub(crate) fn crd() -> CustomResourceDefinition {
        schema::with_status_of(VipAddress::crd(), StatusSchema::crd())
    }
}

/// Lets kube derive the structural schema of [`Status`]. No such kind is served.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, kube::CustomResource)]
#[kube(group = "netwrangler.dev", version = "v1", kind = "StatusSchema", status = "Status")]
struct StatusSchemaSpec {}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
struct Status {
    #[serde(flatten)]
    address: VipAddressStatus,
    /// The standby nodes. They take over the VIP, in this order, if its node fails while no API server is reachable.
    /// With `bgp.advertiseFrom: ReadyNodes` they advertise it all the time. Written by the controller.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 63))]
    successors: Vec<VipSuccessor>,
    /// How many times a standby node was removed without being able to withdraw its BGP route. Each time, the other
    /// nodes lower their MULTI_EXIT_DISC, so that routers stop using that route. Written by the controller.
    #[serde(rename = "lostAdvertisers", default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::count")]
    lost_advertisers: Option<u32>,
}

/// The serialized form of a [`VipPlacement`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Object {
    #[serde(skip_deserializing)]
    api_version: Cow<'static, str>,
    #[serde(skip_deserializing)]
    kind: Cow<'static, str>,
    metadata: ObjectMeta,
    spec: VipAddressSpec,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Status>,
}

impl From<Object> for VipPlacement {
    fn from(Object { metadata, spec, status, .. }: Object) -> Self {
        let lost_advertisers = status.as_ref().and_then(|status| status.lost_advertisers);
        let (status, successors) = status.map(|status| (status.address, status.successors)).unzip();
        Self {
            lost_advertisers,
            ..Self::new(VipAddress { metadata, spec, status }, successors.unwrap_or_default())
        }
    }
}

impl From<VipPlacement> for Object {
    fn from(VipPlacement { address, successors, lost_advertisers }: VipPlacement) -> Self {
        let VipAddress { metadata, spec, status } = address;
        let status = (status.is_some() || !successors.is_empty()).then(|| Status {
            address: status.unwrap_or_default(),
            successors,
            lost_advertisers,
        });
        Self {
            api_version: VipAddress::api_version(&()),
            kind: VipAddress::kind(&()),
            metadata,
            spec,
            status,
        }
    }
}

impl std::ops::Deref for VipPlacement {
    type Target = VipAddress;

    fn deref(&self) -> &VipAddress {
        &self.address
    }
}

impl Resource for VipPlacement {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(dynamic: &()) -> Cow<'_, str> {
        VipAddress::kind(dynamic)
    }

    fn group(dynamic: &()) -> Cow<'_, str> {
        VipAddress::group(dynamic)
    }

    fn version(dynamic: &()) -> Cow<'_, str> {
        VipAddress::version(dynamic)
    }

    fn plural(dynamic: &()) -> Cow<'_, str> {
        VipAddress::plural(dynamic)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.address.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.address.metadata
    }
}

/// The VIPs that a node holds as a successor, each with the UID of the VipAddress that named it. As text, `IP=UID`
/// separated by commas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Takeovers(BTreeMap<IpAddr, String>);

impl Takeovers {
    /// Reads the text, and skips entries that are malformed.
    pub fn parse(text: &str) -> Self {
        let entries = text.split(',').filter_map(|entry| entry.split_once('='));
        entries.filter_map(|(ip, uid)| Some((ip.parse().ok()?, uid.to_owned()))).collect()
    }

    /// Each VIP and its UID.
    pub fn iter(&self) -> impl Iterator<Item = (IpAddr, &str)> {
        self.0.iter().map(|(ip, uid)| (*ip, uid.as_str()))
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(IpAddr, String)> for Takeovers {
    fn from_iter<I: IntoIterator<Item = (IpAddr, String)>>(entries: I) -> Self {
        Self(entries.into_iter().collect())
    }
}

impl fmt::Display for Takeovers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<String> = self.iter().map(|(ip, uid)| format!("{ip}={uid}")).collect();
        formatter.write_str(&entries.join(","))
    }
}
