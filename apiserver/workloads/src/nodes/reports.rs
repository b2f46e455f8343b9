//! What each agent reports about its peers in its Lease, and when this server saw each node renew a Lease. A Lease's own
//! times are only compared for equality, and a renewal costs the same however many other nodes there are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use litek8s_podspec::failover::{
    ANNOTATION_ABSENT_PEERS, ANNOTATION_LAN_PEERS, ANNOTATION_UNREACHABLE_PEERS,
};
use litek8s_store::{Object, ObjectKey};
use serde::Deserialize;

/// A Lease is overdue after this time. Agents renew every 2 s.
pub(super) const OVERDUE: SignedDuration = SignedDuration::from_millis(2500);
/// For how long after a renewal an agent's report counts: one renewal may fail.
const REPORT_TIMEOUT: SignedDuration = SignedDuration::from_millis(4500);

/// The node whose agent has the Lease with this key.
pub(crate) fn node_of_lease(key: &ObjectKey) -> Option<&str> {
    key.name.strip_prefix("netwrangler-agent.").filter(|_| &*key.namespace == "kube-system")
}

#[derive(Deserialize, Default)]
struct Lease {
    metadata: Metadata,
    spec: Option<Spec>,
}

#[derive(Deserialize, Default)]
struct Metadata {
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    renew_time: Option<String>,
}

/// One agent's view of its peers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) unreachable: BTreeSet<Arc<str>>,
    pub(super) absent: BTreeSet<Arc<str>>,
}

impl Report {
    fn parse(annotations: &BTreeMap<String, String>) -> Option<Self> {
        let set = |annotation: &str| -> Option<BTreeSet<Arc<str>>> {
            Some(names(annotations.get(annotation)?).map(Arc::from).collect())
        };
        let unreachable = set(ANNOTATION_UNREACHABLE_PEERS)?;
        let absent = set(ANNOTATION_ABSENT_PEERS).unwrap_or_default();
        Some(Self { unreachable, absent })
    }

    /// The peers whose state differs between two reports.
    fn differences(old: Option<&Self>, new: Option<&Self>) -> Vec<Arc<str>> {
        let empty = Self::default();
        let (old, new) = (old.unwrap_or(&empty), new.unwrap_or(&empty));
        let unreachable = old.unreachable.symmetric_difference(&new.unreachable);
        unreachable.chain(old.absent.symmetric_difference(&new.absent)).cloned().collect()
    }
}

fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|name| !name.is_empty())
}

/// The Leases of one node.
#[derive(Debug)]
pub(super) struct Reporter {
    /// `None` for another kubelet, an agent of an earlier release, or one whose mesh is off or starting.
    pub(super) report: Option<Report>,
    /// The peers on its LAN by its last report, if there ever was one. Only a failure makes it worth parsing.
    lan_peers: Option<String>,
    /// When `report` last changed.
    pub(super) report_since: Timestamp,
    /// Since when the agent has renewed its Lease without a gap.
    pub(super) live_since: Timestamp,
    /// Since when this server would have seen a renewal.
    observed_since: Timestamp,
    /// The last renewals that it saw. A Lease that was only listed may be of any age.
    agent_renewed: Option<Timestamp>,
    kubelet_renewed: Option<Timestamp>,
    renew_time: Option<String>,
}

impl Reporter {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            report: None,
            lan_peers: None,
            report_since: now,
            live_since: now,
            observed_since: now,
            agent_renewed: None,
            kubelet_renewed: None,
            renew_time: None,
        }
    }

    /// Takes the agent's Lease, or `None` when it was deleted. Returns the peers about which it says something new.
    pub(super) fn update(&mut self, lease: Option<&Object>, now: Timestamp) -> Vec<Arc<str>> {
        let lease: Lease =
            lease.and_then(|lease| serde_json::from_slice(&lease.json).ok()).unwrap_or_default();
        let renew_time = lease.spec.and_then(|spec| spec.renew_time);
        if self.renew_time.is_none() {
            self.observed_since = now;
        } else if renew_time.is_some() && renew_time != self.renew_time {
            if !self.is_live(now) {
                self.live_since = now;
            }
            self.agent_renewed = Some(now);
        }
        self.renew_time = renew_time;
        let mut annotations = lease.metadata.annotations.unwrap_or_default();
        let report = Report::parse(&annotations);
        if report.is_some() {
            self.lan_peers = Some(annotations.remove(ANNOTATION_LAN_PEERS).unwrap_or_default());
        }
        let changed = Report::differences(self.report.as_ref(), report.as_ref());
        if report != self.report {
            (self.report, self.report_since) = (report, now);
        }
        changed
    }

    /// Whether its agent is of a kind that reports. No other node gets a verdict.
    pub(super) fn has_reported(&self) -> bool {
        self.lan_peers.is_some()
    }

    pub(super) fn lan_peers(&self) -> impl Iterator<Item = &str> {
        names(self.lan_peers.as_deref().unwrap_or_default())
    }

    pub(super) fn record_kubelet_renewal(&mut self, now: Timestamp) {
        self.kubelet_renewed = Some(now);
    }

    /// Counts silence from `now`, after a time in which this server did not run.
    pub(super) fn restart(&mut self, now: Timestamp) {
        (self.observed_since, self.agent_renewed, self.kubelet_renewed) = (now, None, None);
    }

    /// The last renewal of either Lease.
    pub(super) fn renewed(&self) -> Option<Timestamp> {
        self.agent_renewed.max(self.kubelet_renewed)
    }

    /// Since when the node is known not to have renewed a Lease.
    pub(super) fn silent_since(&self) -> Timestamp {
        self.renewed().map_or(self.observed_since, |at| at.max(self.observed_since))
    }

    /// Whether the agent was renewing its Lease at `time`, which is not before its last renewal.
    pub(super) fn is_live(&self, time: Timestamp) -> bool {
        self.agent_renewed.is_some_and(|at| time.duration_since(at) < REPORT_TIMEOUT)
    }
}
