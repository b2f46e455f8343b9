//! Names the nodes that take a VIP when its holder dies while no API server answers. Pure.
//!
//! The successors of an anycast VIP are all other nodes with a ready endpoint, and advertise it all the time.
//!
//! Successors get only the slots that the placed VIPs leave, so they never cost a node a VIP. A successor keeps its rank
//! and its slot while it is as good as any other, because every change is a write that all agents receive.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_crds::VipSuccessor;

use super::allocate::Allocator;
use super::board::{Table, Totals, Why};
use super::config::Rules;
use super::details::Details;
use super::facts::{AddressFact, Facts};
use super::marks::{Ledger, Slot};
use super::networks::Network;

/// How many successors a VIP has at most.
const MAX_SUCCESSORS: usize = 3;
/// The same for an anycast VIP: routers commonly use up to 64 paths.
const MAX_ADVERTISERS: usize = 63;

/// A VIP that stays on its node.
struct Vip<'a> {
    /// The position of `table` among all tables.
    service: usize,
    table: &'a Table<'a>,
    network: &'a Network<'a>,
    object: &'a AddressFact,
    listed: &'a [VipSuccessor],
    /// Whether its site is cut off or just back. Its nodes act on the list that they have.
    is_cut_off: bool,
    chosen: Vec<(&'a str, Option<Slot>)>,
}

/// The lists of successors that have to change, by UID of the VipAddress. `ledger` has the slots of all placed VIPs.
pub(super) fn changes<'a>(
    facts: &'a Facts,
    allocator: &'a Allocator<'a>,
    tables: &'a [Table<'a>],
    mut ledger: Ledger,
) -> BTreeMap<String, Vec<VipSuccessor>> {
    let failover = &allocator.details.failover;
    let is_needed = !failover.capable.is_empty() || !failover.successors.is_empty();
    let Some(rules) = allocator.rules.filter(|_| is_needed) else { return BTreeMap::new() };
    let mut vips = staying(allocator, tables);
    choose_nodes(allocator, rules, tables, &mut vips);
    for vip in &mut vips {
        for (node, slot) in &mut vip.chosen {
            let before = vip.listed.iter().find(|listed| listed.node == *node).map(Slot::from);
            *slot = before.filter(|&slot| rules.slots.allows(slot) && ledger.take(node, slot));
        }
    }
    // A pod has one source address in each network.
    let mut mapped: BTreeSet<(&str, String)> = (facts.addresses.iter())
        .flat_map(|vip| vip.endpoints.iter().map(|pod| (vip.spec.network.as_str(), pod.address.clone())))
        .collect();
    let mut changes = BTreeMap::new();
    for vip in vips {
        let successors = vip.chosen.iter().filter_map(|&(node, slot)| {
            let slot =
                slot.or_else(|| ledger.give(&rules.slots, node, Some(Slot::from(&vip.object.spec))))?;
            let mut successor =
                VipSuccessor::new(node, vip.network.interface(node), slot.mark, slot.table, slot.priority);
            let is_unmapped = |pod: &String| mapped.insert((&vip.network.fact.name, pod.clone()));
            successor.endpoints = vip.egress_pods(node).into_iter().filter(is_unmapped).collect();
            Some(successor)
        });
        let successors: Vec<VipSuccessor> = successors.collect();
        // A VIP that has never been in place has nothing to take over.
        if successors != vip.listed && (vip.is_anycast() || vip.object.ready || !vip.listed.is_empty()) {
            changes.insert(vip.object.uid.clone(), successors);
        }
    }
    changes
}

/// The UIDs of the VipAddresses whose new `successors` lack an advertiser that cannot withdraw its route.
pub(super) fn lost_advertisers(
    facts: &Facts,
    details: &Details,
    successors: &BTreeMap<String, Vec<VipSuccessor>>,
) -> BTreeSet<String> {
    let lost = facts.addresses.iter().filter(|address| {
        let network = &address.spec.network;
        let Some((after, bgp)) = successors.get(&address.uid).zip(details.bgp.get(network)) else {
            return false;
        };
        let can_withdraw = |name: &String| {
            !details.failover.overdue.contains(name)
                && facts.nodes.iter().any(|node| {
                    node.name == *name && node.dead.is_none() && !node.unserved.contains_key(network)
                })
        };
        let mut before = details.failover.successors_of(address).iter();
        bgp.is_anycast(address.spec.egress_enabled)
            && before.any(|old| after.iter().all(|new| new.node != old.node) && !can_withdraw(&old.node))
    });
    lost.map(|address| address.uid.clone()).collect()
}

fn staying<'a>(allocator: &'a Allocator<'a>, tables: &'a [Table<'a>]) -> Vec<Vip<'a>> {
    let mut vips = Vec::new();
    for (service, table) in tables.iter().enumerate() {
        vips.extend(table.seats.iter().filter_map(|seat| {
            let (claim, place) = (seat.claim?, seat.outcome.as_ref().ok()?);
            let object = claim.object.filter(|object| object.spec.node == place.node)?;
            let listed = allocator.details.failover.successors_of(object);
            let is_cut_off = matches!(place.why, Why::CutOff(_));
            Some(Vip {
                service,
                table,
                network: claim.network?,
                object,
                listed,
                is_cut_off,
                chosen: Vec::new(),
            })
        }));
    }
    vips
}

/// Chooses rank by rank, so that no VIP lacks its first successor because another has a third. Nodes with a ready
/// endpoint come first; among equals the listed ones, then those with the fewest VIPs, held or to be taken.
fn choose_nodes<'a>(allocator: &'a Allocator<'a>, rules: &Rules, tables: &[Table<'_>], vips: &mut [Vip<'a>]) {
    let failover = &allocator.details.failover;
    let mut totals = allocator.totals.clone();
    let mut by_service: Vec<Totals> = tables.iter().map(|table| table.placed.clone()).collect();
    for rank in 0..MAX_ADVERTISERS {
        for vip in vips
            .iter_mut()
            .filter(|vip| vip.chosen.len() == rank && (rank < MAX_SUCCESSORS || vip.is_anycast()))
        {
            let (table, network) = (vip.table, vip.network);
            let is_possible = |node: &&str| {
                *node != vip.object.spec.node
                    && vip.chosen.iter().all(|(chosen, _)| chosen != node)
                    && totals.of(node) < rules.slots.capacity()
                    && by_service[vip.service].of(node) < rules.limit
                    && failover.capable.contains(*node)
                    && (vip.is_anycast() || network.are_neighbours(node, &vip.object.spec.node))
                    && allocator.unfit(network, node).is_none()
            };
            let listed = || vip.listed.iter().map(|listed| listed.node.as_str()).filter(is_possible);
            let least_used = |nodes: &mut dyn Iterator<Item = &'a str>| {
                let nodes = nodes.filter(is_possible).filter(|node| allocator.takes(network, node));
                nodes.min_by_key(|node| (totals.of(node), *node))
            };
            let mut found = listed()
                .find(|node| vip.is_cut_off || table.shares.endpoints(node) > 0)
                .or_else(|| least_used(&mut table.shares.nodes().map(String::as_str)));
            if found.is_none() && table.is_proxied && !vip.is_anycast() {
                found = listed()
                    .find(|node| allocator.can_forward(network, node))
                    .or_else(|| least_used(&mut allocator.forwarders(network)));
            }
            let Some(node) = found else { continue };
            totals.add(node);
            by_service[vip.service].add(node);
            vip.chosen.push((node, None));
        }
    }
}

impl Vip<'_> {
    fn is_anycast(&self) -> bool {
        self.network.is_anycast(self.object.spec.egress_enabled)
    }

    /// The addresses of the pods on `node` that may use this VIP as their source.
    fn egress_pods(&self, node: &str) -> BTreeSet<String> {
        let services = self.table.members.iter().filter(|member| member.egress);
        let pods = services.flat_map(|member| &member.endpoints).filter(|pod| {
            pod.node.as_deref() == Some(node) && pod.address.is_ipv4() == self.network.gateway.is_ipv4()
        });
        pods.map(|pod| pod.address.to_string()).collect()
    }
}
