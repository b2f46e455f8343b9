//! Tracks whether the API's objects are current, and feeds the election while they are not. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use litek8s_crds::Takeovers;
use litek8s_plan::{Facts, Mac, Observed};
use litek8s_protocol::reachability::Reachability;
use tokio::time::Instant;

use super::NodeState;
use crate::probe_results::Round;
use crate::probe_targets::RoundRequest;
use crate::vip::election::Transition;
use crate::vip::node_plan::NodePlan;

/// A node that was unreachable for less than this has taken no VIP meanwhile.
const MIN_PARTITION: Duration = Duration::from_secs(3);

/// The reasons why the known objects may be outdated. All of them end when the VipAddresses are listed again.
#[derive(Debug, Default)]
pub(crate) struct ApiStatus {
    pub(super) silent_since: Option<Instant>,
    /// Whether no monitored host answers either.
    pub(super) may_be_cut_off: bool,
    pub(super) was_suspended: bool,
    /// Whether the log says that the VIPs stay although the node may be cut off.
    is_stay_logged: bool,
    /// When a server last answered any request.
    pub(crate) last_contact: Option<Instant>,
}

impl NodeState {
    /// Whether the known objects are those that the API has now.
    pub(crate) fn is_online(&self) -> bool {
        let ApiStatus { silent_since, may_be_cut_off, was_suspended, .. } = self.api;
        self.index.synced() && silent_since.is_none() && !may_be_cut_off && !was_suspended
    }

    /// Whether the node is connected, as far as is known. Only then may its addresses be renewed.
    pub(crate) fn is_connected(&self) -> bool {
        self.index.synced() || self.election.is_connected()
    }

    /// Records that the agent did not run for so long that addresses may have expired and moved to other nodes.
    pub(crate) fn suspended(&mut self) {
        self.api.was_suspended = true;
        self.election.suspended();
        self.announcements.repeat_all();
    }

    /// The takeovers that a plan configures.
    pub(crate) fn takeovers(&self, plan: &NodePlan) -> Takeovers {
        let exclusive = self.election.takeovers().filter(|one| !one.is_anycast());
        let configured =
            exclusive.filter(|one| plan.facts.vips.contains(&one.vip) && plan.vips.accepts(&one.vip.name));
        configured.map(|one| (one.vip.address(), one.uid.clone())).collect()
    }

    /// Turns the request for the last round into that for the next.
    pub(crate) fn next_round(&self, request: &mut RoundRequest) {
        (request.probes, request.is_short) = (self.election.probes(), self.election.awaits_link());
    }

    /// Records that the VipAddresses have been listed.
    pub(super) fn listed(&mut self) {
        (self.api.may_be_cut_off, self.api.was_suspended) = (false, false);
        if self.api.silent_since.take().is_some() {
            // Other nodes may have held the VIPs during the silence.
            self.announcements.repeat_all();
        }
    }

    /// Gives the election the current candidates. Returns the request for a round if one is needed.
    pub(super) fn update_election(
        &mut self,
        assigned: &Facts,
        observed: &Observed,
        now: Instant,
    ) -> Option<RoundRequest> {
        let is_online = self.is_online();
        self.election.observe(&observed.addresses.keys().map(|key| key.address.addr()).collect());
        if self.index.synced() {
            let (candidates, placements) = (self.index.candidates(&assigned.vips), self.index.placements());
            self.election.update(candidates, |one| placements.has_replaced(one), is_online, now);
        }
        if is_online || self.election.candidates().next().is_none() {
            return None;
        }
        let links = &observed.interfaces;
        let own: BTreeSet<IpAddr> =
            links.values().flat_map(|link| &link.foreign).map(|own| own.addr()).collect();
        let others: Vec<IpAddr> =
            assigned.node_addresses.iter().copied().filter(|node| !own.contains(node)).collect();
        self.election.choose_witnesses(&others);
        Some(RoundRequest {
            probes: self.election.probes(),
            vips: self.election.candidates().map(|one| one.vip.address()).collect(),
            interfaces: links.clone(),
            is_short: self.election.awaits_link(),
        })
    }

    /// Records a round of probes. Returns whether a pass is needed.
    pub(super) fn receive_round(&mut self, round: &Round) -> bool {
        let summary = |Self { election, .. }: &Self| {
            let reasons = election.candidates().map(|one| Some(election.why_not_held(&one.vip)?.0));
            (election.is_connected(), reasons.collect::<Vec<_>>())
        };
        let before = summary(self);
        if !self.is_online() {
            for transition in self.election.record(round, &self.peers.view, self.api.may_be_cut_off) {
                self.log_transition(transition);
            }
        }
        let stays = self.api.may_be_cut_off && self.election.is_connected();
        if !std::mem::replace(&mut self.api.is_stay_logged, stays) && stays {
            tracing::info!("the API is silent, but a router or a node answers: the VIPs stay");
        }
        summary(self) != before
    }

    /// Records another host's claim to a VIP, and gives the VIP up unless the API says that it belongs here.
    pub(super) fn yield_claimed(&mut self, address: IpAddr, mac: Mac) {
        if self.election.claimed(address, mac, &self.conflicts.macs, self.is_online()) {
            tracing::warn!(%address, "another host has a VIP that the API has not confirmed here, withdrawing it");
            self.withdrawals.inc();
        }
    }

    /// Takes a new view. A node that returns may have held a VIP on its side of a partition, whose hosts then still send
    /// to it. So that VIP is announced again.
    pub(super) fn receive_reachability(&mut self, view: Reachability, now: Instant) {
        let before = std::mem::replace(&mut self.peers.view, view);
        let has_returned = |node: &str| {
            let was_long =
                before.peer(node).is_some_and(|peer| now >= Instant::from_std(peer.since) + MIN_PARTITION);
            was_long && before.is_unreachable(node) && !self.peers.view.is_unreachable(node)
        };
        // A node that has just been away itself may not know yet that its VIPs have moved.
        if !self.is_online() || self.api.last_contact.is_some_and(|at| now < at + MIN_PARTITION) {
            let candidates = self.election.candidates();
            for one in candidates.filter(|one| one.other_nodes().any(|node| has_returned(&node.name))) {
                self.announcements.repeat(one.vip.address());
            }
        }
    }

    fn log_transition(&self, transition: Transition) {
        match transition {
            Transition::Restored(address) => {
                tracing::info!(%address, "no other host has a VIP of this node, restoring it without the API");
            }
            Transition::TakenOver { address, from } => {
                tracing::warn!(%address, from, "a VIP does not answer and the API is unreachable, taking it over");
            }
            Transition::Withdrawn(address) => {
                tracing::warn!(%address, "this node is cut off from the cluster, removing a VIP");
                self.withdrawals.inc();
            }
        }
    }
}
