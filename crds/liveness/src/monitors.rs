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

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::timeouts::{Timeouts, after};

/// How many neighbours make a report count more than that of a single one, which may be wrong about its own link.
const WITNESSES: usize = 2;

/// An agent as the observer of its Lease knows it. Times are by the observer's clock.
pub trait Monitor {
    /// Its node.
    fn node(&self) -> &str;
    /// When it last renewed its Lease.
    fn renewed(&self) -> Timestamp;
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
#[non_exhaustive]
pub enum Failure {
    /// Its agent is silent, but its VIPs may still answer.
    Silent,
    /// It does not answer its neighbours.
    Dead,
}

/// Returns the nodes that are not healthy, and the time at which this may change although no Lease does.
pub fn judge<M: Monitor>(agents: &[M], now: Timestamp) -> (BTreeMap<String, Failure>, Option<Timestamp>) {
    let overdue_at = |agent: &M| after(agent.renewed(), agent.timeouts().overdue());
    let current: Vec<&M> = agents.iter().filter(|agent| now < overdue_at(agent)).collect();
    let newest = agents.iter().map(M::renewed).max().unwrap_or(now);
    let (mut failures, mut wake) = (BTreeMap::new(), None);
    for agent in agents {
        let node = agent.node();
        let (overdue, expiry) = (overdue_at(agent), after(agent.renewed(), agent.timeouts().expiry()));
        let others = || current.iter().copied().filter(|other| other.node() != node);
        let witnesses: Vec<&M> = others().filter(|other| other.finds_unreachable(node)).collect();
        let absences = || witnesses.iter().filter_map(|other| other.absent_since(node));
        let monitors = absences().filter(|since| agent.renewed() <= *since).count();
        let is_absent = monitors >= WITNESSES || (monitors > 0 && is_lost_to_mesh(others(), node));
        let is_suspect = witnesses.len() >= WITNESSES || absences().next().is_some();
        // Unless another renewal was seen meanwhile, the silence may be the observer's own.
        let is_observed = || newest >= expiry || others().any(|other| other.renewed() >= overdue);
        if is_absent || (now >= overdue && is_suspect) || (now >= expiry && !witnesses.is_empty()) {
            failures.insert(node.to_owned(), Failure::Dead);
        } else if now >= expiry && is_observed() {
            failures.insert(node.to_owned(), Failure::Silent);
        }
        let times = [wake, Some(expiry), is_suspect.then_some(overdue)];
        wake = times.into_iter().flatten().filter(|time| *time > now).min();
    }
    (failures, wake)
}

/// Whether several peers probe the node in the mesh, and none reaches it. That replaces a second monitor, which a
/// VipNetwork of two nodes lacks.
fn is_lost_to_mesh<'a, M: Monitor + 'a>(others: impl Iterator<Item = &'a M>, node: &str) -> bool {
    let reports: Vec<bool> = others.filter_map(|other| other.reaches_in_mesh(node)).collect();
    reports.len() >= WITNESSES && !reports.contains(&true)
}
