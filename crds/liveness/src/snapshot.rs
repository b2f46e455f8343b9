//! Judges a node by one list of the agents' Leases, for a command that has seen no renewal. The ages depend on the
//! nodes' clocks, so it never calls a node dead, and nothing acts on the result.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use litek8s_protocol::failover::ANNOTATION_LAN_PEERS;

use crate::report::{Report, names};
use crate::timeouts::Timeouts;

/// By how much the clocks of a node and of the reader may differ.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(4);

/// One agent's Lease.
#[derive(Debug)]
pub struct Agent {
    /// Its `renewTime`.
    pub renewed: Timestamp,
    age: SignedDuration,
    timeouts: Timeouts,
    report: Option<Report>,
    lan_peers: String,
}

impl Agent {
    /// Reads a Lease at `now`.
    pub fn new(
        annotations: &BTreeMap<String, String>,
        renewed: Timestamp,
        timeouts: Timeouts,
        now: Timestamp,
    ) -> Self {
        Self {
            renewed,
            age: now.duration_since(renewed).max(SignedDuration::ZERO),
            timeouts,
            report: Report::parse(annotations),
            lan_peers: annotations.get(ANNOTATION_LAN_PEERS).cloned().unwrap_or_default(),
        }
    }

    /// The peers that were last seen on a LAN of its node.
    pub fn lan_peers(&self) -> impl Iterator<Item = &str> {
        names(&self.lan_peers)
    }

    fn is_silent(&self) -> bool {
        self.age > self.timeouts.expiry() + CLOCK_SKEW
    }

    fn reaches(&self, node: &str) -> Option<bool> {
        self.report.as_ref().map(|report| !report.unreachable.contains(node))
    }
}

/// What the peers say of a node whose agent is silent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Silence<'a> {
    /// This peer still reaches the machine.
    ReachedBy(&'a str),
    /// No peer reaches it.
    Unreachable,
    /// No peer reports on it.
    Unobserved,
}

/// `None` if the Leases show nothing wrong with the node. Peers probe it only if it is `in_mesh`.
pub fn judge<'a>(agents: &'a BTreeMap<String, Agent>, node: &str, in_mesh: bool) -> Option<Silence<'a>> {
    let own = agents.get(node).filter(|own| own.age > own.timeouts.overdue())?;
    // Peers that failed together with the node have no report that new.
    let max_age = own.age - own.timeouts.overdue();
    let witnesses = agents.iter().filter(|(_, peer)| in_mesh && !peer.is_silent() && peer.age <= max_age);
    let reports: Vec<(&str, bool)> =
        witnesses.filter_map(|(peer, agent)| Some((peer.as_str(), agent.reaches(node)?))).collect();
    if let Some(&(peer, _)) = reports.iter().find(|(_, reaches)| *reaches) {
        return own.is_silent().then_some(Silence::ReachedBy(peer));
    }
    // An agent that has itself reported the loss of these peers outlived it: only its clock may be behind.
    if reports.iter().any(|(peer, _)| own.is_silent() || own.reaches(peer) != Some(false)) {
        return Some(Silence::Unreachable);
    }
    own.is_silent().then_some(Silence::Unobserved)
}
