//! What an agent's Lease says about its peers. A missing annotation is no evidence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litek8s_protocol::failover::{ANNOTATION_ABSENT_PEERS, ANNOTATION_UNREACHABLE_PEERS};

/// What is read of an agent's Lease. Its times are by the node's clock, and are only compared for equality. The default
/// stands for a deleted Lease.
#[derive(Debug, Default)]
pub struct AgentLease {
    /// `metadata.annotations`.
    pub annotations: BTreeMap<String, String>,
    /// `spec.acquireTime`, the start of the agent.
    pub acquire_time: Option<String>,
    /// `spec.renewTime`.
    pub renew_time: Option<String>,
}

/// One agent's view of its peers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) unreachable: BTreeSet<Arc<str>>,
    pub(crate) absent: BTreeSet<Arc<str>>,
}

impl Report {
    pub(crate) fn parse(annotations: &BTreeMap<String, String>) -> Option<Self> {
        let set = |annotation: &str| -> Option<BTreeSet<Arc<str>>> {
            Some(names(annotations.get(annotation)?).map(Arc::from).collect())
        };
        let unreachable = set(ANNOTATION_UNREACHABLE_PEERS)?;
        let absent = set(ANNOTATION_ABSENT_PEERS).unwrap_or_default();
        Some(Self { unreachable, absent })
    }

    /// The peers whose state differs between two reports.
    pub(crate) fn differences(old: Option<&Self>, new: Option<&Self>) -> Vec<Arc<str>> {
        let empty = Self::default();
        let (old, new) = (old.unwrap_or(&empty), new.unwrap_or(&empty));
        let unreachable = old.unreachable.symmetric_difference(&new.unreachable);
        unreachable.chain(old.absent.symmetric_difference(&new.absent)).cloned().collect()
    }
}

pub(crate) fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|name| !name.is_empty())
}
