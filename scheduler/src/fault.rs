//! Nodes that are ready and yet cannot serve a new pod. Unlike a taint, this never closes all nodes at once.

use k8s_openapi::api::core::v1::NodeCondition;

/// The taint that follows from the condition `NetworkUnavailable`.
pub(crate) const NETWORK_UNAVAILABLE_TAINT: &str = "node.kubernetes.io/network-unavailable";

/// What is wrong with a node, the lesser first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// A pod would run, but only its own site would reach it.
    NoMeshPath,
    /// A pod would not start.
    Disk,
}

impl Fault {
    /// The fault that a condition of a Node reports.
    pub(crate) fn of(condition: &NodeCondition) -> Option<Self> {
        match (condition.type_.as_str(), condition.status.as_str(), condition.reason.as_deref()) {
            ("litek8s.dev/DiskFailure", "True", _) => Some(Self::Disk),
            ("NetworkUnavailable", "True", Some("NoMeshPath")) => Some(Self::NoMeshPath),
            _ => None,
        }
    }

    /// For the message of a pod that fits nowhere.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::NoMeshPath => "node(s) had no path in the mesh (NetworkUnavailable=True)",
            Self::Disk => "node(s) had a failed disk (litek8s.dev/DiskFailure=True)",
        }
    }
}
