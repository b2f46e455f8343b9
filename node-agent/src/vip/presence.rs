//! Finds out within a second that a monitored node is absent from its networks. Pure: times are arguments.
//!
//! It rests only on what kernels answer, so a stalled agent on either side proves nothing:
//!
//! - A VIP that falls silent is asked for in quick rounds, together with its node's own addresses and further VIPs,
//!   so a node that merely lost the VIP is not absent. Its own addresses are not enough: on another interface they do
//!   not answer by IPv6, or with `arp_ignore`.
//! - The witness of its [`Silence`] is the network's router.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_plan::Mac;
use tokio::time::Instant;

use crate::silence::{Silence, Verdict};

/// How long a node is reported as absent. Its Lease has expired by then.
const REPORTED: Duration = Duration::from_secs(10);

/// A node and a VipNetwork.
pub(crate) type Key = (String, String);

/// What to ask for to reach one node on one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// This node's interface in the network.
    pub(crate) interface: String,
    pub(crate) router: IpAddr,
    /// One of the node's VIPs.
    pub(crate) vip: IpAddr,
    /// The node's own addresses, and some of its other VIPs in the network.
    pub(crate) addresses: Vec<IpAddr>,
    /// That of the VipNetwork.
    pub(crate) failover_timeout: Duration,
}

/// The hardware address that last answered for a target, and the rounds since. They end with a verdict.
type LastAnswer = (Mac, Silence);

/// The presence of the monitored nodes.
#[derive(Debug, Default)]
pub(crate) struct Presence {
    /// A target has no silence until its VIP has answered once.
    targets: BTreeMap<Key, (Target, Option<LastAnswer>)>,
    /// The absent nodes, with the time of that result and their hardware addresses.
    absent: BTreeMap<String, (Instant, Vec<Mac>)>,
}

impl Presence {
    /// Replaces the targets. Those with the same VIP as before keep their state.
    pub(crate) fn monitor(&mut self, targets: BTreeMap<Key, Target>) {
        let before = std::mem::take(&mut self.targets);
        for (key, target) in targets {
            let same = before.get(&key).filter(|(known, _)| known.vip == target.vip);
            let silence = same.and_then(|(_, silence)| *silence);
            self.targets.insert(key, (target, silence));
        }
    }

    /// Records that the host with this hardware address claimed an address.
    pub(crate) fn heard(&mut self, address: IpAddr, mac: Mac, now: Instant) {
        self.absent.retain(|_, (_, macs)| !macs.contains(&mac));
        for (target, silence) in self.targets.values_mut() {
            if address == target.vip || silence.is_some_and(|(known, _)| known == mac) {
                *silence = Some((mac, Silence::after_answer(now).extended_by(target.failover_timeout)));
            } else if let Some((_, silence)) = silence.as_mut().filter(|_| address == target.router) {
                silence.witness_answered();
            }
        }
    }

    /// When [`Presence::round`] has something to do.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.undecided().map(|(_, silence)| silence.due).min()
    }

    /// The nodes that have answered within the last second or so.
    pub(crate) fn present(&self) -> impl Iterator<Item = &String> {
        self.undecided().filter(|(_, silence)| !silence.is_overdue()).map(|(node, _)| node)
    }

    fn undecided(&self) -> impl Iterator<Item = (&String, Silence)> {
        let all = self.targets.iter().filter_map(|((node, _), (_, last))| Some((node, last.as_ref()?.1)));
        all.filter(|(_, silence)| silence.verdict.is_none())
    }

    /// Ends the rounds that are due, and returns the addresses to ask for in the next ones, by interface. Routers come
    /// last: when their answer has been read, a prompt answer of a node has been read too.
    pub(crate) fn round(&mut self, now: Instant) -> BTreeMap<String, Vec<IpAddr>> {
        let mut questions: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
        let (mut routers, mut ended) = (BTreeSet::new(), BTreeSet::new());
        for ((node, _), (target, silence)) in &mut self.targets {
            let Some((_, silence)) = silence else { continue };
            if silence.verdict.is_some() || silence.due > now {
                continue;
            }
            silence.next_round(now);
            if silence.verdict.is_some() {
                ended.insert(node.clone());
                continue;
            }
            let asked = questions.entry(target.interface.clone()).or_default();
            asked.push(target.vip);
            if silence.is_suspect() {
                asked.extend(&target.addresses);
                routers.insert((target.interface.clone(), target.router));
            }
        }
        for (interface, router) in routers {
            questions.entry(interface).or_default().push(router);
        }
        for node in ended {
            if let Some(macs) = self.missed_everywhere(&node) {
                self.absent.insert(node, (now, macs));
            }
        }
        questions
    }

    /// The node's hardware addresses, if it has missed enough rounds on all of its networks.
    fn missed_everywhere(&self, node: &str) -> Option<Vec<Mac>> {
        let own = self.targets.iter().filter(|((name, _), _)| name == node);
        own.map(|(_, (_, silence))| {
            silence.filter(|(_, silence)| silence.verdict == Some(Verdict::Absent)).map(|(mac, _)| mac)
        })
        .collect()
    }

    /// The nodes to report as absent.
    pub(crate) fn absent(&mut self, now: Instant) -> BTreeSet<String> {
        self.absent.retain(|_, (since, _)| now < *since + REPORTED);
        self.absent.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests;
