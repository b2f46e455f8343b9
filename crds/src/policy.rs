//! Network policy: ClusterNetworkPolicy, and the objects between the compiler and the nodes.
//!
//! # What a node gets
//!
//! The compiler gives each node its [`Policy`]s, its [`LocalPod`]s and the [`Members`] of the sets that those policies
//! name. They are spread over [`NodePolicy`] objects: the policies, the node's own pods, and the peers on each other
//! node. A pod that comes or goes therefore rewrites one object of each node that has it as a peer.
//!
//! The objects of a node form one state, and [`NodeRules::assemble`] yields it only when all of them fit together. So a
//! change of several objects takes effect at once, in whatever order they are written. A node acknowledges a state in
//! the status of one object.
//!
//! # The Service `kubernetes`
//!
//! A litek8s node sends this Service to the server that its agent uses, which need not be one of the Service's endpoints.
//! So a node with egress rules also gets [`SET_API_SERVICE`] and [`SET_API_ENDPOINTS`]. A connection to a member of the
//! first set may leave its pod if a connection to any member of the second may.
//!
//! # When a pod may start
//!
//! The API server marks a pod with [`ANNOTATION_FENCE`] if policies exist that could select it. A marked pod is closed,
//! and does not start, until its node's state lists it. A pod without the mark does not wait for that.

mod cluster;
mod domain;
mod fence;
mod id;
mod node;
mod rules;
mod size;
mod status;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;

pub use cluster::{
    ClusterNetworkPolicy, ClusterNetworkPolicySpec, ClusterNetworkPolicyStatus, ClusterPeer, ClusterPort,
    ClusterPortMatch, ClusterPortRange, ClusterProtocol, ClusterRule, NamespacedPods,
};
pub use domain::DomainName;
pub use fence::Fence;
pub use id::Id;
pub use node::{
    Action, AddressRange, LocalPod, Members, NodePolicy, NodePolicySpec, NodePolicyStatus, Peers, Policy,
    PolicyRef, Port, PortRange, Ports, Protocol, Rule, Tier,
};
pub use rules::{NodeRules, Set};
pub use size::{MAX_ENTRIES, MAX_PAIRS, cluster_policy_excess, exceeded_limit, policy_excess};
pub use status::{CONDITION_ENFORCED, Enforcement, NetworkPolicyStatus, NetworkPolicyStatusSpec};

/// The API group of [`NodePolicy`].
pub const GROUP: &str = "litek8s.dev";
/// The field by which a node selects its [`NodePolicy`] objects.
pub const FIELD_NODE: &str = "spec.node";

/// The set with the cluster IPs and ports of the Service `default/kubernetes`. No policy names it.
pub const SET_API_SERVICE: Id = Id(u64::MAX);
/// The set with the addresses and ports of that Service's ready endpoints. No policy names it.
pub const SET_API_ENDPOINTS: Id = Id(u64::MAX - 1);

/// Annotation of a NetworkPolicy or ClusterNetworkPolicy, by the user: with `true` it changes no verdict, and nodes
/// count and log what they would drop if it were enforced.
pub const ANNOTATION_AUDIT: &str = "litek8s.dev/audit";
/// Annotation of a Pod, by the API server: the newest policies that existed when the pod got its node ([`Fence`]),
/// and that it waits for.
pub const ANNOTATION_FENCE: &str = "litek8s.dev/policy-fence";

/// The definition of [`NodePolicy`].
///
/// # Errors
/// If the manifest in this crate is malformed.
pub fn node_policy_definition() -> Result<CustomResourceDefinition, serde_saphyr::Error> {
    serde_saphyr::from_str(include_str!("../policy/nodepolicies.litek8s.dev.yaml"))
}

/// The definition of [`NetworkPolicyStatus`].
///
/// # Errors
/// If the manifest in this crate is malformed.
pub fn network_policy_status_definition() -> Result<CustomResourceDefinition, serde_saphyr::Error> {
    serde_saphyr::from_str(include_str!("../policy/networkpolicystatuses.litek8s.dev.yaml"))
}

/// The definition of [`ClusterNetworkPolicy`]. It has the name of upstream's, so it is created only where there is
/// none, and never replaces one that lacks our [`LABEL_PART_OF`](crate::names::LABEL_PART_OF).
///
/// # Errors
/// If the manifest in this crate is malformed.
pub fn cluster_network_policy_definition() -> Result<CustomResourceDefinition, serde_saphyr::Error> {
    serde_saphyr::from_str(include_str!("../policy/clusternetworkpolicies.policy.networking.k8s.io.yaml"))
}
