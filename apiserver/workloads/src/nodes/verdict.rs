//! The server's verdict on a node, as its condition `litek8s.dev/Reachable` stores it. All controllers act on the stored
//! verdict, so a new leader continues where the last one stopped.

use jiff::Timestamp;
use litek8s_machinery::object::condition::{self, Condition};
use litek8s_podspec::failover::{CONDITION_REACHABLE, REASON_CUT_OFF, REASON_DEAD};
use serde_json::Value;

use crate::read::{self, text};

/// A node has no verdict until it is found dead or cut off for the first time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Reachable,
    Dead,
    CutOff,
    Unknown,
}

impl Verdict {
    /// The verdict in a Node's status, with the condition's `lastTransitionTime`.
    pub(super) fn read(status: &Value) -> Option<(Self, Option<Timestamp>)> {
        let stored = condition::find(status, CONDITION_REACHABLE)?;
        let verdict = match (text(&stored["status"]), text(&stored["reason"])) {
            ("True", _) => Self::Reachable,
            ("False", REASON_DEAD) => Self::Dead,
            ("False", REASON_CUT_OFF) => Self::CutOff,
            _ => Self::Unknown,
        };
        Some((verdict, read::time(&stored["lastTransitionTime"])))
    }

    /// Whether the node is dead or cut off.
    pub(crate) fn is_unreachable(self) -> bool {
        matches!(self, Self::Dead | Self::CutOff)
    }

    pub(crate) fn condition(self) -> Condition<'static> {
        let (status, reason, message) = match self {
            Self::Reachable => ("True", "LeaseRenewed", "The node has renewed its Lease again."),
            Self::Dead => (
                "False",
                REASON_DEAD,
                "The node's Lease is overdue, no peer reaches it, and a neighbour found it absent from their LAN. \
                 Pods that may run twice are replaced.",
            ),
            Self::CutOff => (
                "False",
                REASON_CUT_OFF,
                "All nodes of its site went silent. Its pods are kept, because they may be running. If the machine \
                 is off, release them with the taint node.kubernetes.io/out-of-service:NoExecute.",
            ),
            Self::Unknown => (
                "Unknown",
                "NoEvidence",
                "The node is silent, and not known to be dead or cut off. The tolerations of its pods apply.",
            ),
        };
        Condition { ty: CONDITION_REACHABLE, status, reason, message }
    }
}
