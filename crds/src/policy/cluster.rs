//! ClusterNetworkPolicy of `policy.networking.k8s.io/v1alpha2`.
//!
//! The definition in a cluster may be upstream's, of another channel or a later release. So these types read every
//! value, and the compiler decides what it understands.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector};
use kube::CustomResource;
use serde::{Deserialize, Serialize};

/// Rules of the cluster's administrator, evaluated before or after the NetworkPolicies of a namespace.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, CustomResource)]
#[kube(
    group = "policy.networking.k8s.io",
    version = "v1alpha2",
    kind = "ClusterNetworkPolicy",
    plural = "clusternetworkpolicies",
    status = "ClusterNetworkPolicyStatus",
    schema = "disabled",
    derive = "PartialEq",
    doc = "Rules of the cluster's administrator, evaluated before or after the NetworkPolicies of a namespace."
)]
#[serde(default)]
pub struct ClusterNetworkPolicySpec {
    /// `Admin` or `Baseline`.
    pub tier: String,
    /// The rank in the tier: 0 (first) to 1000.
    pub priority: i64,
    /// The pods it applies to, by `namespaces` or `pods`.
    pub subject: ClusterPeer,
    /// Rules for connections to them, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ingress: Vec<ClusterRule>,
    /// Rules for connections from them, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub egress: Vec<ClusterRule>,
}

/// What the implementations report.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterNetworkPolicyStatus {
    /// One condition for each type.
    pub conditions: Vec<Condition>,
}

/// An ingress or egress rule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterRule {
    /// A name for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `Accept`, `Deny` or `Pass`.
    pub action: String,
    /// The sources of an ingress rule.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<ClusterPeer>,
    /// The destinations of an egress rule.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<ClusterPeer>,
    /// The destination ports; without any, all traffic.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub protocols: Vec<ClusterProtocol>,
}

/// A subject or a peer. Exactly one field is set; a peer with none is of a kind that we do not know.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterPeer {
    /// All pods of these namespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<LabelSelector>,
    /// Some pods of some namespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<NamespacedPods>,
    /// The addresses of these nodes; only as a destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<LabelSelector>,
    /// Networks in CIDR notation; only as a destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networks: Option<Vec<String>>,
}

/// The pods that both selectors take.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NamespacedPods {
    /// Selects namespaces.
    pub namespace_selector: LabelSelector,
    /// Selects pods in them.
    pub pod_selector: LabelSelector,
}

/// Destination ports. Exactly one field is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterProtocol {
    /// TCP ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp: Option<ClusterPortMatch>,
    /// UDP ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub udp: Option<ClusterPortMatch>,
    /// SCTP ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sctp: Option<ClusterPortMatch>,
    /// The container port of the destination pod with this name, of any protocol.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination_named_port: Option<String>,
}

/// What is matched of one protocol.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterPortMatch {
    /// The destination port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination_port: Option<ClusterPort>,
}

/// A port or a range. Exactly one field is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterPort {
    /// One port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<i32>,
    /// Several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub range: Option<ClusterPortRange>,
}

/// Consecutive ports.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterPortRange {
    /// The first.
    pub start: i32,
    /// The last, inclusive.
    pub end: i32,
}
