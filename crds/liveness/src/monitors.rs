//! Judges nodes by the agents that monitor their VIPs with ARP. It needs neither the mesh nor a litek8s server.
//!
//! An expired Lease shows only that an agent is silent: the kernel forwards traffic without it. While no agent renews
//! its Lease, no node is judged, except that one whose Lease had expired before stays silent. The stronger the evidence
//! of the neighbours, the less the Lease has to add for a node to be dead:
//!
//! | reported as | by one neighbour | by two |
//! | --- | --- | --- |
//! | unreachable: a VIP is silent | Lease expired | Lease overdue |
//! | absent: the whole machine is silent, the router is not | Lease overdue | Lease not renewed since |
//!
//! What a server has recorded in the Node's conditions counts too, until the node renews its Lease.

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;

use crate::timeouts::{Timeouts, after};

/// How many neighbours make a report count more than that of a single one, which may be wrong about its own link.
const QUORUM: usize = 2;

/// An agent as the observer of its Lease knows it. Times are by the observer's clock.
pub trait Monitor {
    /// Its node.
    fn node(&self) -> &str;
    /// When it last renewed its Lease.
    fn renewed(&self) -> Timestamp;
    /// Whether the observer saw that renewal. If it has only listed the Lease, the time is assumed.
    fn is_renewal_observed(&self) -> bool {
        true
    }
    /// The timeouts of that Lease.
    fn timeouts(&self) -> Timeouts;
    /// Whether a VIP of `node` does not answer its probes.
    fn finds_unreachable(&self, node: &str) -> bool;
    /// Since when it has reported that `node` answers nothing at all.
    fn absent_since(&self, node: &str) -> Option<Timestamp>;
    /// Whether it reaches `node` in the mesh; `None` if it does not probe its peers.
    fn reaches_in_mesh(&self, node: &str) -> Option<bool>;
}

/// What is wrong with a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// Its agent is silent, but its VIPs may still answer.
    Silent,
    /// It does not answer its neighbours.
    Dead,
    /// Its whole site is silent. Only a litek8s server finds that.
    CutOff,
}

/// The verdict on a node that is not healthy, with its evidence. It is displayed as a sentence about the node that
/// says who reported what.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnosis {
    /// What is wrong.
    pub failure: Failure,
    /// The monitors that report the node as absent.
    absent_for: Vec<String>,
    /// The monitors that report it only as unreachable.
    unreachable_for: Vec<String>,
    /// Whether several peers probe it in the mesh, and none reaches it.
    is_lost_to_mesh: bool,
    /// Whether the Node's conditions have the same failure.
    is_recorded: bool,
    lease: LeaseState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LeaseState {
    Current,
    Overdue,
    Expired,
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reported = |monitors: &[String], state: &str| match monitors {
            [] => None,
            [only] => Some(format!("{only} reports it {state}")),
            [others @ .., last] => Some(format!("{} and {last} report it {state}", others.join(", "))),
        };
        let lease = match self.lease {
            LeaseState::Current => "it has not renewed its Lease since",
            LeaseState::Overdue => "its Lease is overdue",
            LeaseState::Expired => "its Lease has expired",
        };
        let evidence = [
            reported(&self.absent_for, "absent"),
            reported(&self.unreachable_for, "unreachable"),
            self.is_lost_to_mesh.then(|| "no peer reaches it in the mesh".to_owned()),
            self.is_recorded.then(|| "the server has recorded its failure".to_owned()),
        ];
        let evidence: Vec<String> = evidence.into_iter().flatten().collect();
        if evidence.is_empty() {
            formatter.write_str(lease)
        } else {
            write!(formatter, "{}, and {lease}", evidence.join(", "))
        }
    }
}

/// Like [`diagnose`], by the Leases alone and without the evidence.
pub fn judge<M: Monitor>(agents: &[M], now: Timestamp) -> (BTreeMap<String, Failure>, Option<Timestamp>) {
    let (diagnoses, wake) = diagnose(agents, &BTreeMap::new(), now);
    (diagnoses.into_iter().map(|(node, diagnosis)| (node, diagnosis.failure)).collect(), wake)
}

/// Returns the nodes that are not healthy, and the time at which this may change although no Lease does. `recorded`
/// has the failures that the Nodes' conditions show.
pub fn diagnose<M: Monitor>(
    agents: &[M],
    recorded: &BTreeMap<String, Failure>,
    now: Timestamp,
) -> (BTreeMap<String, Diagnosis>, Option<Timestamp>) {
    let current: Vec<&M> = agents.iter().filter(|agent| now < overdue_at(*agent)).collect();
    let newest = agents.iter().map(M::renewed).max().unwrap_or(now);
    let (mut diagnoses, mut wake) = (BTreeMap::new(), None);
    for agent in agents {
        let node = agent.node();
        let (overdue, expiry) = (overdue_at(agent), after(agent.renewed(), agent.timeouts().expiry()));
        let lease = match (now >= overdue, now >= expiry) {
            (_, true) => LeaseState::Expired,
            (true, false) => LeaseState::Overdue,
            (false, false) => LeaseState::Current,
        };
        let others = || current.iter().copied().filter(|other| other.node() != node);
        let (absent_for, unreachable_for): (Vec<&M>, Vec<&M>) = others()
            .filter(|other| other.finds_unreachable(node))
            .partition(|other| other.absent_since(node).is_some());
        let absences = absent_for.iter().filter_map(|other| other.absent_since(node));
        let since_renewal = absences.filter(|since| agent.renewed() <= *since).count();
        let is_absent = since_renewal >= QUORUM || (since_renewal > 0 && is_lost_to_mesh(others(), node));
        let is_suspect = !absent_for.is_empty() || unreachable_for.len() >= QUORUM;
        let is_dead = is_absent
            || (lease >= LeaseState::Overdue && is_suspect)
            || (lease == LeaseState::Expired && !unreachable_for.is_empty());
        // Unless another renewal was seen meanwhile, the silence may be the observer's own.
        let is_silent = lease == LeaseState::Expired
            && (newest >= expiry || others().any(|other| other.renewed() >= overdue));
        let recorded = recorded.get(node).copied().filter(|failure| !is_overruled(*failure, agent, lease));
        let failure =
            if is_dead { Some(Failure::Dead) } else { recorded.or(is_silent.then_some(Failure::Silent)) };
        if let Some(failure) = failure {
            let names = |monitors: &[&M]| monitors.iter().map(|monitor| monitor.node().to_owned()).collect();
            let diagnosis = Diagnosis {
                failure,
                absent_for: names(&absent_for),
                unreachable_for: names(&unreachable_for),
                is_lost_to_mesh: is_lost_to_mesh(others(), node),
                is_recorded: recorded == Some(failure),
                lease,
            };
            diagnoses.insert(node.to_owned(), diagnosis);
        }
        let times = [wake, Some(expiry), is_suspect.then_some(overdue)];
        wake = times.into_iter().flatten().filter(|time| *time > now).min();
    }
    (diagnoses, wake)
}

fn overdue_at(agent: &impl Monitor) -> Timestamp {
    after(agent.renewed(), agent.timeouts().overdue())
}

/// Whether the agent's last renewal is newer than a failure in its Node's conditions.
fn is_overruled(recorded: Failure, agent: &impl Monitor, lease: LeaseState) -> bool {
    agent.is_renewal_observed()
        && match recorded {
            // A kubelet may be silent beside a live agent.
            Failure::Silent => lease != LeaseState::Expired,
            Failure::Dead | Failure::CutOff => lease == LeaseState::Current,
        }
}

/// Whether several peers probe the node in the mesh, and none reaches it. That replaces a second monitor, which a
/// VipNetwork of two nodes lacks.
fn is_lost_to_mesh<'a, M: Monitor + 'a>(others: impl Iterator<Item = &'a M>, node: &str) -> bool {
    let reports: Vec<bool> = others.filter_map(|other| other.reaches_in_mesh(node)).collect();
    reports.len() >= QUORUM && !reports.contains(&true)
}
