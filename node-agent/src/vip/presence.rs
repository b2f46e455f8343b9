//! Finds out within a second that a monitored node is absent from its networks. Pure: times are arguments.
//!
//! It rests only on what kernels answer, so a stalled agent on either side proves nothing:
//!
//! - A VIP that falls silent is asked for in quick rounds, together with its node's own addresses and further VIPs,
//!   so a node that merely lost the VIP is not absent. Its own addresses are not enough: on another interface they do
//!   not answer by IPv6, or with `arp_ignore`.
//! - Rounds are counted, not time, and only those in which the router answered. So neither a pause of this agent nor
//!   the loss of its own link counts against others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_plan::Mac;
use tokio::time::Instant;

/// How long after a node's last answer it is asked again.
const QUIET: Duration = Duration::from_millis(300);
/// The interval between the rounds of questions while it does not answer.
const ROUND: Duration = Duration::from_millis(50);
/// After how many missed rounds it is absent. A shorter interruption, 0.55 s, moves nothing.
const MISSES: u32 = 11;
/// After how many rounds in a row without an answer of the router the questions end without a result.
const MOST_VOID: u32 = 8;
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
}

/// The questions since the last answer of a target.
#[derive(Debug, Clone, Copy)]
struct Silence {
    /// The hardware address that answered for the VIP.
    mac: Mac,
    /// When the next round is due; `None` after the last one.
    due: Option<Instant>,
    rounds: u32,
    missed: u32,
    /// The rounds since the router last answered.
    void: u32,
}

impl Silence {
    fn after_answer(mac: Mac, now: Instant) -> Self {
        Self { mac, due: Some(now + QUIET), rounds: 0, missed: 0, void: 0 }
    }
}

/// The presence of the monitored nodes.
#[derive(Debug, Default)]
pub(crate) struct Presence {
    /// A target has no silence until its VIP has answered once.
    targets: BTreeMap<Key, (Target, Option<Silence>)>,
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
            if address == target.vip || silence.is_some_and(|silence| silence.mac == mac) {
                *silence = Some(Silence::after_answer(mac, now));
            } else if let Some(silence) = silence.as_mut().filter(|_| address == target.router) {
                silence.void = 0;
            }
        }
    }

    /// When [`Presence::round`] has something to do.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.targets.values().filter_map(|(_, silence)| silence.as_ref()?.due).min()
    }

    /// Ends the rounds that are due, and returns the addresses to ask for in the next ones, by interface. Routers come
    /// last: when their answer has been read, a prompt answer of a node has been read too.
    pub(crate) fn round(&mut self, now: Instant) -> BTreeMap<String, Vec<IpAddr>> {
        let mut questions: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
        let (mut routers, mut ended) = (BTreeSet::new(), BTreeSet::new());
        for ((node, _), (target, silence)) in &mut self.targets {
            let is_due = |silence: &&mut Silence| silence.due.is_some_and(|due| due <= now);
            let Some(silence) = silence.as_mut().filter(is_due) else { continue };
            // The first question is for the VIP alone: it is nearly always answered.
            silence.missed += u32::from(silence.rounds > 1 && silence.void == 0);
            if silence.missed == MISSES || silence.void == MOST_VOID {
                silence.due = None;
                ended.insert(node.clone());
                continue;
            }
            let asked = questions.entry(target.interface.clone()).or_default();
            asked.push(target.vip);
            if silence.rounds > 0 {
                asked.extend(&target.addresses);
                routers.insert((target.interface.clone(), target.router));
            }
            silence.rounds += 1;
            silence.void += 1;
            silence.due = Some(now + ROUND);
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
        own.map(|(_, (_, silence))| silence.filter(|silence| silence.missed == MISSES).map(|found| found.mac))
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
