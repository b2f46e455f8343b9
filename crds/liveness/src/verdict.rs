//! The server's verdict on a node, as its condition `litek8s.dev/Reachable` stores it. All controllers act on the stored
//! verdict, so a new leader continues where the last one stopped.
//!
//! # Reasons: Nodes
//!
//! - `LeaseRenewed`: The node is back.
//! - `NoEvidence`: Other nodes reach the node again, but it does not renew its Lease.

use litek8s_protocol::failover::{REASON_CUT_OFF, REASON_DEAD};

/// A node has no verdict until it is found dead or cut off for the first time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It has renewed a Lease again.
    Reachable,
    /// It is silent, no peer reaches it, and a neighbour finds it absent.
    Dead,
    /// Its whole site is silent.
    CutOff,
    /// It is silent, and neither is known.
    Unknown,
}

impl Verdict {
    /// Reads the status and the reason of the condition.
    pub fn of_condition(status: &str, reason: &str) -> Self {
        match (status, reason) {
            ("True", _) => Self::Reachable,
            ("False", REASON_DEAD) => Self::Dead,
            ("False", REASON_CUT_OFF) => Self::CutOff,
            _ => Self::Unknown,
        }
    }

    /// Whether the node is dead or cut off.
    pub fn is_unreachable(self) -> bool {
        matches!(self, Self::Dead | Self::CutOff)
    }

    /// The status, reason and message of the condition.
    pub fn condition(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Reachable => ("True", "LeaseRenewed", "The node has renewed its Lease again."),
            Self::Dead => (
                "False",
                REASON_DEAD,
                "The node's Lease is overdue, no other node can reach it, and a node on the same LAN \
                 found it absent. Pods that can safely run twice get a stand-in pod.",
            ),
            Self::CutOff => (
                "False",
                REASON_CUT_OFF,
                "All nodes of this site are unreachable. The node's pods are kept, because they may still \
                 be running. If the machine is powered off, release them with the taint \
                 node.kubernetes.io/out-of-service:NoExecute.",
            ),
            Self::Unknown => (
                "Unknown",
                "NoEvidence",
                "The node has stopped reporting, and it is unknown whether it is down or cut off. Its \
                 pods are evicted according to their tolerations.",
            ),
        }
    }
}
