//! A VipNetwork with the parts of its status that agents act on.
//!
//! [`VipNetwork`] keeps the status that it was released with, and is a view of the same objects without those parts.

use std::borrow::Cow;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::core::{ClusterResourceScope, ObjectMeta};
use kube::{CustomResourceExt, Resource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::detection::DetectedLink;
use crate::extended::{VipNetwork, VipNetworkSpec};
use crate::schema;
use crate::vip_network::VipNetworkStatus;

/// An object of the kind VipNetwork with all of its fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "Object", into = "Object")]
pub struct ObservedNetwork {
    /// The VipNetwork as its owner wrote it, with the rest of its status.
    pub network: VipNetwork,
    /// `status.detected`, `status.probe` and `status.allocations`.
    pub link: LinkStatus,
}

/// What the controller has learned about a VipNetwork's link, and what it wants to know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LinkStatus {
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

impl ObservedNetwork {
    /// The specification with the detected values in place of those that it leaves out.
    pub fn completed(&self) -> VipNetworkSpec {
        self.network.spec.completed(self.link.detected.as_ref())
    }

    /// The definition of the kind: that of [`VipNetwork`], with the schema of the whole status.
    pub(crate) fn crd() -> CustomResourceDefinition {
        schema::with_status_of(VipNetwork::crd(), StatusSchema::crd())
    }
}

impl From<VipNetwork> for ObservedNetwork {
    fn from(network: VipNetwork) -> Self {
        Self { network, link: LinkStatus::default() }
    }
}

/// Lets kube derive the structural schema of [`Status`]. No such kind is served.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, kube::CustomResource)]
#[kube(group = "netwrangler.dev", version = "v1", kind = "StatusSchema", status = "Status")]
struct StatusSchemaSpec {}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
struct Status {
    #[serde(flatten)]
    network: VipNetworkStatus,
    #[serde(flatten)]
    link: LinkStatus,
}

/// The serialized form of an [`ObservedNetwork`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Object {
    #[serde(skip_deserializing)]
    api_version: Cow<'static, str>,
    #[serde(skip_deserializing)]
    kind: Cow<'static, str>,
    metadata: ObjectMeta,
    spec: VipNetworkSpec,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Status>,
}

impl From<Object> for ObservedNetwork {
    fn from(Object { metadata, spec, status, .. }: Object) -> Self {
        let (status, link) = status.map(|status| (status.network, status.link)).unzip();
        Self { network: VipNetwork { metadata, spec, status }, link: link.unwrap_or_default() }
    }
}

impl From<ObservedNetwork> for Object {
    fn from(
        ObservedNetwork { network: VipNetwork { metadata, spec, status }, link }: ObservedNetwork,
    ) -> Self {
        let has_status = status.is_some() || link != LinkStatus::default();
        let status = has_status.then(|| Status { network: status.unwrap_or_default(), link });
        Self {
            api_version: VipNetwork::api_version(&()),
            kind: VipNetwork::kind(&()),
            metadata,
            spec,
            status,
        }
    }
}

impl Resource for ObservedNetwork {
    type DynamicType = ();
    type Scope = ClusterResourceScope;

    fn kind(dynamic: &()) -> Cow<'_, str> {
        VipNetwork::kind(dynamic)
    }

    fn group(dynamic: &()) -> Cow<'_, str> {
        VipNetwork::group(dynamic)
    }

    fn version(dynamic: &()) -> Cow<'_, str> {
        VipNetwork::version(dynamic)
    }

    fn plural(dynamic: &()) -> Cow<'_, str> {
        VipNetwork::plural(dynamic)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.network.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.network.metadata
    }
}
