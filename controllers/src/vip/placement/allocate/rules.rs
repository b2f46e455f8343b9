//! The rules that decide whether a VIP stays on its node. They are tried in order, and the first that has an opinion
//! decides. `litek8s vip explain` prints that rule's name, and docs/networking/virtual-ips.md lists the names.
//!
//! # Reasons: Why a VIP stays or moves
//!
//! - `TakenOver`: The VIP stays on the standby that took it while no API server answered.
//! - `InvalidConfiguration`: The VIP stays while its VipNetwork or the VipConfig cannot be used.
//! - `SiteCutOff`: The VIP stays, because its node's site is cut off or has just come back.
//! - `FailoverTimeout`: The VIP waits for a silent node that still has time to return.
//! - `NodeIneligible`: The VIP leaves a node that is dead, not ready, drained, excluded or unable to serve the
//!   network.
//! - `KernelRefused`: The VIP leaves a node whose kernel has refused it for 10 s.
//! - `NeverReady`: The VIP leaves a node that has no working agent and never configured it.
//! - `LocalEndpoint`: The VIP stays on a node with a ready endpoint.
//! - `Forwarding`: The VIP stays on a node that forwards its traffic to other nodes.
//! - `SilentAgent`: The VIP waits until it has expired on a node whose agent cannot release it.
//! - `TerminatingEndpoints`: The VIP stays while terminating endpoints finish their work.
//! - `BetterNode`: The VIP leaves a node without an endpoint for one that can serve it.
//! - `EndpointMayReturn`: The VIP stays, because the only ready endpoints are on silent nodes.
//! - `WithdrawDelay`: No node can serve the VIP, so it is removed after `withdrawDelaySeconds`.
//! - `StandbyReport`: A move waits until the standbys have reported whether they took the VIP over.
//! - `NodeCapacity`: The VIP leaves a node that is over its limit.
//! - `Rebalance`: The VIP moves to spread the addresses over the nodes.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use litek8s_crds::vip_lifetime;

use super::Allocator;
use crate::runtime::later;
use crate::runtime::outage::{Grace, Outage};
use crate::vip::inputs::{Address, AddressKey, Terminating};
use crate::vip::placement::assignment::{ServicePlacement, Why};
use crate::vip::placement::config::ActiveConfig;
use crate::vip::placement::endpoints::Presence;
use crate::vip::placement::grants::Grant;
use crate::vip::placement::networks::ActiveNetwork;

/// The answer of a rule that has an opinion.
pub(super) enum Ruling {
    Stay(Why),
    /// The VIP stays until this time, when it is decided again. The text explains the wait.
    WaitUntil(Timestamp, String),
    /// The VIP has to leave its node, for this reason.
    Move(String),
}

/// A rule returns `None` if it has no opinion. It may record in the allocator's memory since when it has been waiting.
type Rule = fn(&mut Allocator<'_>, &Vip<'_>) -> Option<Ruling>;

/// The rules about the node come first, so those about endpoints only see a node that may hold the VIP.
const RULES: [(&str, Rule); 11] = [
    ("SiteCutOff", site_cut_off),
    ("FailoverTimeout", failover_timeout),
    ("NodeIneligible", node_ineligible),
    ("KernelRefused", kernel_refused),
    ("NeverReady", never_ready),
    ("LocalEndpoint", local_endpoint),
    ("Forwarding", forwarding),
    ("SilentAgent", silent_agent),
    ("TerminatingEndpoints", terminating_endpoints),
    ("BetterNode", better_node),
    ("EndpointMayReturn", endpoint_may_return),
];

// These two come before `RULES`, which need a VipNetwork and a VipConfig in force, and a VIP that is still on its node.
pub(super) const TAKEN_OVER: &str = "TakenOver";
const INVALID_CONFIGURATION: &str = "InvalidConfiguration";
/// The last rule, which always has an opinion.
const WITHDRAW_DELAY: &str = "WithdrawDelay";
// The allocator's later steps can overrule the result: the first delays a move, and the other two cause one.
pub(super) const STANDBY_REPORT: &str = "StandbyReport";
pub(super) const NODE_CAPACITY: &str = "NodeCapacity";
pub(super) const REBALANCE: &str = "Rebalance";

/// A VIP on its present node.
struct Vip<'a> {
    key: &'a AddressKey,
    node: &'a str,
    /// `None` while its VipAddress has not been created yet.
    object: Option<&'a Address>,
    placement: &'a ServicePlacement<'a>,
    network: &'a ActiveNetwork<'a>,
    config: &'a ActiveConfig,
}

impl Allocator<'_> {
    /// The name and the answer of the first rule that has an opinion on whether an address stays on `node`.
    pub(super) fn stays(
        &mut self,
        placement: &ServicePlacement<'_>,
        grant: &Grant<'_>,
        key: &AddressKey,
        node: &str,
    ) -> (&'static str, Ruling) {
        let (Some(network), Some(config)) = (grant.network, self.config) else {
            return (INVALID_CONFIGURATION, Ruling::Stay(Why::Frozen));
        };
        let vip = Vip { key, node, object: grant.object, placement, network, config };
        let first = RULES.iter().find_map(|(name, rule)| Some((*name, rule(self, &vip)?)));
        first.unwrap_or_else(|| (WITHDRAW_DELAY, withdraw_delay(self, &vip)))
    }
}

impl Vip<'_> {
    fn was_ready(&self) -> bool {
        self.object.is_some_and(Address::was_ready)
    }

    fn presence(&self) -> Presence {
        self.placement.endpoints.nodes.get(self.node).copied().unwrap_or_default()
    }

    /// Whether some node with a ready endpoint could take it.
    fn has_candidate(&self, allocator: &Allocator<'_>) -> bool {
        allocator.has_candidate(self.placement, self.network, self.key)
    }

    /// Whether some node could take it, with an endpoint or without.
    fn can_move(&self, allocator: &Allocator<'_>) -> bool {
        let is_allowed = |node: &str| !allocator.next.avoided.has(self.key, node);
        self.has_candidate(allocator)
            || (self.placement.is_forwardable() && allocator.forwarders(self.network).any(is_allowed))
    }

    /// When a wait began: at the time in `began`, or else `now`.
    fn since(&self, began: &BTreeMap<AddressKey, Timestamp>, now: Timestamp) -> Timestamp {
        began.get(self.key).copied().unwrap_or(now)
    }
}

/// A site that is cut off, or just back, keeps a VIP as long as its outstanding reports may show that the VIP is on the
/// right node. Without a server's verdict, a site counts as cut off while no node of its network is heard.
fn site_cut_off(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    let (agents, node) = (allocator.agents, vip.node);
    let is_cut_off = match vip.object.and_then(|object| agents.outage(object)) {
        Some(Outage::CutOff) => true,
        Some(Outage::Silent) => !allocator.nodes.keys().any(|node| allocator.accepts(vip.network, node)),
        Some(Outage::Dead) | None => false,
    };
    let grace = Grace::next(allocator.memory.cut_off.get(vip.key).copied(), is_cut_off, allocator.now)?;
    allocator.next.cut_off.insert(vip.key.clone(), grace);
    if let Some(end) = grace.end() {
        allocator.wake_at(end);
    }
    let awaits_reports = if agents.is_dead(node) {
        let mut successors = vip.object.into_iter().flat_map(|object| &object.successors);
        successors.any(|next| agents.of(&next.node).is_overdue && !agents.is_dead(&next.node))
    } else {
        // A node without a ready endpoint may answer all the same: it forwards, or has a pod whose status is outdated.
        let service = vip.placement.service;
        let may_answer = (vip.placement.is_proxied && !service.egress)
            || service.endpoints.iter().any(|pod| pod.node.as_deref() == Some(node) && !pod.terminating);
        allocator.obstacle(vip.network, node).is_none() && (agents.of(node).outage.is_some() || may_answer)
    };
    awaits_reports.then_some(Ruling::Stay(Why::CutOff(grace)))
}

/// A node that does not answer keeps its VIPs until the network's timeout, or the delay for a flapping node, has passed.
fn failover_timeout(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    let until = allocator.failover_deadline(vip.network, vip.node)?;
    // The other advertisers of an anycast VIP have its connections already, so waiting would save none.
    if until <= allocator.now || !vip.was_ready() || vip.network.is_anycast(vip.placement.service.egress) {
        allocator.next.cut_off.remove(vip.key);
        return None;
    }
    // When the node is back, its pods may count as not ready for a moment longer.
    allocator.next.cut_off.insert(vip.key.clone(), Grace::Open);
    Some(Ruling::WaitUntil(until, format!("the node does not answer, and has until {until} to return")))
}

/// A VIP leaves a node that may not hold it, unless the node may recover and no other node could take the VIP meanwhile.
fn node_ineligible(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    let cause = allocator.obstacle(vip.network, vip.node)?;
    let may_recover = allocator.failover_deadline(vip.network, vip.node).is_some()
        || allocator.nodes.get(vip.node).is_some_and(|node| {
            node.is_unresponsive
                || (node.ineligible.is_none() && node.unavailable.contains_key(&vip.network.input.name))
        });
    if may_recover && !vip.can_move(allocator) {
        return Some(Ruling::Stay(Why::Held(format!("{cause}, and no other node can take the VIP"))));
    }
    let wait = if vip.was_ready() { silent_agent(allocator, vip) } else { None };
    wait.or_else(|| Some(Ruling::Move(allocator.agents.with_evidence(vip.node, cause))))
}

/// A VIP leaves a node whose kernel keeps refusing it.
fn kernel_refused(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    let why = vip.object?.refused.as_ref()?;
    (allocator.next.avoided.has(vip.key, vip.node) && vip.can_move(allocator))
        .then(|| Ruling::Move(format!("the kernel of Node {} rejected the VIP: {why}", vip.node)))
}

/// A VIP leaves a node that has no working agent and never put the VIP in place. The node may have died before it got the
/// address, and its neighbours cannot miss a VIP that never answered.
fn never_ready(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    let why = allocator.nodes.get(vip.node)?.no_new_vips.as_ref()?;
    (vip.object?.spec.node == vip.node && !vip.was_ready() && vip.can_move(allocator))
        .then(|| Ruling::Move(format!("the VIP is not ready on Node {}, and {why}", vip.node)))
}

/// A VIP stays on a node that has a ready endpoint.
fn local_endpoint(_: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    (vip.presence().ready > 0).then_some(Ruling::Stay(Why::Kept))
}

/// A VIP stays on a node that forwards to other nodes, if no node with an endpoint can take it. A shareable VIP stays there
/// in any case, because a move ends the connections of all its Services.
fn forwarding(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    let is_pinned = vip.placement.is_shareable
        && allocator.accepts(vip.network, vip.node)
        && !vip.placement.members.iter().any(|member| member.needs_local_pod());
    let can_forward = vip.placement.is_forwardable() && vip.network.can_forward(vip.node);
    (can_forward && (is_pinned || !vip.has_candidate(allocator))).then_some(Ruling::Stay(Why::Forwarded))
}

/// A VIP that has to leave waits on a node whose agent is silent, until the kernel there has removed it. A second holder
/// would answer ARP beside the first. Neighbours report when the address has expired, which usually ends the wait long
/// before the longest lifetime does.
fn silent_agent(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    let may_have_it = allocator.agents.is_silent(vip.node)
        && allocator.nodes.get(vip.node).is_some_and(|node| node.dead.is_none());
    if !may_have_it || vip.network.bgp.is_some() || !vip.can_move(allocator) {
        return None;
    }
    let since = vip.since(&allocator.memory.withdrawing, allocator.now);
    allocator.next.withdrawing.insert(vip.key.clone(), since);
    let until = later(since, SignedDuration::from_secs(vip_lifetime::STOPPED.into()));
    let why =
        format!("the node's agent has stopped reporting and cannot release the VIP, which moves by {until}");
    (allocator.now < until).then_some(Ruling::WaitUntil(until, why))
}

/// A VIP whose node has only terminating endpoints moves once another node has had a ready one for the stabilisation
/// window, or at once if its Service asks for that.
fn terminating_endpoints(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    if vip.presence().leaving == 0 {
        return None;
    }
    if !vip.has_candidate(allocator) {
        let why = "its endpoints are terminating, and no other node has a ready endpoint";
        return Some(Ruling::Stay(Why::Held(why.to_owned())));
    }
    let since = vip.since(&allocator.memory.leaving, allocator.now);
    let until = later(since, SignedDuration::from_secs(vip.config.stabilization));
    if vip.placement.service.terminating == Terminating::Release || until <= allocator.now {
        return Some(Ruling::Move(format!("Node {} has only terminating endpoints", vip.node)));
    }
    allocator.next.leaving.insert(vip.key.clone(), since);
    let why = format!("its endpoints are terminating, so the VIP leaves this node at {until}");
    Some(Ruling::WaitUntil(until, why))
}

/// A VIP whose node has no endpoint moves as soon as another node can serve it.
fn better_node(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    vip.can_move(allocator).then(|| Ruling::Move(format!("Node {} has no ready endpoint", vip.node)))
}

/// A VIP stays while a ready endpoint is on a node that does not answer. The cluster removes that endpoint when it gives
/// the node up.
fn endpoint_may_return(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Option<Ruling> {
    let endpoints = vip.placement.members.iter().flat_map(|member| &member.endpoints);
    let mut nodes =
        endpoints.filter(|one| one.ready && !one.terminating).filter_map(|one| one.node.as_deref());
    let why = "the VIP stays here because the nodes of its endpoints may return";
    (vip.placement.is_proxied && nodes.any(|node| allocator.agents.is_dead(node)))
        .then(|| Ruling::Stay(Why::Held(why.to_owned())))
}

/// A VIP that no node can serve is withdrawn after the VipConfig's `withdrawDelaySeconds`.
fn withdraw_delay(allocator: &mut Allocator<'_>, vip: &Vip<'_>) -> Ruling {
    let since = vip.since(&allocator.memory.withdrawing, allocator.now);
    allocator.next.withdrawing.insert(vip.key.clone(), since);
    let until = later(since, SignedDuration::from_secs(vip.config.withdraw_delay));
    if until <= allocator.now {
        return Ruling::Move("there is no ready endpoint".to_owned());
    }
    Ruling::WaitUntil(until, format!("no endpoint is ready, so the VIP is released at {until}"))
}
