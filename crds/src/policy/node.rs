//! NodePolicy: a part of what one node enforces. Only the compiler writes its spec, so values have parsed types.

use std::fmt;
use std::net::IpAddr;

use kube::CustomResource;
use serde::{Deserialize, Serialize};

use super::Id;

/// A part of the compiled network policies of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource)]
#[kube(
    group = "litek8s.dev",
    version = "v1",
    kind = "NodePolicy",
    plural = "nodepolicies",
    status = "NodePolicyStatus",
    schema = "disabled",
    derive = "PartialEq",
    doc = "A part of the compiled network policies of one node."
)]
#[serde(rename_all = "camelCase")]
pub struct NodePolicySpec {
    /// The node that enforces it.
    pub node: String,
    /// What it holds, for people: `policies`, `pods`, `peers on NODE` or `nodes and DNS`.
    pub part: String,
    /// The digest of `policies`, `pods` and `members`; [`Id::EMPTY`] if they are empty.
    pub digest: Id,
    /// The sum of the digests of all the node's objects, as of the change that wrote this one.
    pub state: Id,
    /// The number of that change. Changes of one node count up from 1.
    pub serial: u64,
    /// Policies that select a pod of the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<Policy>,
    /// Pods of the node that are in a set or have a fence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<LocalPod>,
    /// Members of sets. A set is the union of its entries in all the node's objects; one without entries is empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Members>,
}

/// What the node says. It writes this into one object of the change that it has loaded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePolicyStatus {
    /// The `spec.serial` of the state that is in the kernel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<u64>,
    /// Why the node failed to load `spec.state`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Names a NetworkPolicy or, without a namespace, a ClusterNetworkPolicy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PolicyRef {
    /// The namespace of a NetworkPolicy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The name.
    pub name: String,
}

/// `NAMESPACE/NAME`, or `NAME` for a ClusterNetworkPolicy.
impl fmt::Display for PolicyRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{namespace}/{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// A compiled policy.
///
/// A connection is judged for egress at its source pod and for ingress at its destination pod, by the policies that
/// have the pod as a subject and rules for that direction, in the order of `(tier, priority, source)`:
///
/// 1. `Admin`: the first matching rule accepts, denies, or passes on to the next tier.
/// 2. `NetworkPolicy`: if there is any, a matching rule accepts, and everything else is denied.
/// 3. `Baseline`: like `Admin`. What is left is accepted.
///
/// Policies with `audit` are left out. A connection that is accepted so, but denied with them, is counted and logged.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Policy {
    /// The object it was compiled from; drops are counted under this name.
    pub source: PolicyRef,
    /// Its tier.
    pub tier: Tier,
    /// Its rank in the tier, lowest first; 0 for a NetworkPolicy.
    pub priority: u16,
    /// Whether it is in audit mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub audit: bool,
    /// The set whose local pods it applies to.
    pub subjects: Id,
    /// Rules for connections to them. `None` leaves the direction alone; an empty list of a NetworkPolicy isolates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ingress: Option<Vec<Rule>>,
    /// Rules for connections from them, likewise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub egress: Option<Vec<Rule>>,
}

/// The tiers, in the order in which they are asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Tier {
    /// ClusterNetworkPolicies that no NetworkPolicy overrides.
    Admin,
    /// NetworkPolicies.
    NetworkPolicy,
    /// ClusterNetworkPolicies for pods that no NetworkPolicy isolates.
    Baseline,
}

/// A rule matches a connection if both its peers and its ports do.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rule {
    /// Its position in the source's list, from 0.
    pub index: u32,
    /// What it does; always `Accept` in a NetworkPolicy.
    pub action: Action,
    /// The sources (ingress) or destinations (egress). `None` matches every address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers: Option<Peers>,
    /// The destination ports. `None` matches every protocol, also ICMP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ports: Option<Ports>,
}

/// What a matching rule does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Allows the connection in this direction.
    Accept,
    /// Drops it.
    Deny,
    /// Skips the rest of the tier.
    Pass,
}

/// Addresses: the union of sets and ranges.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Peers {
    /// Sets of addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sets: Vec<Id>,
    /// Sorted ranges that neither overlap nor touch. Exceptions are already cut out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<AddressRange>,
}

/// Consecutive addresses of one family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AddressRange {
    /// The first.
    pub first: IpAddr,
    /// The last, inclusive.
    pub last: IpAddr,
}

/// Destination ports: the union of numbers and names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ports {
    /// Sorted ranges that neither overlap nor touch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<PortRange>,
    /// Sets whose members have a port. They match a connection whose destination is a member, on that member's port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named: Vec<Id>,
}

/// Consecutive ports of one protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PortRange {
    /// The protocol.
    pub protocol: Protocol,
    /// The first.
    pub first: u16,
    /// The last, inclusive.
    pub last: u16,
}

/// One port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Port {
    /// The protocol.
    pub protocol: Protocol,
    /// The number.
    pub number: u16,
}

/// `80/TCP`.
impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol.name())
    }
}

/// A protocol with ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    /// IP protocol 6.
    Tcp,
    /// IP protocol 17.
    Udp,
    /// IP protocol 132.
    Sctp,
}

impl Protocol {
    /// All of them.
    pub const ALL: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

    /// The name that Kubernetes uses.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
            Protocol::Sctp => "SCTP",
        }
    }

    /// The protocol with exactly this name.
    pub fn from_name(name: &str) -> Option<Protocol> {
        Protocol::ALL.into_iter().find(|protocol| protocol.name() == name)
    }
}

/// A pod of the node itself.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LocalPod {
    /// Its UID.
    pub uid: String,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its addresses according to the API. An agent that assigned them itself knows them earlier.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Whether all other nodes that have it as a peer have loaded its addresses; true at once if there are none.
    pub admitted: bool,
}

/// Some members of a set.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Members {
    /// The set.
    pub set: Id,
    /// In the set of a named port, what the name means for these members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<Port>,
    /// Pods of the node itself, by UID. They are members with whatever addresses they have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<String>,
    /// Addresses of other pods, of nodes and of the cluster's DNS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
}
