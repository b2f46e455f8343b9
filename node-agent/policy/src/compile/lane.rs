//! The evaluations that a new connection passes: one for each direction and family, and again for the audit.

use std::fmt;

use litek8s_crds::policy::PolicyRef;
use litek8s_nft::{Family, Selector};

use super::{digest, suffix};
use crate::view::Direction;

/// Why a connection is denied.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// No rule of the pod's NetworkPolicies allows it.
    Isolation,
    /// A rule of this ClusterNetworkPolicy denies it.
    Rule(PolicyRef),
}

/// One evaluation of a new connection. It prints as the name of its chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    /// Whether policies in audit mode take part. Such a lane counts what it denies, and lets it pass.
    pub(super) audit: bool,
    pub(super) direction: Direction,
    pub(super) family: Family,
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = if self.audit { "audit-" } else { "" };
        write!(f, "{mode}{}-{}", self.direction.name(), suffix(self.family))
    }
}

impl Lane {
    /// The address of the pod that the policies apply to.
    pub(super) fn pod(self) -> Selector {
        match self.direction {
            Direction::Egress => Selector::Source(self.family),
            Direction::Ingress => Selector::Destination(self.family),
        }
    }

    /// The address of the other end.
    pub(super) fn peer(self) -> Selector {
        match self.direction {
            Direction::Egress => Selector::Destination(self.family),
            Direction::Ingress => Selector::Source(self.family),
        }
    }

    /// The name of the chain, and of its map, that finds the pod's counter for a denial.
    pub(super) fn denied(self, cause: &Cause) -> String {
        match cause {
            Cause::Isolation => format!("{self}-isolated"),
            Cause::Rule(policy) => format!("{self}-denied-{}", digest([policy])),
        }
    }
}
