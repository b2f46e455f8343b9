//! The mark on a pod that says which policies existed when it got its node.

use std::fmt;

/// The highest `resourceVersion` among the policies that could select a pod, by kind; 0 where there is none.
///
/// Pods and policies reach the compiler in separate watches, so it may see a pod before a policy that is older. It lists
/// the pod for its node only when both watches have come this far. Written as `NAMESPACED,CLUSTER`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fence {
    /// Of the NetworkPolicies in the pod's namespace.
    pub namespaced: u64,
    /// Of the ClusterNetworkPolicies.
    pub cluster: u64,
}

impl Fence {
    /// Reads the annotation's value. Malformed text is a fence that demands no revision.
    pub fn parse(text: &str) -> Fence {
        let (namespaced, cluster) = text.split_once(',').unwrap_or_default();
        Fence { namespaced: namespaced.parse().unwrap_or(0), cluster: cluster.parse().unwrap_or(0) }
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{}", self.namespaced, self.cluster)
    }
}
