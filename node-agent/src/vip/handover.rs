//! Lets clients' TCP connections outlive the move of their VIP.
//!
//! ```text
//! client ─► holder ─► former holder ─► pod          the former holder has the conntrack entry
//! client ◄─────────── former holder ◄─ pod
//! ```
//!
//! - A node *drains* a VIP that has left: it keeps the open connections, routes their replies, and broadcasts a list of
//!   them on the VIP's link.
//! - The holder forwards exactly the listed connections, each straight to its node, however often the VIP has moved.
//! - In a *grace period* a new holder drops the segments that it does not know: the former holder may only be silent.
//!   Afterwards it makes their clients send again at once. Those segments reach an endpoint, which resets them.
//! - The same happens to the listed connections of a former holder that falls silent, also to the idle ones.
//!
//! None of it needs the API, and none of its failures keeps a VIP from moving.
//!
//! Both nodes must be on one link that lets them send with a client's or the VIP's source address, and the Service
//! proxy must use conntrack. A former holder without an IPv4 address on the link sends ARP requests from another of its
//! addresses, which the router has to answer. Draining needs two free values of the mark mask. Like ARP, the lists are
//! not authenticated, so a host on the link can draw a connection's packets to itself.

mod former_holders;
mod report;
mod ruleset;
mod timers;
mod waiting;

mod abandoned;
mod forwarder;
mod forwarding_tables;
mod reporter;
mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::SystemTime;

use litek8s_plan::{Contest, Facts, Observed, Plan, Vip};
use tokio::time::Instant;

use forwarder::{Held, HeldVip};
pub(crate) use forwarding_tables::ForwardingTables;
use reporter::{Draining, Source};
pub(crate) use ruleset::{Ruleset, TABLE, draining, in_grace};
pub(crate) use tasks::{HandoverTasks, Notice};
use timers::GracePeriods;
pub(crate) use timers::{Drain, History, LastHolder, Release};

/// The state of all handovers of this node. Pure: times are arguments.
#[derive(Debug, Default)]
pub(crate) struct Handovers {
    /// The VIPs on this node's interfaces. One that has to leave has no VipAddress any more.
    present: BTreeMap<IpAddr, Vip>,
    drains: BTreeMap<IpAddr, Drain>,
    grace: GracePeriods,
    /// The VIPs that an earlier agent held or drained, each with its interface, until the first plan.
    inherited: BTreeMap<IpAddr, String>,
    /// Whether an earlier agent was in a handover, and this one has yet to receive the reports.
    is_resuming: bool,
    /// The VIPs whose connections ended with a reboot, each with its interface, until that has been reported.
    lost: BTreeMap<IpAddr, String>,
    lost_since: Option<SystemTime>,
    /// What the tasks have to forward, and to report on.
    held: Held,
    draining: Draining,
}

impl Handovers {
    /// Continues from the VIPs that an earlier agent may have held, and from its drains. `lost` are those of an earlier
    /// boot, each with its interface.
    pub(crate) fn restore(
        vips: impl Iterator<Item = Vip>,
        drains: impl Iterator<Item = Drain>,
        lost: BTreeMap<IpAddr, String>,
    ) -> Self {
        Self {
            present: vips.map(|vip| (vip.address(), vip)).collect(),
            drains: drains.map(|drain| (drain.vip.address(), drain)).collect(),
            lost,
            ..Self::default()
        }
    }

    /// Records what an earlier agent has left in the kernel.
    pub(crate) fn inherit(&mut self, vips: BTreeMap<IpAddr, String>, was_in_handover: bool) {
        (self.inherited, self.is_resuming) = (vips, was_in_handover);
    }

    /// Drains the inherited VIPs that the first plan does not keep. `listed` returns what the API says of a VIP on an
    /// interface, in case the saved state says nothing.
    pub(crate) fn drain_inherited(
        &mut self,
        plan: &Plan,
        clock: SystemTime,
        listed: impl Fn(IpAddr, String) -> Option<Vip>,
    ) {
        for (address, interface) in std::mem::take(&mut self.inherited) {
            if !plan.desired.addresses.keys().any(|key| key.address.addr() == address)
                && let Some(vip) = self.present.remove(&address).or_else(|| listed(address, interface))
            {
                self.drains.entry(address).or_insert_with(|| Drain::new(vip, clock));
            }
        }
    }

    /// Begins the drains and grace periods that a plan needs, before it is applied. `exclusive` are the VIPs that one
    /// node holds at a time, each with what is known of its former holders.
    pub(crate) fn begin(
        &mut self,
        facts: &Facts,
        plan: &Plan,
        observed: &Observed,
        exclusive: &BTreeMap<IpAddr, History>,
        now: Instant,
        clock: SystemTime,
    ) {
        let [before, after] = [&observed.addresses, &plan.desired.addresses]
            .map(|addresses| addresses.keys().map(|key| key.address.addr()).collect::<BTreeSet<_>>());
        self.present.retain(|address, _| before.contains(address) && !after.contains(address));
        for (address, vip) in &self.present {
            self.drains.entry(*address).or_insert_with(|| Drain::new(vip.clone(), clock));
        }
        let mut held = Held::default();
        held.macs.extend(facts.interfaces.values().filter_map(|interface| interface.mac));
        for vip in facts.vips.iter().filter(|vip| plan.accepts(&vip.name) && after.contains(&vip.address())) {
            let address = vip.address();
            let Some(history) =
                exclusive.get(&address).filter(|_| facts.interfaces.contains_key(&vip.interface))
            else {
                continue;
            };
            let arrives = !before.contains(&address)
                && (history.last_holder.is_some() || self.drains.contains_key(&address));
            if let Some(Contest::Claimed(other)) = facts.contested.get(&vip.name)
                && let Some(deadline) = history.claim_deadline(now)
            {
                // While two nodes have the address, each may get segments of the other's connections.
                self.grace.begin(address, LastHolder::Known(*other), deadline);
            } else if arrives || self.is_resuming {
                self.grace.begin(
                    address,
                    history.last_holder.unwrap_or(LastHolder::Unknown),
                    history.deadline(now),
                );
            }
            for (name, interface) in ruleset::arrival_interfaces(facts, vip) {
                let held_vip =
                    HeldVip { interface: name.clone(), failover_timeout: history.failover_timeout };
                held.vips.insert((interface.index, address), held_vip);
            }
            self.present.insert(address, vip.clone());
        }
        self.is_resuming = false;
        self.lost.retain(|vip, _| !after.contains(vip));
        held.in_grace.extend(self.grace.vips());
        // A VIP that leaves is forwarded for as long as its address would answer with resets.
        held.vips.extend(
            self.held.vips.extract_if(.., |(_, vip), _| before.contains(vip) && !after.contains(vip)),
        );
        self.held = held;
    }

    /// Ends what is over once the node has exactly the addresses `here`. Returns the VIPs whose connections have to be
    /// deleted. `placed` are the VIPs of all nodes, if the API tells them.
    pub(crate) fn finish(
        &mut self,
        facts: &Facts,
        here: &BTreeSet<IpAddr>,
        observed: &Observed,
        placed: Option<BTreeSet<IpAddr>>,
        now: Instant,
        clock: SystemTime,
    ) -> Vec<IpAddr> {
        self.held.vips.retain(|(_, vip), _| here.contains(vip));
        self.grace.expire(|vip| here.contains(vip), now);
        self.held.in_grace = self.grace.vips().copied().collect();
        self.drains.retain(|vip, _| !here.contains(vip));
        let marks = self.ruleset(facts, observed).marks;
        let expired = self.drains.extract_if(.., |vip, drain| {
            let is_unplaced = placed.as_ref().is_some_and(|placed| !placed.contains(vip));
            drain.has_expired(is_unplaced, now, clock) || !marks.contains_key(vip)
        });
        let expired: Vec<IpAddr> = expired.map(|(vip, _)| vip).collect();
        self.report(facts, clock);
        expired
    }

    /// Notes that the VIP has had a VipAddress since the last [`Self::finish`].
    pub(crate) fn placed(&mut self, vip: IpAddr) {
        if let Some(drain) = self.drains.get_mut(&vip) {
            drain.unplaced_deadline = None;
        }
    }

    /// Takes a [`Notice::Released`], and returns whether a grace period ends sooner.
    pub(crate) fn released(&mut self, release: Release, now: Instant) -> bool {
        self.grace.shorten(release, now)
    }

    /// Takes a [`Notice::Drained`], and returns whether it ends a drain.
    pub(crate) fn drained(&mut self, vip: IpAddr, released: SystemTime) -> bool {
        if self.lost.remove(&vip).is_some() && !self.drains.contains_key(&vip) {
            self.draining.vips.remove(&vip);
        }
        self.drains.get(&vip).is_some_and(|drain| drain.released == released)
            && self.drains.remove(&vip).is_some()
    }

    pub(crate) fn drains(&self) -> &BTreeMap<IpAddr, Drain> {
        &self.drains
    }

    /// The VIPs that drain, and those that are in their grace period.
    pub(crate) fn vips(&self) -> (Vec<&Vip>, Vec<&Vip>) {
        let draining = self.drains.values().map(|drain| &drain.vip);
        (draining.collect(), self.grace.vips().filter_map(|vip| self.present.get(vip)).collect())
    }

    /// When [`Self::finish`] has something to end. The regular passes are frequent enough for a drain's own timeout.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.drains.values().filter_map(|drain| drain.unplaced_deadline).chain(self.grace.deadline()).min()
    }

    pub(crate) fn ruleset(&self, facts: &Facts, observed: &Observed) -> Ruleset {
        let (draining, in_grace) = self.vips();
        Ruleset::new(facts, observed, &draining, &in_grace)
    }

    /// Has the drains reported. Their addresses must be gone: another node may add one when it reads the report.
    pub(crate) fn report(&mut self, facts: &Facts, clock: SystemTime) {
        let lost_since = *self.lost_since.get_or_insert(clock);
        let lost = self.lost.iter().map(|(vip, interface)| (vip, interface, lost_since, true));
        let drains =
            self.drains.iter().map(|(vip, drain)| (vip, &drain.vip.interface, drain.released, false));
        let sources = lost.chain(drains).filter_map(|(vip, interface, released, is_lost)| {
            let interface = facts.interfaces.get(interface)?;
            Some((*vip, Source { interface: interface.index, mac: interface.mac?, released, is_lost }))
        });
        self.draining = Draining { vips: sources.collect(), cluster_networks: facts.cluster() };
    }
}

#[cfg(test)]
mod tests;
