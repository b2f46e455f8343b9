//! Finds a node for each address that has none. The result leaves no move for balance of these addresses to be wanted,
//! so their first place is their final one.

use super::{Allocator, reassign};
use crate::vip::inputs::{AddressKey, Exclusion};
use crate::vip::placement::assignment::{ServicePlacement, Why};
use crate::vip::placement::config::ActiveConfig;
use crate::vip::placement::move_reason;
use crate::vip::placement::networks::ActiveNetwork;
use crate::vip::placement::rebalance::Movable;
use crate::vip::refusal::Refusal;

const BELOW_SHARE: &str = "the node was furthest below its share of the Service's VIPs";

/// A node, and why it is the best one.
struct Choice {
    node: String,
    why: &'static str,
}

impl<'a> Allocator<'a> {
    pub(super) fn assign(&mut self, placement: &mut ServicePlacement<'a>) {
        let Some(config) = self.config else { return };
        let mut open: Vec<(usize, &ActiveNetwork<'_>, AddressKey)> = (placement.vips.iter().enumerate())
            .filter(|(_, vip)| vip.outcome.is_err())
            .filter_map(|(position, vip)| Some((position, vip.grant?.network?, placement.key(&vip.grant?))))
            .collect();
        // Addresses with few possible nodes choose first, before others have used up these nodes' shares and limits.
        open.sort_by_cached_key(|(_, network, _)| {
            placement.shares.nodes().filter(|node| self.accepts(network, node)).count()
        });
        let mut placed = Vec::new();
        for (position, network, key) in open {
            match self.best(placement, position, network, config, &key) {
                Ok(choice) => {
                    self.put(placement, position, choice);
                    placed.push(position);
                }
                Err(refusal) => placement.vips[position].outcome = Err(refusal),
            }
        }
        while self.improve(placement, config, &placed) {}
    }

    /// Puts an address on a node, and takes it off the one that it was given in this decision.
    fn put(&mut self, placement: &mut ServicePlacement<'a>, position: usize, choice: Choice) {
        let vip = &mut placement.vips[position];
        for totals in [&mut self.totals, &mut placement.placed] {
            vip.node().into_iter().for_each(|node| totals.remove(node));
            totals.add(&choice.node);
        }
        let (why, reason) = match vip.left.clone() {
            Some((from, cause)) if from != choice.node => {
                let reason = move_reason::describe(&from, &cause, choice.why);
                (Why::Moved { from, cause }, reason)
            }
            _ => (Why::Assigned, choice.why.to_owned()),
        };
        reassign(vip, choice.node, why, reason);
    }

    /// Makes the moves for balance that are wanted of the addresses just placed, which cost nothing yet. There are such
    /// moves only when addresses differ in their possible nodes. Returns whether there were any; each lowers the sum of
    /// the squared deviations, so they end.
    fn improve(
        &mut self,
        placement: &mut ServicePlacement<'a>,
        config: &ActiveConfig,
        placed: &[usize],
    ) -> bool {
        if placed.len() < 2 {
            return false;
        }
        let movable = placed
            .iter()
            .filter_map(|&vip| Some(Movable { vip, index: 0, node: placement.vips[vip].node()? }));
        let moves = self.wanted(placement, config, &movable.collect::<Vec<_>>());
        for wanted in &moves {
            self.put(placement, wanted.vip, Choice { node: wanted.to.clone(), why: BELOW_SHARE });
        }
        !moves.is_empty()
    }

    /// Of the nodes with capacity left, the one that is furthest below its share; among equals the one with more
    /// endpoints, then the first successor of a dead holder, then the one with fewer VIPs of all Services, then the
    /// first by name. Nodes without an endpoint count only if there is no other.
    fn best(
        &self,
        placement: &ServicePlacement<'a>,
        position: usize,
        network: &ActiveNetwork<'_>,
        config: &ActiveConfig,
        key: &AddressKey,
    ) -> Result<Choice, Refusal> {
        let mut nodes: Vec<&str> =
            placement.shares.nodes().map(String::as_str).filter(|node| self.accepts(network, node)).collect();
        if placement.is_forwardable() && !self.has_candidate(placement, network, key) {
            nodes.extend(self.forwarders(network).filter(|node| placement.shares.endpoints(node) == 0));
        }
        if nodes.iter().any(|node| !self.next.avoided.has(key, node)) {
            nodes.retain(|node| !self.next.avoided.has(key, node));
        }
        if nodes.is_empty() {
            return Err(self.no_node(placement, network));
        }
        nodes.retain(|node| placement.placed.of(node) < config.limit);
        if nodes.is_empty() {
            return Err(Refusal::NodeLimit(config.limit));
        }
        let capacity = config.slots.capacity();
        nodes.retain(|node| self.totals.of(node) < capacity);
        let (agents, vip) = (self.agents, &placement.vips[position]);
        // A controller has stopped between the two writes of an adoption.
        if let Some(reports) = agents.takeovers.get(&key.1).filter(|_| vip.before.is_none())
            && let Some(&node) = nodes.iter().find(|node| reports.contains_key(**node))
        {
            return Ok(Choice { node: node.to_owned(), why: "taken over without an API server" });
        }
        let object =
            vip.grant.and_then(|grant| grant.object).filter(|object| agents.is_dead(&object.spec.node));
        let successors = object.map(|object| object.successors.as_slice()).unwrap_or_default();
        let rank = |node: &str| successors.iter().take_while(|successor| successor.node != node).count();
        let mut ranked: Vec<_> = (nodes.into_iter())
            .map(|node| {
                (
                    placement.shares.need(node, placement.placed.of(node)),
                    rank(node),
                    self.totals.of(node),
                    node,
                )
            })
            .collect();
        ranked.sort_unstable();
        let (need, rank, total, node) = *ranked.first().ok_or(Refusal::NodeFull)?;
        let why = match ranked.get(1) {
            _ if placement.shares.endpoints(node) == 0 => {
                "it has no ready endpoint, but no node that has one could take the VIP"
            }
            None => "the only node with a ready endpoint that could take the VIP",
            Some((other, ..)) if other.0 != need.0 => BELOW_SHARE,
            Some((other, ..)) if *other != need => {
                "of the nodes furthest below their share, it had the most endpoints"
            }
            Some((_, other, ..)) if *other != rank => {
                "of the nodes with equal shares, it was the first standby"
            }
            Some((_, _, other, _)) if *other != total => {
                "of the nodes with equal shares, it had the fewest VIPs"
            }
            Some(_) => "the nodes had equal shares and equally many VIPs, and this node was first by name",
        };
        Ok(Choice { node: node.to_owned(), why })
    }

    /// Why no node can take an address of this network.
    fn no_node(&self, placement: &ServicePlacement<'a>, network: &ActiveNetwork<'_>) -> Refusal {
        let mut nodes = placement.endpoints.nodes.iter();
        if !nodes.any(|(node, presence)| presence.ready > 0 && self.ineligibility(node).is_none()) {
            return Refusal::NoReadyEndpoint(placement.endpoints.nowhere);
        }
        let reasons = placement.endpoints.nodes.keys().filter_map(|node| {
            let input = self.nodes.get(node.as_str())?;
            let excluded = network.input.exclusion(node).map(Exclusion::describe);
            let unavailable = input.unavailable.get(&network.input.name).map(String::as_str);
            let why = unavailable.or(input.no_new_vips.as_deref()).or(excluded)?;
            Some(format!("{node}: {why}"))
        });
        Refusal::NoNodeForNetwork { network: network.input.name.clone(), reasons: reasons.collect() }
    }
}
