//! What one server has seen of all nodes: their reports, and when each renewed a Lease. Times are by the server's
//! clock, and a renewal costs the same however many other nodes there are.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use litek8s_protocol::failover::ANNOTATION_LAN_PEERS;

use crate::heartbeat::ANNOTATION_STORED_AT;
use crate::report::{AgentLease, Report, names};
use crate::timeouts::{Renewals, Timeouts};
use crate::verdict::Verdict;

/// The records from which [`Evidence`](crate::Evidence) is taken.
#[derive(Debug, Default)]
pub struct Observer {
    pub(crate) reporters: BTreeMap<Arc<str>, Reporter>,
}

impl Observer {
    /// Records a Node: its zone, and its stored verdict with the time at which that began.
    pub fn set_node(
        &mut self,
        name: &Arc<str>,
        zone: Option<Arc<str>>,
        verdict: Option<(Verdict, Timestamp)>,
        now: Timestamp,
    ) {
        let reporter = self.reporters.entry(name.clone()).or_insert_with(|| Reporter::new(now));
        (reporter.zone, reporter.verdict) = (zone, verdict);
    }

    /// Forgets a deleted Node.
    pub fn remove_node(&mut self, name: &str) {
        self.reporters.remove(name);
    }

    /// Records a renewal of a node's Lease in `kube-node-lease`.
    pub fn record_kubelet_renewal(&mut self, name: &str, now: Timestamp) {
        if let Some(reporter) = self.reporters.get_mut(name) {
            reporter.kubelet_renewed = Some(now);
        }
    }

    /// Records a change of an agent's Lease. Returns the nodes whose verdict may follow: none for a mere renewal.
    pub fn record_agent_lease(&mut self, name: &str, lease: AgentLease, now: Timestamp) -> Vec<Arc<str>> {
        let Some(reporter) = self.reporters.get_mut(name) else { return Vec::new() };
        let had_report = reporter.has_reported();
        let mut concerned = reporter.update(lease, now);
        if reporter.is_awaited() || had_report != reporter.has_reported() {
            concerned.push(name.into());
        }
        concerned.retain(|name| self.reporters.contains_key(name));
        concerned
    }

    /// Records an agent's heartbeat. Returns whether the verdict of its node may follow.
    pub fn record_heartbeat(&mut self, name: &str, now: Timestamp) -> bool {
        let Some(reporter) = self.reporters.get_mut(name) else { return false };
        if !reporter.is_live(now) {
            reporter.live_since = now;
        }
        reporter.renewals.record(now);
        reporter.is_awaited()
    }

    /// When the agent of a node was last seen to renew its Lease.
    pub fn agent_renewed(&self, name: &str) -> Option<Timestamp> {
        self.reporters.get(name)?.renewals.last()
    }

    /// Counts all silences from `now`, after a time in which this server could not have seen a renewal.
    pub fn restart(&mut self, now: Timestamp) {
        for reporter in self.reporters.values_mut() {
            (reporter.observed_since, reporter.kubelet_renewed) = (now, None);
            reporter.renewals.discard_gap();
        }
    }
}

/// The record of one node.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    pub(crate) zone: Option<Arc<str>>,
    pub(crate) verdict: Option<(Verdict, Timestamp)>,
    /// `None` for another kubelet, an agent of an earlier release, or one whose mesh is off or starting.
    pub(crate) report: Option<Report>,
    /// The peers on its LAN by its last report, if there ever was one. Only a failure makes it worth parsing.
    lan_peers: Option<String>,
    /// When `report` last changed.
    pub(crate) report_since: Timestamp,
    /// Since when the agent has renewed its Lease without a gap.
    pub(crate) live_since: Timestamp,
    /// Since when this server would have seen a renewal.
    observed_since: Timestamp,
    /// The agent's renewals that it saw. A Lease that was only listed may be of any age.
    pub(crate) renewals: Renewals,
    kubelet_renewed: Option<Timestamp>,
    acquire_time: Option<String>,
    renew_time: Option<String>,
}

impl Reporter {
    fn new(now: Timestamp) -> Self {
        Self { report_since: now, live_since: now, observed_since: now, ..Self::default() }
    }

    /// Returns the peers about which the Lease says something new.
    fn update(&mut self, lease: AgentLease, now: Timestamp) -> Vec<Arc<str>> {
        let AgentLease { mut annotations, acquire_time, renew_time } = lease;
        if self.renew_time.is_none() {
            self.observed_since = now;
        } else if renew_time.is_some()
            && renew_time != self.renew_time
            && renew_time.as_ref() != annotations.get(ANNOTATION_STORED_AT)
        {
            if !self.is_live(now) {
                self.live_since = now;
            }
            if acquire_time != self.acquire_time {
                self.renewals.discard_gap();
            }
            self.renewals.record(now);
        }
        (self.acquire_time, self.renew_time) = (acquire_time, renew_time);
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

    /// Whether a renewal would end its verdict.
    fn is_awaited(&self) -> bool {
        self.verdict.is_some_and(|(verdict, _)| verdict != Verdict::Reachable)
    }

    /// Whether its agent is of a kind that reports. No other node gets a verdict.
    pub(crate) fn has_reported(&self) -> bool {
        self.lan_peers.is_some()
    }

    pub(crate) fn lan_peers(&self) -> impl Iterator<Item = &str> {
        names(self.lan_peers.as_deref().unwrap_or_default())
    }

    pub(crate) fn timeouts(&self) -> Timeouts {
        self.renewals.timeouts()
    }

    /// The last renewal of either Lease.
    pub(crate) fn renewed(&self) -> Option<Timestamp> {
        self.renewals.last().max(self.kubelet_renewed)
    }

    /// Since when the node is known not to have renewed a Lease.
    pub(crate) fn silent_since(&self) -> Timestamp {
        self.renewed().map_or(self.observed_since, |at| at.max(self.observed_since))
    }

    /// Whether the agent was renewing its Lease at `time`, which is not before its last renewal.
    pub(crate) fn is_live(&self, time: Timestamp) -> bool {
        self.renewals.last().is_some_and(|at| time.duration_since(at) < self.timeouts().report())
    }
}
