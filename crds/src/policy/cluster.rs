//! ClusterNetworkPolicy of `policy.networking.k8s.io/v1alpha2`.
//!
//! The definition in a cluster may be upstream's, of another channel or a later release. So these types read every
//! value, and the compiler decides what it understands.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector};
use kube::CustomResource;
use serde::{Deserialize, Serialize};

use super::DomainName;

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
#[serde(from = "WrittenPeer", into = "WrittenPeer")]
pub struct ClusterPeer {
    /// All pods of these namespaces.
    pub namespaces: Option<LabelSelector>,
    /// Some pods of some namespaces.
    pub pods: Option<NamespacedPods>,
    /// The addresses of these nodes; only as a destination.
    pub nodes: Option<LabelSelector>,
    /// Networks in CIDR notation, and the `domainNames` as [`DomainName::to_entry`] writes them; only as a destination.
    pub networks: Option<Vec<String>>,
}

impl ClusterPeer {
    /// The entries of the field `networks` of the object.
    pub fn cidrs(&self) -> impl Iterator<Item = &String> {
        self.networks.iter().flatten().filter(|entry| DomainName::from_entry(entry).is_none())
    }

    /// The entries of its field `domainNames`.
    pub fn domain_names(&self) -> impl Iterator<Item = DomainName<'_>> {
        self.networks.iter().flatten().filter_map(|entry| DomainName::from_entry(entry))
    }
}

/// A [`ClusterPeer`] as it is in the object.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WrittenPeer {
    #[serde(skip_serializing_if = "Option::is_none")]
    namespaces: Option<LabelSelector>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pods: Option<NamespacedPods>,
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<LabelSelector>,
    #[serde(skip_serializing_if = "Option::is_none")]
    networks: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    domain_names: Option<Vec<String>>,
}

impl From<WrittenPeer> for ClusterPeer {
    fn from(WrittenPeer { namespaces, pods, nodes, mut networks, domain_names }: WrittenPeer) -> Self {
        for name in domain_names.iter().flatten() {
            networks.get_or_insert_default().push(DomainName::new(name).to_entry());
        }
        Self { namespaces, pods, nodes, networks }
    }
}

impl From<ClusterPeer> for WrittenPeer {
    fn from(peer: ClusterPeer) -> Self {
        let cidrs: Vec<String> = peer.cidrs().cloned().collect();
        let names: Vec<String> = peer.domain_names().map(|name| name.as_str().to_owned()).collect();
        let networks = (peer.networks.is_some() && (names.is_empty() || !cidrs.is_empty())).then_some(cidrs);
        let domain_names = (!names.is_empty()).then_some(names);
        Self { namespaces: peer.namespaces, pods: peer.pods, nodes: peer.nodes, networks, domain_names }
    }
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
