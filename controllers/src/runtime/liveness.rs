//! Reads the agents' Leases, and records their renewals for [`judge`]. The age of a Lease is measured from the moment
//! when the controller saw its renewal, so clocks need not agree. Pure: times are arguments.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;
use litek8s_crds::attachment::AttachmentReports;
use litek8s_crds::{BgpSession, Finding, Takeovers, names};
use litek8s_liveness::heartbeat::StoredHeartbeat;
use litek8s_liveness::monitors::Monitor;
pub(crate) use litek8s_liveness::monitors::judge;
use litek8s_liveness::{AgentReport, Renewals, Timeouts};

/// What is known about an agent from its Lease.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaseFact {
    /// Its node.
    pub node: String,
    /// When the controller saw the last renewal.
    pub(crate) heard: Timestamp,
    /// False while `heard` is only assumed: the Lease was listed, or no renewal could be seen for a time.
    pub(crate) was_renewed: bool,
    /// As the agent declares them, or longer if its renewals were seen to be late.
    pub(crate) timeouts: Timeouts,
    /// The nodes whose VIPs do not answer this agent's probes.
    pub(crate) unreachable: BTreeSet<String>,
    /// Those of them that answer nothing at all, each with the time at which the controller first saw that report.
    pub(crate) absent: BTreeMap<String, Timestamp>,
    /// The VipNetworks that its node cannot serve, and why.
    pub(crate) unserved: BTreeMap<String, String>,
    /// Whether the agent has completed a pass, so that its node is configured as the API demands.
    pub(crate) passed: bool,
    /// What it finds wrong with its node.
    pub findings: Vec<Finding>,
    /// What it observes on the VipNetworks' interfaces; `None` if it does not report that.
    pub(crate) attachments: Option<AttachmentReports>,
    /// When it started, by its own clock.
    pub(crate) started: Option<Timestamp>,
    /// Its session with each BgpPeer; `None` if it speaks no BGP.
    pub bgp_sessions: Option<BTreeMap<String, BgpSession>>,
    /// The VIPs that it holds as a successor; `None` if it cannot take any over.
    pub(crate) takeovers: Option<Takeovers>,
    /// The peers that it sends no traffic to; `None` if it does not probe its peers.
    pub(crate) unreachable_peers: Option<BTreeSet<String>>,
}

impl LeaseFact {
    /// Reads a Lease; `None` if it is not that of an agent.
    pub fn read(lease: &Lease, heard: Timestamp) -> Option<Self> {
        let name = lease.name_any();
        let node = name.strip_prefix(names::AGENT_LEASE_PREFIX)?.to_owned();
        let report = AgentReport::decode(lease.annotations());
        let networks = report.unavailable_networks.unwrap_or_default();
        Some(Self {
            node,
            heard,
            was_renewed: true,
            timeouts: declared_timeouts(lease),
            unreachable: report.monitored.unreachable,
            absent: report.monitored.absent.into_iter().map(|node| (node, heard)).collect(),
            unserved: networks.into_iter().map(|(network, finding)| (network, finding.message)).collect(),
            passed: report.is_ready,
            findings: report.findings.unwrap_or_default(),
            attachments: report.attachments,
            started: lease.spec.as_ref().and_then(|spec| spec.acquire_time.as_ref()).map(|time| time.0),
            bgp_sessions: report.bgp_sessions,
            takeovers: report.takeovers,
            unreachable_peers: report.peers.unreachable,
        })
    }

    /// Whether the agent was seen to renew the Lease, and the next renewal is not overdue.
    pub(crate) fn is_current(&self, now: Timestamp) -> bool {
        self.was_renewed && now.duration_since(self.heard) < self.timeouts.overdue()
    }

    /// Whether the agent's reports differ from the `other`, earlier ones. A mere renewal makes no difference.
    fn differs(&self, other: &Self) -> bool {
        (&self.unreachable, &self.absent, &self.unserved, self.passed)
            != (&other.unreachable, &other.absent, &other.unserved, other.passed)
            || self.attachments_with_results_of(other) != other.attachments
            || self.bgp_sessions != other.bgp_sessions
            || (&self.findings, &self.takeovers, &self.unreachable_peers)
                != (&other.findings, &other.takeovers, &other.unreachable_peers)
    }

    /// An agent drops the result of a pool's probe when the controller no longer asks for it, which is no news.
    fn attachments_with_results_of(&self, earlier: &Self) -> Option<AttachmentReports> {
        let mut reports = self.attachments.clone()?;
        for (network, old) in earlier.attachments.iter().flatten() {
            if let Some(report) = reports.get_mut(network) {
                report.in_use =
                    old.in_use.iter().chain(&report.in_use).map(|(ip, is_used)| (*ip, *is_used)).collect();
            }
        }
        Some(reports)
    }
}

impl Monitor for LeaseFact {
    fn node(&self) -> &str {
        &self.node
    }

    fn renewed(&self) -> Timestamp {
        self.heard
    }

    fn is_renewal_observed(&self) -> bool {
        self.was_renewed
    }

    fn timeouts(&self) -> Timeouts {
        self.timeouts
    }

    fn finds_unreachable(&self, node: &str) -> bool {
        self.unreachable.contains(node)
    }

    fn absent_since(&self, node: &str) -> Option<Timestamp> {
        self.absent.get(node).copied()
    }

    fn reaches_in_mesh(&self, node: &str) -> Option<bool> {
        self.unreachable_peers.as_ref().map(|peers| !peers.contains(node))
    }
}

/// The timeouts by a Lease's `leaseDurationSeconds`.
pub fn declared_timeouts(lease: &Lease) -> Timeouts {
    Timeouts::declared(lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds))
}

/// If the last renewal is a heartbeat that a server has stored, the timeouts that its agent declared.
fn stored_heartbeat(lease: &Lease) -> Option<Timeouts> {
    let stored = StoredHeartbeat::decode(|name| lease.annotations().get(name).map(String::as_str));
    let stored_at: Timestamp = stored.renew_time?.parse().ok()?;
    (lease.spec.as_ref()?.renew_time.as_ref()?.0 == stored_at).then(|| Timeouts::declared(stored.seconds))
}

/// The agents' Leases seen so far.
#[derive(Debug, Default)]
pub struct Heard {
    leases: BTreeMap<String, (Option<Timestamp>, Renewals, LeaseFact)>,
    last: Option<Timestamp>,
}

impl Heard {
    /// Records a Lease. Returns whether it belongs to a new agent, was renewed after it expired, or its reports changed.
    pub fn hear(&mut self, lease: &Lease, now: Timestamp) -> bool {
        let Some(mut fact) = LeaseFact::read(lease, now) else { return false };
        let mut renewed = lease.spec.as_ref().and_then(|spec| spec.renew_time.as_ref()).map(|time| time.0);
        if let Some(timeouts) = stored_heartbeat(lease) {
            // The server's write shows neither that this agent is heard, nor that any is.
            fact.timeouts = timeouts;
            renewed = self.leases.get(&fact.node).map_or(renewed, |(before, ..)| *before);
        } else {
            // After an outage of the API, the first agent that renews its Lease is not the only one alive. After the
            // clock was set back, no Lease would expire until it shows the old time again.
            if self.last.is_some_and(|last| now < last || self.is_outage(last, now)) {
                self.restart(now);
            }
            self.last = Some(now);
        }
        match self.leases.get_mut(&fact.node) {
            Some((before, renewals, known)) => {
                if fact.started != known.started {
                    renewals.discard_gap();
                }
                if *before != renewed {
                    renewals.record(now);
                }
                fact.timeouts = fact.timeouts.max(renewals.timeouts());
                let heard = if *before == renewed { known.heard } else { now };
                fact.absent.retain(|node, since| {
                    let first = known.absent.get(node);
                    *since = first.copied().unwrap_or(now);
                    first.is_some() || *before != renewed
                });
                let changed =
                    fact.differs(known) || heard.duration_since(known.heard) >= known.timeouts.expiry();
                fact.was_renewed = known.was_renewed || *before != renewed;
                *before = renewed;
                *known = LeaseFact { heard, ..fact };
                changed
            }
            None => {
                // The report may be of any age. It counts once the Lease is renewed with it.
                fact.absent.clear();
                fact.was_renewed = false;
                self.leases.insert(fact.node.clone(), (renewed, Renewals::default(), fact));
                true
            }
        }
    }

    /// Whether the time since the `last` change of any Lease is too long for an agent that was renewing then.
    fn is_outage(&self, last: Timestamp, now: Timestamp) -> bool {
        let renewing = self.leases.values().filter(|(_, _, fact)| fact.is_current(last));
        let shortest = renewing.map(|(_, _, fact)| fact.timeouts).min().unwrap_or_default();
        now.duration_since(last) > shortest.overdue()
    }

    /// Removes the record of a deleted Lease: its node is gone, or has another agent.
    pub(crate) fn forget(&mut self, lease: &Lease) {
        if let Some(node) = lease.name_any().strip_prefix(names::AGENT_LEASE_PREFIX) {
            self.leases.remove(node);
        }
    }

    /// Treats all agents as just renewed, after a time in which no renewal could be seen. A Lease that was overdue
    /// before keeps the age that it had: that time says nothing for its agent, and nothing against it.
    pub fn restart(&mut self, now: Timestamp) {
        let last = self.last.replace(now).unwrap_or(now);
        for (_, _, fact) in self.leases.values_mut() {
            fact.absent.clear();
            fact.was_renewed = false;
            let age = last.duration_since(fact.heard);
            fact.heard =
                if age < fact.timeouts.overdue() { now } else { now.checked_sub(age).unwrap_or(fact.heard) };
        }
    }

    /// The current record of every agent.
    pub fn facts(&self) -> Vec<LeaseFact> {
        self.leases.values().map(|(_, _, fact)| fact.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
    use k8s_openapi::jiff::Timestamp as Time;
    use litek8s_liveness::heartbeat::{ANNOTATION_SECONDS, ANNOTATION_STORED_AT};
    use litek8s_liveness::monitors::Failure;

    use super::*;
    use crate::vip::fixture::at;

    fn lease(node: &str, heard: i64, unreachable: &[&str]) -> LeaseFact {
        let unreachable = unreachable.iter().map(|&node| node.to_owned()).collect();
        LeaseFact { node: node.into(), heard: at(heard), unreachable, passed: true, ..LeaseFact::default() }
    }

    fn lives(leases: &[LeaseFact], now: i64) -> Vec<(String, Failure)> {
        judge(leases, at(now)).0.into_iter().collect()
    }

    #[test]
    fn the_mesh_stands_in_for_a_second_monitor() {
        let lost = || Some(BTreeSet::from(["a".to_owned()]));
        let is_dead = |renewed, absent: bool, unreachable_peers| {
            let absent = absent.then(|| ("a".to_owned(), at(1))).into_iter().collect();
            let monitor = LeaseFact { absent, unreachable_peers: lost(), ..lease("b", 1, &["a"]) };
            let peer = LeaseFact { unreachable_peers, ..lease("c", 1, &[]) };
            lives(&[lease("a", renewed, &[]), monitor, peer], 2) == [("a".to_owned(), Failure::Dead)]
        };
        assert!(is_dead(0, true, lost()));
        assert!(!is_dead(2, true, lost()), "it has renewed its Lease since");
        assert!(!is_dead(0, false, lost()), "it may be too busy for WireGuard");
        assert!(!is_dead(0, true, Some(BTreeSet::new())) && !is_dead(0, true, None));
    }

    #[test]
    fn two_witnesses_and_an_overdue_lease_are_a_dead_node() {
        let all = [lease("a", 100, &[]), lease("b", 102, &["a"]), lease("c", 102, &["a"])];
        assert_eq!(lives(&all, 102), [], "its Lease may still be renewed");
        assert_eq!(lives(&all, 103), [("a".into(), Failure::Dead)]);
        let one = [lease("a", 100, &[]), lease("b", 102, &["a"]), lease("c", 102, &[])];
        assert_eq!(lives(&one, 103), [], "one witness may be the one that is cut off");
        assert_eq!(judge(&all, at(102)).1, Some(at(102) + SignedDuration::from_millis(500)));
    }

    #[test]
    fn a_silent_agent_whose_vips_answer_is_mute_and_one_witness_makes_it_dead() {
        let answering = [lease("a", 100, &[]), lease("b", 106, &[])];
        assert_eq!(lives(&answering, 105), []);
        assert_eq!(lives(&answering, 106), [("a".into(), Failure::Silent)]);
        let gone = [lease("a", 100, &[]), lease("b", 106, &["a"])];
        assert_eq!(lives(&gone, 106), [("a".into(), Failure::Dead)]);
    }

    #[test]
    fn when_nobody_is_heard_nobody_is_judged() {
        let all = [lease("a", 100, &["b", "c"]), lease("b", 100, &["a"]), lease("c", 100, &["a", "b"])];
        assert_eq!(lives(&all, 500), []);
        assert_eq!(lives(&[lease("a", 100, &[])], 500), [], "the only agent");
    }

    fn object(node: &str, renewed: i64, unreachable: &str) -> Lease {
        serde_json::from_value(serde_json::json!({
            "metadata": {"name": format!("{}{node}", names::AGENT_LEASE_PREFIX),
                "annotations": {names::ANNOTATION_UNREACHABLE: unreachable}},
            "spec": {"renewTime": format!("{:.6}", Time::from_second(renewed).unwrap())},
        }))
        .unwrap()
    }

    #[test]
    fn the_result_of_a_probe_is_news_but_its_end_is_not() {
        let with = |results: &[(u8, bool)]| {
            let mut report = litek8s_crds::attachment::AttachmentReport::undetected();
            report.in_use.extend(results.iter().map(|&(host, is_used)| ([192, 0, 2, host].into(), is_used)));
            LeaseFact { attachments: Some([("lan".to_owned(), report)].into()), ..lease("a", 1, &[]) }
        };
        let known = with(&[(7, false)]);
        assert!(with(&[(7, true)]).differs(&known) && with(&[(8, false)]).differs(&known));
        assert!(lease("a", 1, &[]).differs(&known) && !with(&[]).differs(&known));
    }

    /// A Lease that reports `a` as absent.
    fn reporting(node: &str, renewed: i64) -> Lease {
        let mut lease = object(node, renewed, "a");
        lease.annotations_mut().insert(names::ANNOTATION_ABSENT.to_owned(), "a".to_owned());
        lease
    }

    fn three_agents() -> Heard {
        let mut heard = Heard::default();
        for node in ["a", "b", "c"] {
            heard.hear(&object(node, 1, ""), at(100));
        }
        heard
    }

    #[test]
    fn a_node_that_two_find_absent_is_dead_until_it_renews() {
        let mut heard = three_agents();
        assert!(heard.hear(&reporting("b", 2), at(101)));
        assert_eq!(lives(&heard.facts(), 101), []);
        assert!(heard.hear(&reporting("c", 2), at(101)));
        assert_eq!(lives(&heard.facts(), 101), [("a".into(), Failure::Dead)]);
        heard.hear(&object("a", 3, ""), at(102));
        assert!(!heard.hear(&reporting("b", 4), at(103)) && !heard.hear(&reporting("c", 4), at(103)));
        assert_eq!(lives(&heard.facts(), 103), [], "a repeated report is no new one");
    }

    #[test]
    fn a_node_that_one_finds_absent_is_dead_when_its_lease_is_overdue() {
        let mut heard = three_agents();
        heard.hear(&reporting("b", 2), at(102));
        let overdue = at(102) + SignedDuration::from_millis(500);
        assert_eq!(judge(&heard.facts(), at(102)), (BTreeMap::new(), Some(overdue)));
        assert_eq!(lives(&heard.facts(), 103), [("a".into(), Failure::Dead)]);
    }

    #[test]
    fn the_restart_of_an_agent_is_not_taken_for_a_slow_line() {
        let timeouts_after_a_gap = |started: Option<Timestamp>| {
            let mut heard = three_agents();
            for (node, second) in [("b", 102), ("a", 102), ("b", 104), ("b", 106)] {
                heard.hear(&object(node, second, ""), at(second));
            }
            let mut late = object("a", 107, "");
            late.spec.as_mut().unwrap().acquire_time = started.map(MicroTime);
            heard.hear(&late, at(107));
            heard.facts()[0].timeouts
        };
        assert!(timeouts_after_a_gap(None) > Timeouts::default(), "the same agent was late");
        assert_eq!(timeouts_after_a_gap(Some(at(106))), Timeouts::default());
    }

    #[test]
    fn a_new_controller_believes_an_absence_when_it_is_renewed() {
        let mut heard = Heard::default();
        for lease in
            [object("a", 1, ""), reporting("b", 1), reporting("c", 1), reporting("b", 1), reporting("c", 1)]
        {
            heard.hear(&lease, at(100));
        }
        assert_eq!(lives(&heard.facts(), 100), [], "the reports may be from before a power cut");
        assert!(heard.hear(&reporting("b", 2), at(101)) && heard.hear(&reporting("c", 2), at(101)));
        assert_eq!(lives(&heard.facts(), 101), [("a".into(), Failure::Dead)]);
    }

    #[test]
    fn after_an_outage_everybody_has_time_to_be_heard_again() {
        let mut heard = Heard::default();
        for node in ["a", "b", "c"] {
            assert!(heard.hear(&object(node, 1, ""), at(100)), "a node that may take VIPs from now on");
        }
        assert!(!heard.hear(&object("a", 3, ""), at(102)), "a renewal alone is no news");
        // The API was unavailable for a minute; `a` is the first agent to renew its Lease.
        assert!(heard.hear(&object("a", 60, "b"), at(160)));
        assert_eq!(judge(&heard.facts(), at(160)).0, BTreeMap::new());
        assert!(heard.facts().iter().all(|fact| fact.heard == at(160)));
        heard.forget(&object("b", 1, ""));
        assert_eq!(heard.facts().len(), 2);
    }

    #[test]
    fn an_outage_does_not_revive_a_node_that_was_silent_before() {
        let mut heard = Heard::default();
        heard.hear(&object("a", 1, ""), at(100));
        for second in 100..=110 {
            heard.hear(&object("b", second, ""), at(second));
        }
        let mute = [("a".to_owned(), Failure::Silent)];
        assert_eq!(lives(&heard.facts(), 159), mute, "while nobody is heard");
        heard.hear(&object("b", 160, ""), at(160));
        assert_eq!(lives(&heard.facts(), 160), mute, "after that");
        heard.restart(at(200));
        heard.hear(&object("a", 1, ""), at(200));
        heard.restart(at(200));
        assert_eq!(lives(&heard.facts(), 200), mute, "after a new list");
        assert_eq!(heard.facts()[0].heard, at(190), "outages do not add to its age");
        assert!(heard.hear(&object("a", 201, ""), at(201)), "it may take VIPs again");
        assert_eq!(lives(&heard.facts(), 201), []);
    }

    #[test]
    fn a_node_that_died_is_missed_though_the_clock_was_set_back() {
        let mut heard = Heard::default();
        heard.hear(&object("a", 1, ""), at(1000));
        heard.hear(&object("b", 1, ""), at(1001));
        for second in 3..12 {
            heard.hear(&object("b", second, "a"), at(second));
        }
        assert_eq!(judge(&heard.facts(), at(11)).0, BTreeMap::from([("a".into(), Failure::Dead)]));
    }

    #[test]
    fn a_network_that_a_node_cannot_serve_is_news() {
        let mut heard = Heard::default();
        let mut lease = object("a", 1, "");
        heard.hear(&lease, at(100));
        let text = r#"{"public":{"reason":"NoCarrier","message":"interface eth1 has no carrier"}}"#;
        let annotations = lease.metadata.annotations.as_mut().unwrap();
        annotations.insert(names::ANNOTATION_NETWORKS.to_owned(), text.to_owned());
        assert!(heard.hear(&lease, at(101)) && !heard.hear(&lease, at(102)));
        assert_eq!(heard.facts()[0].unserved["public"], "interface eth1 has no carrier");
        assert_eq!(heard.facts()[0].heard, at(100), "it was not renewed");
    }

    #[test]
    fn a_slow_agent_has_more_time_and_is_no_witness_of_a_stall() {
        let mut heard = Heard::default();
        for second in 0..=60 {
            heard.hear(&object("fast", second, ""), at(second));
            if second % 5 == 0 {
                heard.hear(&object("slow", second, ""), at(second));
            }
            assert!(second < 10 || heard.facts().iter().all(|fact| fact.is_current(at(second))), "{second}");
        }
        for second in 60..90 {
            assert_eq!(lives(&heard.facts(), second), [], "the controller hears nobody");
        }
        for second in 61..=72 {
            heard.hear(&object("fast", second, ""), at(second));
            assert_eq!(lives(&heard.facts(), second).is_empty(), second < 70, "{second}");
        }
    }

    #[test]
    fn a_heartbeat_that_the_server_stores_is_no_renewal_and_extends_no_timeout() {
        let stored = |second| {
            let mut lease = object("a", second, "");
            let time = format!("{:.6}", Time::from_second(second).unwrap());
            lease
                .annotations_mut()
                .extend([(ANNOTATION_STORED_AT.into(), time), (ANNOTATION_SECONDS.into(), "6".into())]);
            lease.spec.as_mut().unwrap().lease_duration_seconds = Some(16);
            lease
        };
        let mut heard = Heard::default();
        heard.hear(&stored(1), at(100));
        heard.hear(&object("b", 1, ""), at(100));
        assert!(!heard.hear(&stored(2), at(102)));
        heard.hear(&reporting("b", 2), at(102));
        assert_eq!(lives(&heard.facts(), 103), [("a".into(), Failure::Dead)]);
        let mut own = stored(2);
        own.spec = object("a", 3, "").spec;
        heard.hear(&own, at(103));
        assert_eq!(lives(&heard.facts(), 103), []);
    }

    #[test]
    fn what_is_sent_again_is_no_renewal() {
        let mut heard = Heard::default();
        heard.hear(&object("a", 1, ""), at(100));
        heard.hear(&object("b", 1, ""), at(101));
        heard.hear(&object("a", 1, "b"), at(102));
        assert_eq!(heard.facts()[0].heard, at(100));
    }
}
