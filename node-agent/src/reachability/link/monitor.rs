//! Finds the monitored nodes that have failed, and whether this node is isolated. It relies only on what kernels
//! answer, so a stalled agent on either side proves nothing. Pure: times are arguments.
//!
//! - A node is *unreachable* when its VIPs have missed three regular rounds in which this node was connected.
//! - A node is *absent* when none of its addresses answers the quick rounds of a [`Silence`], while the router does. So
//!   a node that has merely lost the VIP is not absent. Its own addresses alone would not show that: if they are on
//!   another interface, they do not answer by IPv6 or with `arp_ignore`.
//!
//! If a node's own addresses never answer on the VipNetwork, it is found absent when all of its probed VIPs go silent.
//! A node whose link fails without losing its carrier, and which still reaches the API, loses its VIPs only if two
//! monitors find it absent and the controller acts before its next renewal.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_kernel::Claim;
use litek8s_liveness::MonitorReport;
use litek8s_liveness::probes::{REPORT_DURATION, rounds_in};
use litek8s_plan::Mac;
use tokio::time::Instant;

use super::routers::RouterTable;
use crate::probe_results::{MonitoredNode, VipProbe, VipProbes};
use crate::probe_targets::{NodeOnNetwork, Probe, VipTarget, VipTargets};
use crate::reachability::silence::{Silence, Verdict};

/// After how many missed regular rounds a node is unreachable.
const UNREACHABLE_AFTER_ROUNDS: u32 = 3;

/// What the regular rounds show about one host.
#[derive(Debug, Clone, Copy, Default)]
struct Record {
    has_answered: bool,
    /// The rounds since its last answer, including the current one.
    missed: u32,
    /// How many of those it missed while this node was disconnected. They do not count against the host.
    excused: u32,
}

impl Record {
    const ANSWERED: Self = Self { has_answered: true, missed: 0, excused: 0 };

    /// Whether it has answered in the current round or the one before.
    fn is_answering(self) -> bool {
        self.has_answered && self.missed <= 1
    }
}

/// One node on one VipNetwork.
#[derive(Debug)]
struct Monitored {
    target: VipTarget,
    record: Record,
    /// The hardware address that last answered for the VIP, and the quick rounds since. They end with a verdict.
    last_answer: Option<(Mac, Silence)>,
}

impl Monitored {
    /// The quick rounds, if they are running.
    fn silence(&self) -> Option<Silence> {
        self.last_answer.map(|(_, silence)| silence).filter(|silence| silence.verdict.is_none())
    }
}

/// The state of the monitored nodes and of the routers.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    pub(super) routers: RouterTable,
    nodes: BTreeMap<NodeOnNetwork, Monitored>,
    /// The routers that serve as reference hosts, by VipNetwork. Their answers show that this node is connected.
    references: BTreeMap<String, (Probe, Record)>,
    is_only_candidate: bool,
    /// The unreachable nodes, with the time at which that was last confirmed.
    unreachable: BTreeMap<String, Instant>,
    /// The absent nodes, with the time of that verdict and their hardware addresses.
    absent: BTreeMap<String, (Instant, Vec<Mac>)>,
}

impl Monitor {
    /// Adds the nodes and routers that are not probed yet, and returns their first probes.
    pub(crate) fn add_targets(&mut self, targets: &VipTargets) -> Vec<Probe> {
        let mut probes = Vec::new();
        for (key, target) in &targets.nodes {
            self.nodes.entry(key.clone()).or_insert_with(|| {
                probes.push(target.vip.clone());
                Monitored { target: target.clone(), record: Record::default(), last_answer: None }
            });
        }
        for (network, router) in &targets.routers {
            self.references.entry(network.clone()).or_insert_with(|| {
                let has_answered = self.routers.answers(router);
                probes.extend((!has_answered).then(|| router.clone()));
                (router.clone(), Record { has_answered, ..Record::default() })
            });
        }
        probes
    }

    /// Replaces the targets. Those that have not changed keep their state.
    pub(crate) fn set_targets(&mut self, targets: &VipTargets) {
        self.nodes.retain(|key, node| {
            let same = targets.nodes.get(key).filter(|target| target.vip.address == node.target.vip.address);
            let Some(target) = same else { return false };
            if target.uid != node.target.uid {
                node.record = Record::default();
            }
            node.last_answer = node.last_answer.filter(|_| target.can_be_absent);
            node.target.clone_from(target);
            true
        });
        self.references.retain(|network, (router, _)| targets.routers.get(network) == Some(router));
        self.is_only_candidate = targets.is_only_candidate;
        self.add_targets(targets);
    }

    /// Whether there is nothing to probe or to report, so that no rounds are needed.
    pub(super) fn is_idle(&self) -> bool {
        self.routers.is_empty()
            && self.nodes.is_empty()
            && self.references.is_empty()
            && self.unreachable.is_empty()
            && self.absent.is_empty()
    }

    /// Records a host's claim to an address.
    pub(crate) fn record(&mut self, claim: Claim, now: Instant) {
        let Claim { address, mac, .. } = claim;
        self.routers.record(claim);
        for (_, record) in self.references.values_mut().filter(|(router, _)| router.address == address) {
            *record = Record::ANSWERED;
        }
        self.absent.retain(|_, (_, macs)| !macs.contains(&mac));
        for ((node, network), Monitored { target, record, last_answer }) in &mut self.nodes {
            let is_vip = address == target.vip.address;
            if is_vip {
                *record = Record::ANSWERED;
                self.unreachable.remove(node);
            }
            if target.can_be_absent && (is_vip || last_answer.is_some_and(|(known, _)| known == mac)) {
                *last_answer = Some((mac, Silence::after_answer(now).extended_by(target.failover_timeout)));
            } else if let Some((_, silence)) = last_answer
                && self.references.get(network).is_some_and(|(router, _)| router.address == address)
            {
                silence.witness_answered();
            }
        }
    }

    /// Ends the regular round, and returns the probes of the next one. They include each router once at most, and
    /// none that `is_probed` for the election.
    pub(crate) fn round(&mut self, now: Instant, is_probed: impl Fn(&Probe) -> bool) -> Vec<Probe> {
        let networks = self.nodes.keys().map(|(_, network)| network);
        let disconnected: BTreeSet<String> =
            networks.filter(|name| self.is_disconnected(name)).cloned().collect();
        let (mut probes, mut is_silent) = (Vec::new(), BTreeMap::new());
        for ((node, network), Monitored { target, record, .. }) in &mut self.nodes {
            if disconnected.contains(network) {
                record.excused = record.missed;
            }
            let router_answers =
                self.references.get(network).is_some_and(|(_, router)| router.is_answering());
            let is_expected = record.has_answered || (target.may_be_dead && router_answers);
            let limit = UNREACHABLE_AFTER_ROUNDS.saturating_add(rounds_in(target.failover_timeout));
            *is_silent.entry(node).or_insert(true) &= is_expected && record.missed - record.excused >= limit;
            record.missed = record.missed.saturating_add(1);
            probes.push(target.vip.clone());
        }
        let silent = is_silent.into_iter().filter(|(_, is_silent)| *is_silent);
        self.unreachable.extend(silent.map(|(node, _)| (node.clone(), now)));
        let mut routers = BTreeSet::from_iter(self.routers.round());
        for (router, record) in self.references.values_mut() {
            record.missed = record.missed.saturating_add(1);
            routers.insert(router.clone());
        }
        probes.extend(routers.into_iter().filter(|router| !is_probed(router)));
        probes
    }

    /// Whether several hosts on a network used to answer, and none does now.
    fn is_disconnected(&self, network: &str) -> bool {
        let nodes = self.nodes.iter().filter(|((_, name), _)| name == network).map(|(_, node)| node.record);
        let router = self.references.get(network).map(|(_, record)| *record);
        let known: Vec<Record> = nodes.chain(router).filter(|record| record.has_answered).collect();
        known.len() > 1 && !known.iter().any(|record| record.is_answering())
    }

    /// Discards the regular rounds on an interface that could not send, so that they do not count as missed.
    pub(super) fn discard(&mut self, interface: &str) {
        for node in self.nodes.values_mut().filter(|node| node.target.vip.interface == interface) {
            node.record = Record::default();
        }
        for (_, record) in self.references.values_mut().filter(|(router, _)| router.interface == interface) {
            record.missed = 0;
        }
    }

    /// How many VIPs that used to answer have not answered in the current regular round.
    pub(super) fn missed_probes(&self) -> u64 {
        self.nodes.values().map(|node| u64::from(node.record.has_answered && node.record.missed > 0)).sum()
    }

    /// When the next quick round is due.
    pub(crate) fn quick_round_due(&self) -> Option<Instant> {
        self.nodes.values().filter_map(Monitored::silence).map(|silence| silence.due).min()
    }

    /// Ends the quick rounds that are due, and returns the probes of the next ones. Routers come last: when their
    /// answer has been read, a prompt answer of a node has been read too.
    pub(crate) fn quick_round(&mut self, now: Instant) -> Vec<Probe> {
        let (mut probes, mut routers, mut ended) = (Vec::new(), BTreeSet::new(), Vec::new());
        for ((node, network), Monitored { target, last_answer, .. }) in &mut self.nodes {
            let Some((_, silence)) = last_answer else { continue };
            if silence.verdict.is_some() || silence.due > now {
                continue;
            }
            silence.next_round(now);
            if silence.verdict.is_some() {
                ended.push(node.clone());
                continue;
            }
            probes.push(target.vip.clone());
            if silence.is_suspect() {
                let others = target.other_addresses.iter();
                probes.extend(others.map(|address| Probe::new(&target.vip.interface, *address)));
                routers.extend(self.references.get(network).map(|(router, _)| router.clone()));
            }
        }
        for node in ended {
            if let Some(macs) = self.absent_everywhere(&node) {
                self.absent.insert(node, (now, macs));
            }
        }
        probes.extend(routers);
        probes
    }

    /// The node's hardware addresses, if it is absent from all of its networks.
    fn absent_everywhere(&self, node: &str) -> Option<Vec<Mac>> {
        let answers = self.nodes.iter().filter(|((name, _), _)| name == node).map(|(_, one)| one.last_answer);
        let mac = |(mac, silence): (Mac, Silence)| (silence.verdict == Some(Verdict::Absent)).then_some(mac);
        answers.map(|answer| answer.and_then(mac)).collect()
    }

    /// Whether no node or router answers any more, after at least one did. A node whose VIPs cannot move never counts
    /// as isolated: giving them up would only fail its clients while the router restarts.
    pub(crate) fn is_isolated(&self) -> bool {
        let routers = || self.references.values().map(|(_, record)| *record);
        let records = || self.nodes.values().map(|node| node.record).chain(routers());
        records().any(|record| record.has_answered)
            && records().all(|record| record.missed > UNREACHABLE_AFTER_ROUNDS)
            && !self.is_only_candidate
    }

    /// Drops the verdicts that have expired, and reports the others. An isolated node cannot judge any node.
    pub(crate) fn report(&mut self, now: Instant) -> MonitorReport {
        self.unreachable.retain(|_, since| now < *since + REPORT_DURATION);
        self.absent.retain(|_, (since, _)| now < *since + REPORT_DURATION);
        let mut report = MonitorReport::default();
        if !self.is_isolated() {
            report.absent = self.absent.keys().cloned().collect();
            report.unreachable = self.unreachable.keys().chain(&report.absent).cloned().collect();
        }
        report
    }

    /// The result for each node that is in `report`, or has answered within about a second.
    pub(super) fn results(&self, report: &MonitorReport) -> VipProbes {
        let failed = |probe| move |node: &String| (node.clone(), MonitoredNode { probe, address: None });
        let present =
            self.nodes.iter().filter(|(_, one)| one.silence().is_some_and(|silence| !silence.is_overdue()));
        let present = present.map(|((node, _), one)| {
            (node.clone(), MonitoredNode { probe: VipProbe::Answered, address: one.target.node_address })
        });
        // A later entry for a node replaces an earlier one.
        let silent = report.unreachable.iter().map(failed(VipProbe::Silent));
        silent.chain(present).chain(report.absent.iter().map(failed(VipProbe::Absent))).collect()
    }
}

#[cfg(test)]
mod tests;
