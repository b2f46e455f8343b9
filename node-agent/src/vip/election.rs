//! Which VIPs this node holds. While the API answers, those that it assigns. Without it, a VIP's node and its successors
//! agree on one holder by probing the address, and exchange no other message. Pure: times are arguments.
//!
//! - A node takes a VIP that has been silent for some rounds in which other hosts answered. As with VRRP's skew time
//!   (RFC 5798, section 6.1), it waits longer for each node before it. A VIP that answers is never taken.
//! - A holder that hears nobody withdraws the VIP in fewer rounds than a successor waits. The network's failover timeout
//!   delays both.
//! - A holder that hears another host claim the VIP withdraws it: that host may have it from the API.
//! - An anycast VIP is held by its node and all successors at once. Each only decides whether its own link works.
//!
//! No result is saved. After a restart the kernel tells what this node holds, and after a boot it holds nothing.
//!
//! There is no quorum. Both halves of a split link can hold a VIP, and so can two nodes whose saved states give them
//! the same wait. Once they share a link and both agents run, one of them gives it up within 8 s. After a boot, two
//! nodes may each have saved the other as the holder. So a node that has just started may take a silent VIP although
//! its holder answers, which can bring a deleted VIP back until a server answers.
//!
//! # Reasons: VipAddress
//!
//! - `Yielded`: The node gave the VIP up, because another host answered for it while the API was unreachable.
//! - `CutOff`: The node gave the VIP up, because it reaches neither the API nor its LAN.

mod role;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_liveness::probes::rounds_in;
use litek8s_plan::{Mac, Vip};
use litek8s_protocol::reachability::Reachability;
use tokio::time::Instant;

use crate::probe_results::Round;
use crate::probe_targets::ByInterface;
use crate::vip::candidates::Candidate;
use crate::vip::connectivity::Connectivity;
use crate::vip::vips::Unusable;
use role::{Role, Standby};

/// How long a takeover outlasts its VipAddress while the API answers: the controller adopts it by replacing that.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an adopted VIP keeps its egress pods while its new VipAddress lists none.
const ENDPOINTS_TIMEOUT: Duration = Duration::from_secs(5);
/// How many nodes are probed for being in a VIP's subnet.
const MAX_NODES: usize = 16;
/// Beyond this many VIPs, those that have a holder are probed in turns, at least every `MAX_TURNS` rounds.
const VIPS_PER_ROUND: usize = 16;
const MAX_TURNS: usize = 4;

/// A change of this node's role.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Transition {
    Restored(IpAddr),
    TakenOver { address: IpAddr, from: String },
    Withdrawn(IpAddr),
}

#[derive(Debug)]
struct Entry {
    candidate: Candidate,
    role: Role,
    /// When a takeover ends that no VipAddress supports any more.
    expires: Option<Instant>,
}

impl Entry {
    fn is_held(&self) -> bool {
        matches!(self.role, Role::Holder { .. })
    }

    fn is_takeover(&self) -> bool {
        self.is_held() && self.candidate.assigned_node().is_some()
    }
}

/// This node's role for each of its candidates.
#[derive(Debug, Default)]
pub(crate) struct Election {
    entries: BTreeMap<IpAddr, Entry>,
    /// The egress pods of takeovers that were just adopted, and until when they count.
    adopted: BTreeMap<IpAddr, (BTreeSet<IpAddr>, Instant)>,
    /// The routers and nodes that are probed.
    witnesses: ByInterface,
    connectivity: Connectivity,
    rounds: usize,
}

impl Election {
    /// Starts from saved candidates. [`Self::observe`] then tells which of them this node holds.
    pub(crate) fn restore(candidates: impl IntoIterator<Item = Candidate>) -> Self {
        let entries = candidates.into_iter().map(|candidate| {
            (
                candidate.vip.address(),
                Entry { candidate, role: Role::Holder { is_confirmed: false }, expires: None },
            )
        });
        Self { entries: entries.collect(), ..Self::default() }
    }

    /// Notes that the agent did not run for so long that addresses may have expired and moved.
    pub(crate) fn suspended(&mut self) {
        for entry in self.entries.values_mut().filter(|entry| entry.is_held()) {
            entry.role = Role::Holder { is_confirmed: false };
        }
    }

    /// Gives up the VIPs that an earlier agent may have held, and that are not in the kernel.
    pub(crate) fn observe(&mut self, in_kernel: &BTreeSet<IpAddr>) {
        for (address, entry) in &mut self.entries {
            if matches!(entry.role, Role::Holder { is_confirmed: false }) && !in_kernel.contains(address) {
                entry.role = Role::Standby(Standby::unsettled());
            }
        }
    }

    /// Replaces the candidates with those of the API objects, which are current if `is_online`. A takeover lasts until
    /// its VipAddress `is_replaced`.
    pub(crate) fn update(
        &mut self,
        candidates: Vec<Candidate>,
        is_replaced: impl Fn(&Candidate) -> bool,
        is_online: bool,
        now: Instant,
    ) {
        let mut before = std::mem::take(&mut self.entries);
        let candidates: BTreeMap<_, _> = candidates.into_iter().map(|one| (one.vip.address(), one)).collect();
        for (address, candidate) in candidates {
            let is_own = candidate.assigned_node().is_none();
            // The states of earlier releases have no UIDs.
            let is_same = |old: &Candidate| {
                (old.uid == candidate.uid && old.is_anycast() == candidate.is_anycast())
                    || (is_own && old.assigned_node().is_none())
            };
            let role = match before.remove(&address) {
                Some(old) if is_own && old.is_takeover() => {
                    self.adopted.insert(address, (old.candidate.vip.endpoints, now + ENDPOINTS_TIMEOUT));
                    Role::Holder { is_confirmed: true }
                }
                Some(old) if is_same(&old.candidate) && (!is_online || old.is_takeover()) => old.role,
                Some(_) | None if is_own || candidate.is_anycast() => Role::Holder { is_confirmed: true },
                Some(_) | None => Role::Standby(Standby::default()),
            };
            self.entries.insert(address, Entry { candidate, role, expires: None });
        }
        before.retain(|_, entry| {
            entry.expires = is_online.then(|| entry.expires.unwrap_or(now + ADOPTION_TIMEOUT));
            entry.is_takeover() && !is_replaced(&entry.candidate) && entry.expires.is_none_or(|at| now < at)
        });
        self.entries.append(&mut before);
        self.adopted.retain(|_, (_, until)| now < *until);
        if is_online {
            self.connectivity = Connectivity::default();
        }
    }

    /// Lets a VIP keep its egress pods until the VipAddress that replaces its own lists some.
    pub(crate) fn carry_over(&mut self, vip: Vip, now: Instant) {
        self.adopted.insert(vip.address(), (vip.endpoints, now + ENDPOINTS_TIMEOUT));
    }

    /// When [`Self::update`] has something to end.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let takeovers = self.entries.values().filter_map(|entry| entry.expires);
        takeovers.chain(self.adopted.values().map(|(_, until)| *until)).min()
    }

    /// Chooses the routers and nodes to probe. `nodes` are the addresses of the other nodes.
    pub(crate) fn choose_witnesses(&mut self, nodes: &[IpAddr]) {
        self.witnesses.clear();
        for Entry { candidate, .. } in self.entries.values() {
            let hosts = self.witnesses.entry(candidate.vip.interface.clone()).or_default();
            hosts.extend(candidate.vip.gateway);
            hosts.extend(
                nodes.iter().filter(|node| candidate.vip.virtual_cidr.contains(*node)).take(MAX_NODES),
            );
            hosts.extend(candidate.other_nodes().flat_map(|node| &node.addresses));
        }
    }

    /// The addresses to probe in the next round.
    pub(crate) fn probes(&self) -> ByInterface {
        let mut probes = self.connectivity.probes(self.witnesses.clone());
        let turns = self.entries.len().div_ceil(VIPS_PER_ROUND).min(MAX_TURNS);
        for (number, (address, entry)) in self.entries.iter().enumerate() {
            let is_vacant = matches!(&entry.role, Role::Standby(standby) if !standby.is_held_elsewhere());
            if is_vacant || number % turns == self.rounds % turns {
                probes.entry(entry.candidate.vip.interface.clone()).or_default().insert(*address);
            }
        }
        probes
    }

    /// Whether this node has withdrawn its VIPs and hears nobody. No wait is being counted then, so rounds may be short.
    pub(crate) fn awaits_link(&self) -> bool {
        let is_idle = |entry: &Entry| {
            !entry.is_held()
                && entry.candidate.is_shared
                && !self.connectivity.is_up(&entry.candidate.vip.interface)
        };
        let is_cut_off = |entry: &Entry| matches!(&entry.role, Role::Standby(standby) if standby.was_cut_off);
        self.entries.values().all(is_idle) && self.entries.values().any(is_cut_off)
    }

    /// Records a round without the API. `is_suspect`: the hosts that this node monitors have all gone silent.
    pub(crate) fn record(&mut self, round: &Round, view: &Reachability, is_suspect: bool) -> Vec<Transition> {
        self.rounds = self.rounds.wrapping_add(1);
        self.connectivity.record(round, &self.witnesses);
        let (links, mut transitions) = (&self.connectivity, Vec::new());
        for (&address, Entry { candidate, role, .. }) in &mut self.entries {
            let interface = &candidate.vip.interface;
            match role {
                Role::Holder { .. }
                    if links.silent_rounds(interface) <= rounds_in(candidate.failover_timeout)
                        && !candidate.failover_timeout.is_zero() => {}
                Role::Holder { .. } => {
                    let may_be_taken = candidate.other_nodes().next().is_some() && links.is_lost(interface);
                    if may_be_taken || (candidate.is_shared && links.is_isolated(is_suspect)) {
                        *role = Role::Standby(Standby::cut_off());
                        transitions.push(Transition::Withdrawn(address));
                    }
                }
                Role::Standby(standby) => {
                    if standby.record(candidate, round, links.is_up(interface), view) {
                        *role = Role::Holder { is_confirmed: true };
                        transitions.push(
                            match candidate.assigned_node().filter(|_| !candidate.is_anycast()) {
                                Some(node) => Transition::TakenOver { address, from: node.name.clone() },
                                None => Transition::Restored(address),
                            },
                        );
                    }
                }
            }
        }
        transitions
    }

    /// Records that the host `other` claims an address, and returns whether this node withdraws it. It keeps what the
    /// API assigns to it right now.
    pub(crate) fn claimed(
        &mut self,
        address: IpAddr,
        other: Mac,
        macs: &BTreeMap<String, Mac>,
        is_online: bool,
    ) -> bool {
        let Some(entry) = self.entries.get_mut(&address) else { return false };
        let yields = if is_online { entry.is_takeover() } else { entry.is_held() };
        if yields {
            let lost_tie = macs.get(&entry.candidate.vip.interface).is_some_and(|own| *own > other);
            entry.role = Role::Standby(Standby::after_conflict(lost_tie));
        }
        yields
    }

    /// The VIPs to configure: those of `own` that this node holds, and its takeovers.
    pub(crate) fn select(&self, own: &[Vip]) -> Vec<Vip> {
        let mut vips: Vec<Vip> = own.iter().filter(|vip| self.why_not_held(vip).is_none()).cloned().collect();
        for vip in vips.iter_mut().filter(|vip| vip.egress && vip.endpoints.is_empty()) {
            vip.endpoints.extend(self.adopted.get(&vip.address()).into_iter().flat_map(|(pods, _)| pods));
        }
        let clash = |a: &Vip, b: &Vip| a.mark == b.mark || a.table == b.table || a.priority == b.priority;
        let taken = self.takeovers().map(|candidate| &candidate.vip);
        vips.extend(taken.filter(|taken| !own.iter().any(|own| clash(own, taken))).cloned());
        vips
    }

    pub(crate) fn why_not_held(&self, vip: &Vip) -> Option<Unusable> {
        let Role::Standby(standby) = &self.entries.get(&vip.address())?.role else { return None };
        Some(match standby.is_held_elsewhere() {
            true => {
                ("Yielded", "another host answers for the address while the API is unreachable".to_owned())
            }
            false => (
                "CutOff",
                format!("neither the API nor probes on {} show that the address is free", vip.interface),
            ),
        })
    }

    /// Whether the API or the election has given the VIP to this agent.
    pub(crate) fn is_confirmed(&self, vip: &Vip) -> bool {
        self.entries
            .get(&vip.address())
            .is_some_and(|entry| matches!(entry.role, Role::Holder { is_confirmed: true }))
    }

    /// Whether a host answers on a network of the VIPs, or no other node can have any of them.
    pub(crate) fn is_connected(&self) -> bool {
        self.connectivity.is_connected()
            || (!self.entries.is_empty() && !self.candidates().any(|one| one.is_shared))
    }

    pub(crate) fn candidates(&self) -> impl Iterator<Item = &Candidate> {
        self.entries.values().map(|entry| &entry.candidate)
    }

    /// The VIPs of other nodes that this one holds.
    pub(crate) fn takeovers(&self) -> impl Iterator<Item = &Candidate> {
        self.entries.values().filter(|entry| entry.is_takeover()).map(|entry| &entry.candidate)
    }
}

#[cfg(test)]
mod tests;
