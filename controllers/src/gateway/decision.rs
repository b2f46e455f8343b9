//! The result of a gateway decision: actions, Events, and a status for each VipGateway.

use std::collections::BTreeMap;
use std::fmt;

use litek8s_crds::VipRoute;

use crate::runtime::Verdict;
use crate::vip::Note;

/// A decision. Its `Display` output is meant for people.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Decision {
    /// The actions, in order: new VipRoutes are created before old ones are deleted.
    pub(crate) actions: Vec<Action>,
    /// Events.
    pub(crate) notes: Vec<Note>,
    /// The new status of each VipGateway.
    pub(crate) reports: Vec<GatewayReport>,
    /// The reasons of `Ready` and `Degraded` that were reported, by UID of the VipGateway (for `Degraded`, with a
    /// suffix).
    pub(crate) said: BTreeMap<String, String>,
}

/// A change of a VipRoute.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// Create a VipRoute.
    Create(Box<VipRoute>),
    /// Delete the VipRoute with this UID, but not a newer one of the same name.
    Delete {
        /// Its name.
        name: String,
        /// Its UID.
        uid: String,
        /// Why, for the log.
        why: String,
    },
}

/// The new status of a VipGateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GatewayReport {
    /// Its name.
    pub(crate) name: String,
    /// The `metadata.generation` that the decision is based on.
    pub(crate) generation: i64,
    /// `Accepted`: False when no node can apply it.
    pub(crate) accepted: Verdict,
    /// `Ready`: accepted, and at least one pod carries its traffic.
    pub(crate) ready: Verdict,
    /// `Degraded`: some node refuses the gateway, or the rule of another gateway catches its packets.
    pub(crate) degraded: Verdict,
    /// How many pods carry its traffic.
    pub(crate) pods: i64,
    /// How many agents apply it, and how many agents there are.
    pub(crate) nodes: (usize, usize),
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(route) => {
                let spec = &route.spec;
                write!(
                    formatter,
                    "create viproute {}: {} by {}/{} ({}) on {}",
                    route.metadata.name.as_deref().unwrap_or_default(),
                    spec.destination_cidr,
                    spec.pod.namespace,
                    spec.pod.name,
                    spec.pod_ip,
                    spec.node
                )
            }
            Self::Delete { name, why, .. } => write!(formatter, "delete viproute {name}: {why}"),
        }
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for report in &self.reports {
            writeln!(formatter, "vipgateway {}: {}", report.name, report.ready)?;
        }
        self.actions.iter().try_for_each(|action| writeln!(formatter, "{action}"))
    }
}
