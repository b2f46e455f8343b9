//! What a node knows about its VIPs, and every decision about them. Pure: times are arguments, and nothing here
//! touches the kernel or the API.
//!
//! ```text
//! Event ─► update ─► begin_pass ─► select ─► compile ─► NodePlan ─► (the kernel) ─► applied
//!                                    ▲                                   │
//!                                    └───────────── Refusal ─────────────┘
//! ```
//!
//! The saved state is in force until every kind of object was listed once. While the API is away, the election decides
//! which VIPs the node holds.
//!
//! A VIP passes through these states on a node:
//!
//! ```text
//! state      has the address   entered when                                    decided in
//! standby    no                named as a successor; yielded or cut off        election
//! probing    no                assigned, or elected without the API            contest
//! conflict   no                another host answers; held when that stops      contest
//! held       yes               no host has answered the probe                  here
//! refused    no                the kernel refuses it; probed again later       refusals
//! lingering  yes               its VipAddress is deleted; held if recreated    lingering
//! draining   no                released, until its last connection ends        handover
//! ```

mod announcements;
mod conflicts;
mod events;
mod lingering;
mod moves;
mod offline;
mod pool_probes;
mod refusals;
mod reports;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use litek8s_plan::{Facts, Filters, IPVS_INTERFACE, Observed, Op, Plan};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::probe_results::RouterStates;
use crate::probe_targets::RoundRequest;
use crate::vip::election::Election;
use crate::vip::handover::Handovers;
use crate::vip::index::Index;
use crate::vip::node_plan::{Inputs, NodePlan};
use crate::vip::state::{Guards, Saved};
use crate::vip::unguarded::Guard;
use crate::vip::vips::Unusable;
use crate::vip::{filters, gateways, mdns};
use announcements::{Announcements, ByInterface};
use conflicts::{ConflictProbes, Conflicts};
pub(crate) use events::{Event, FULL_PASS, SETTLE_MOVES};
use lingering::Lingering;
use moves::Peers;
use offline::ApiStatus;
use pool_probes::PoolProbes;
pub(crate) use refusals::Refusal;
use refusals::Refusals;
use reports::Reports;

/// How long neighbours may keep sending packets here after a VIP left. Its next holder repeats its announcement in that
/// time.
pub(crate) const SILENT: Duration = Duration::from_secs(2);

/// The state of this node's VIPs and gateways.
#[derive(Debug, Default)]
pub(crate) struct NodeState {
    pub(crate) index: Index,
    /// The saved state, which is in force until the API objects are known.
    saved: Option<Saved>,
    /// Until when the saved state is not in force, because the kernel has VIPs that it lacks.
    outdated_until: Option<Instant>,
    lingering: Lingering,
    pub(crate) api: ApiStatus,
    pub(crate) peers: Peers,
    pub(crate) routers: RouterStates,

    pub(crate) election: Election,
    conflicts: Conflicts,
    pub(crate) pool_probes: PoolProbes,
    pub(crate) handovers: Handovers,
    pub(crate) announcements: Announcements,
    pub(crate) refusals: Refusals,
    pub(crate) reports: Reports,

    /// The filters in force.
    pub(crate) filters: Filters,
    /// When each VIP's address was last observed on this node, and those that the last pass left there.
    pub(crate) last_present: BTreeMap<IpAddr, Instant>,
    configured: BTreeSet<IpAddr>,
    /// The addresses that the ARP filter hides. Beside IPVS, the VIPs of other nodes matter too.
    pub(crate) hidden: BTreeSet<IpAddr>,
    has_ipvs: bool,
    /// The pods that start after the next successful pass.
    pub(crate) admissions: Vec<oneshot::Sender<()>>,
    /// Counts the VIPs that this node gave up without the API.
    withdrawals: Counter,
}

/// What is assigned to this node, according to the API or else the saved state.
#[derive(Debug)]
pub(crate) struct Assigned {
    pub(crate) saved: Saved,
    /// The VipAddresses that cannot be used.
    pub(crate) unusable: BTreeMap<String, Unusable>,
}

/// The VIPs that this node should hold, and the probes that it needs to go on deciding that.
#[derive(Debug)]
pub(crate) struct Selection {
    /// Without the next hops of gateway pods, which only the kernel knows.
    pub(crate) facts: Facts,
    pub(crate) conflict_probes: ConflictProbes,
    /// `None` while no election is needed.
    pub(crate) round: Option<RoundRequest>,
}

impl NodeState {
    /// Continues from `saved`. `lost` are the VIPs whose connections ended with a reboot, each with its interface.
    pub(crate) fn new(
        index: Index,
        saved: Option<Saved>,
        lost: BTreeMap<IpAddr, String>,
        withdrawals: Counter,
    ) -> Self {
        let candidates = || saved.iter().flat_map(|saved| &saved.candidates);
        let exclusive = candidates().filter(|one| !one.is_anycast()).map(|one| one.vip.clone());
        let drains = saved.iter().flat_map(|saved| saved.drains.clone());
        Self {
            index,
            election: Election::restore(candidates().cloned()),
            handovers: Handovers::restore(exclusive, drains, lost),
            filters: saved.as_ref().map(|saved| saved.guards.filters.clone()).unwrap_or_default(),
            withdrawals,
            saved,
            ..Self::default()
        }
    }

    /// Ends what has expired, and returns what is assigned to this node. `None` while that is unknown.
    pub(crate) fn begin_pass(&mut self, now: Instant) -> Option<Assigned> {
        self.lingering.expire(&mut self.index, now);
        self.refusals.expire(now);
        if self.index.synced() {
            let (facts, unusable) = self.index.facts();
            let gateway_nodes = self.index.gateway_nodes();
            let is_default_balancer = Some(self.index.is_default_balancer());
            let mdns_names = mdns::read(self.index.standby_and_own());
            let saved = Saved { facts, gateway_nodes, is_default_balancer, mdns_names, ..Saved::default() };
            return Some(Assigned { saved, unusable });
        }
        if self.outdated_until.is_some_and(|until| now < until) {
            return None;
        }
        let mut saved = self.saved.clone()?;
        saved.facts.guarded.extend(self.index.guarded(saved.is_default_balancer.unwrap_or(true)));
        Some(Assigned { saved, unusable: BTreeMap::new() })
    }

    /// Decides which VIPs this node holds: the election chooses them, and conflicts and refusals hold some back.
    pub(crate) fn select(&mut self, assigned: &Saved, observed: &Observed, now: Instant) -> Selection {
        let round = self.update_election(&assigned.facts, observed, now);
        let mut facts = Facts { vips: self.election.select(&assigned.facts.vips), ..assigned.facts.clone() };
        facts.see(observed);
        facts.in_company = self.is_connected();
        self.last_present.extend(observed.addresses.keys().map(|key| (key.address.addr(), now)));
        self.last_present.retain(|_, at| now < *at + SILENT);
        facts.lately = self.last_present.keys().copied().collect();
        self.refusals.add_to(&mut facts);
        let conflict_probes =
            self.conflicts.judge(&mut facts, observed, &self.index, &self.announcements, now);
        self.pool_probes.links.clone_from(&observed.interfaces);
        Selection { facts, conflict_probes, round }
    }

    /// Takes the filters from the API objects. `unguarded` returns the new pods that are known to need no VIP.
    pub(crate) fn update_filters(
        &mut self,
        assigned: &Facts,
        observed: &Observed,
        unguarded: impl FnOnce(Guard) -> Vec<IpAddr>,
    ) {
        if self.index.synced() {
            let mut listed = self.index.filters();
            listed.unguarded_pods.extend(unguarded(Guard::new(&self.index, &listed, assigned)));
            self.filters = filters::keep_leaving(listed, &self.filters, &assigned.vips, observed);
        }
    }

    /// Compiles the plan for the selected VIPs, and begins the handovers that it needs.
    pub(crate) fn compile(
        &mut self,
        mut facts: Facts,
        assigned: &Saved,
        observed: &Observed,
        now: Instant,
        clock: SystemTime,
    ) -> NodePlan {
        gateways::avoid_unreachable(&mut facts.hops, &assigned.gateway_nodes, &self.peers.view);
        let vips = Plan::compile(&facts, &self.filters);
        self.handovers
            .drain_inherited(&vips, clock, |vip, interface| self.index.exclusive_vip(vip, interface));
        self.handovers.begin(&facts, &vips, observed, &self.histories(), now, clock);
        let (draining, in_grace) = self.handovers.vips();
        let inputs = Inputs {
            index: &self.index,
            filters: &self.filters,
            client_gateways: &assigned.client_gateways,
            routers: &self.routers,
            draining: &draining,
            in_grace: &in_grace,
            hidden: &self.hidden,
        };
        let plan = NodePlan::compile(facts, vips, &inputs, observed);
        self.hidden.clone_from(&plan.hidden);
        self.has_ipvs = plan.facts.interfaces.contains_key(IPVS_INTERFACE);
        plan
    }

    /// Records that the kernel has the plan since it took `ops`. Returns the VIPs that were in place before, and have to
    /// be announced again or defended.
    pub(crate) fn applied(
        &mut self,
        plan: &NodePlan,
        ops: &[Op],
        now: Instant,
        clock: SystemTime,
    ) -> (ByInterface, ByInterface) {
        self.configured = plan.addresses();
        self.handovers.report(&plan.facts, clock);
        if self.index.synced() {
            self.saved = None;
        }
        // Other nodes may have the VIPs that an earlier agent left.
        let confirmed =
            plan.facts.vips.iter().filter(|vip| self.index.synced() || self.election.is_confirmed(vip));
        let again = self.announcements.update(confirmed, plan, ops, &self.index);
        (again, self.conflicts.defences(&plan.facts, now))
    }

    /// Completes `assigned` to what the next agent needs.
    pub(crate) fn to_save(&self, assigned: Saved) -> Saved {
        Saved {
            guards: Guards { filters: self.filters.clone(), starting: self.index.starting_pods().clone() },
            candidates: self.election.candidates().cloned().collect(),
            drains: self.handovers.drains().values().cloned().collect(),
            ..assigned
        }
    }

    /// When the next pass is due without any event, after one that began at `started`. That may be in the past already,
    /// since the pass may have looked too early to act on it.
    pub(crate) fn deadline(&self, started: Instant) -> Option<Instant> {
        let left = self.last_present.iter().filter(|(address, _)| !self.configured.contains(address));
        let deadlines = [
            self.outdated_until.filter(|until| *until > started),
            self.lingering.deadline(),
            self.election.deadline(),
            self.conflicts.contests.next(started),
            self.handovers.deadline(),
            self.reports.deadline(started),
            left.map(|(_, at)| *at + SILENT).min(),
        ];
        deadlines.into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests;
