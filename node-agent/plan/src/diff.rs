//! Computes the changes that turn the observed state into the desired one, in an order that is safe after every single
//! op.
//!
//! Invariants: a packet of a new connection with a VIP's mark leaves by that VIP's interface with that VIP as its
//! source, or not at all. So a mark is assigned only while the VIP's address, routes and rule exist. And a packet to a
//! gateway's destination is routed by the gateway's table for as long as the destination is exempt from marking.
//!
//! The order of the ops:
//! 1. Renew the lifetimes of addresses, which changes nothing else.
//! 2. Withdraw the marks that will mean something else, and then their rules and routes, which would mislead the new
//!    holder.
//! 3. Add the allowed IPs, routes and rules of gateways.
//! 4. Add the addresses, routes and rules of VIPs.
//! 5. Update nftables in one transaction, or in two or three where a single one would interrupt marking ([`steps`]).
//! 6. Announce the new addresses.
//! 7. Delete the remaining old addresses, rules, routes and allowed IPs.
//! 8. Forget the connections of everything that was removed. An old address that the `former-vips` set does not silence
//!    is deleted only after that, because it alone tells a restarted agent which connections to forget.

mod flows;
mod marks;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_crds::vip_lifetime;
use litek8s_nft::Table;

pub use flows::recheck;

use crate::facts::is_host;
use crate::{
    Address, AddressKey, Desired, FALLBACK_METRIC, Family, Flow, LIFETIME, Observed, Op, Route, RouteKey,
    Rule,
};

/// The smallest list of ops that turns `observed` into `desired`; empty when the node is settled.
pub fn diff(desired: &Desired, observed: &Observed) -> Vec<Op> {
    let mut ops = promotions(desired, observed);
    ops.extend(renewals(desired, observed));

    let stale = Stale::new(desired, observed);
    let mut kept = marks::without(observed.nft.as_ref(), &stale.retired);
    if stale.gateway_displaced {
        marks::keep_destinations(kept.as_mut(), desired.nft.as_ref());
    }
    transaction(&mut ops, kept.as_ref(), observed.nft.as_ref());
    ops.extend(flows::of_retired(desired, observed, &stale.retired));
    make_way(&mut ops, desired, observed, &stale);

    let tables = gateway_tables(desired);
    let added = add_addresses(&mut ops, desired, observed);
    add_routes(&mut ops, desired, observed, |table| !tables.contains(&table));
    ops.extend(new_rules(desired, observed, false).map(Op::AddRule));
    let mut there = kept;
    for next in steps::between(desired.nft.as_ref(), there.as_ref()) {
        transaction(&mut ops, Some(&next), there.as_ref());
        there = Some(next);
    }
    transaction(&mut ops, desired.nft.as_ref(), there.as_ref());
    ops.extend(announcements(&added, observed));

    // Addresses in the `former-vips` sets are deleted at once: while one is still present, the node would answer its
    // neighbours by another route.
    let silenced = flows::former(desired.nft.as_ref());
    let gone = observed.addresses.keys().filter(|key| !desired.addresses.contains_key(*key));
    let (at_once, last): (Vec<_>, Vec<_>) = gone.partition(|key| silenced.contains(&key.address.addr()));
    let delete = |key: &&AddressKey| Op::DeleteAddress((*key).clone());
    ops.extend(at_once.iter().map(delete));
    ops.extend(stale.rules_late.iter().map(|rule| Op::DeleteRule(*rule)));
    ops.extend(stale.routes_late.iter().map(|(key, route)| Op::DeleteRoute(*key, route.clone())));
    let unwanted = observed.allowed_ips.iter().filter(|(key, _)| !desired.allowed_ips.contains_key(*key));
    ops.extend(unwanted.map(|(key, peer)| Op::RemoveAllowedIp(key.clone(), *peer)));

    // Dumping the conntrack table may take long, so nothing else has to wait for it.
    ops.extend(flows::of_changed(desired, observed, &stale.retired));
    ops.extend(last.iter().map(delete));
    // Until the deletion above, new connections to the leaving VIP were still answered, without a mark.
    let stays = |address| desired.addresses.keys().any(|key| key.address.addr() == address);
    let left = last.iter().map(|key| key.address.addr()).filter(|&address| !stays(address));
    ops.extend(left.map(|address| Op::Forget(Flow::Address(address))));
    ops
}

/// Deletes the rules and routes that have to go early, and adds the gateways. VIPs whose tables a gateway takes over
/// are deleted before it is added. Gateways whose tables a VIP takes over are deleted after the new gateways are in
/// place.
fn make_way(ops: &mut Vec<Op>, desired: &Desired, observed: &Observed, stale: &Stale) {
    let (displaced, early): (Vec<&Rule>, Vec<&Rule>) =
        stale.rules_early.iter().partition(|rule| is_gateways(rule));
    let emptied: BTreeSet<u32> = displaced.iter().map(|rule| rule.table).collect();
    let delete_routes = |ops: &mut Vec<Op>, wanted: bool| {
        let routes = stale.routes_early.iter().filter(|(key, _)| emptied.contains(&key.table) == wanted);
        ops.extend(routes.map(|(key, route)| Op::DeleteRoute(*key, route.clone())));
    };
    ops.extend(early.into_iter().map(|rule| Op::DeleteRule(*rule)));
    delete_routes(ops, false);
    // The rules that keep a gateway pod's own packets from being routed back to it, and those of exempt addresses, must
    // exist before the gateway's rule.
    let (guards, rules): (Vec<Rule>, Vec<Rule>) =
        new_rules(desired, observed, true).partition(Rule::is_exemption);
    let tables = gateway_tables(desired);
    ops.extend(guards.into_iter().map(Op::AddRule));
    let wanted =
        desired.allowed_ips.iter().filter(|&(key, peer)| observed.allowed_ips.get(key) != Some(peer));
    ops.extend(wanted.map(|(key, peer)| Op::AddAllowedIp(key.clone(), *peer)));
    add_routes(ops, desired, observed, |table| tables.contains(&table));
    ops.extend(rules.into_iter().map(Op::AddRule));
    ops.extend(displaced.into_iter().map(|rule| Op::DeleteRule(*rule)));
    delete_routes(ops, true);
}

/// The missing rules of gateways, or else those of VIPs.
fn new_rules<'a>(
    desired: &'a Desired,
    observed: &'a Observed,
    gateways: bool,
) -> impl Iterator<Item = Rule> + 'a {
    let new = desired.rules.difference(&observed.rules).filter(move |rule| is_gateways(rule) == gateways);
    new.copied()
}

fn gateway_tables(desired: &Desired) -> BTreeSet<u32> {
    desired.rules.iter().filter(|rule| is_gateways(rule)).map(|rule| rule.table).collect()
}

/// Whether the rule matches unmarked packets, and thus belongs to a gateway or protects one of its pods.
fn is_gateways(rule: &Rule) -> bool {
    rule.mark == 0
}

/// An address is renewed when fewer seconds than this are left. The agent then has several passes to do so before the
/// address expires.
const RENEW_BELOW: u32 = LIFETIME / 4 * 3;

/// Renews addresses that are about to expire, and shortens lifetimes that exceed those of a running agent.
fn renewals(desired: &Desired, observed: &Observed) -> Vec<Op> {
    let due = |there: &Address| there.seconds < RENEW_BELOW || there.seconds > LIFETIME;
    let kept = desired.addresses.iter().filter(|(key, address)| {
        observed
            .addresses
            .get(*key)
            .is_some_and(|there| there.no_prefix_route == address.no_prefix_route && due(there))
    });
    kept.filter(|_| desired.renew)
        .map(|(key, address)| Op::RenewAddress(key.clone(), address.clone()))
        .collect()
}

/// The last ops of a stopping agent: they extend the addresses' lifetimes until its successor runs.
pub fn parting(observed: &Observed) -> Vec<Op> {
    let longer = |address: &Address| Address { seconds: vip_lifetime::STOPPED, ..address.clone() };
    observed.addresses.iter().map(|(key, address)| Op::RenewAddress(key.clone(), longer(address))).collect()
}

fn transaction(ops: &mut Vec<Op>, desired: Option<&Table>, observed: Option<&Table>) {
    let changes = litek8s_nft::diff(desired, observed);
    if !changes.is_empty() {
        ops.push(Op::Nft(changes));
    }
}

/// Without `promote_secondaries`, deleting a subnet's primary IPv4 address also deletes the secondary ones, possibly
/// the node's own.
fn promotions(desired: &Desired, observed: &Observed) -> Vec<Op> {
    let all = desired.addresses.keys().chain(observed.addresses.keys());
    let used: BTreeSet<&String> =
        all.filter(|key| key.family() == Family::V4).map(|key| &key.interface).collect();
    used.into_iter()
        .filter(|name| observed.interfaces.get(*name).is_some_and(|interface| !interface.promote_secondaries))
        .map(|name| Op::PromoteSecondaries(name.clone()))
        .collect()
}

/// The rules and routes to delete: early ones before marks are assigned, late ones after the old marks are withdrawn.
struct Stale {
    /// Marks that are in use now and will mean something else.
    retired: BTreeSet<u32>,
    /// Whether a VIP takes over a gateway's table.
    gateway_displaced: bool,
    rules_early: Vec<Rule>,
    rules_late: Vec<Rule>,
    routes_early: Vec<(RouteKey, Route)>,
    routes_late: Vec<(RouteKey, Route)>,
}

impl Stale {
    fn new(desired: &Desired, observed: &Observed) -> Self {
        let active = marks::active(observed.nft.as_ref());
        let retired = marks::retired(desired, observed, &active);
        let of_vips: BTreeSet<u32> =
            desired.rules.iter().filter(|rule| !is_gateways(rule)).map(|rule| rule.table).collect();
        // Rules of marks that stay in use until the nftables transaction are deleted late. So are the rules of
        // gateways, because their destinations have to be marked again first.
        let in_use = |rule: &Rule| match rule.mark {
            0 => !of_vips.contains(&rule.table),
            mark => active.contains(&mark) && !retired.contains(&mark),
        };
        let gateway_displaced = observed.rules.iter().any(|rule| is_gateways(rule) && !in_use(rule));
        let (rules_late, rules_early) =
            observed.rules.difference(&desired.rules).partition(|rule| in_use(rule));
        let tables_in_use: BTreeSet<u32> =
            observed.rules.iter().filter(|rule| in_use(rule)).map(|rule| rule.table).collect();
        let (routes_late, routes_early) = observed
            .routes
            .iter()
            .filter(|(key, _)| !desired.routes.contains_key(*key))
            .map(|(key, route)| (*key, route.clone()))
            // Within a table, the fallback route is deleted last.
            .collect::<BTreeMap<_, _>>()
            .into_iter()
            .partition(|(key, _)| tables_in_use.contains(&key.table));
        let mut stale =
            Self { retired, gateway_displaced, rules_early, rules_late, routes_early, routes_late };
        stale.routes_late.sort_by_key(|(key, _)| (key.metric == FALLBACK_METRIC, *key));
        stale.routes_early.sort_by_key(|(key, _)| (key.metric == FALLBACK_METRIC, *key));
        stale
    }
}

/// Adds the missing addresses. The flags of an address cannot be changed, so one with other flags is deleted first.
fn add_addresses(ops: &mut Vec<Op>, desired: &Desired, observed: &Observed) -> Vec<AddressKey> {
    let mut added = Vec::new();
    for (key, address) in &desired.addresses {
        match observed.addresses.get(key) {
            Some(there) if there.no_prefix_route == address.no_prefix_route => continue,
            Some(_) => ops.push(Op::DeleteAddress(key.clone())),
            None => {}
        }
        ops.push(Op::AddAddress(key.clone(), address.clone()));
        added.push(key.clone());
    }
    added
}

/// Adds routes in the order fallback, on-link, via a router: a router has to be reachable before its route is accepted.
fn add_routes(ops: &mut Vec<Op>, desired: &Desired, observed: &Observed, of: impl Fn(u32) -> bool) {
    let rank = |route: &Route| match route {
        Route::Unreachable | Route::Other => 0,
        Route::Link { .. } => 1,
        Route::Via { .. } | Route::Multipath { .. } => 2,
    };
    let mut wanted: Vec<(&RouteKey, &Route)> =
        desired.routes.iter().filter(|&(key, route)| observed.routes.get(key) != Some(route)).collect();
    wanted.retain(|(key, _)| of(key.table));
    wanted.sort_by_key(|(key, route)| (rank(route), **key));
    for (&key, route) in wanted {
        ops.push(match observed.routes.get(&key) {
            Some(_) => Op::ReplaceRoute(key, route.clone()),
            None => Op::AddRoute(key, route.clone()),
        });
    }
}

fn announcements(added: &[AddressKey], observed: &Observed) -> Vec<Op> {
    let mut by_interface: BTreeMap<&String, Vec<IpAddr>> = BTreeMap::new();
    // No neighbour looks for a routed VIP on the link.
    for key in added.iter().filter(|key| !is_host(key.address)) {
        if observed.interfaces.get(&key.interface).is_some_and(|interface| interface.up) {
            by_interface.entry(&key.interface).or_default().push(key.address.addr());
        }
    }
    by_interface
        .into_iter()
        .map(|(interface, addresses)| Op::Announce { interface: interface.clone(), addresses })
        .collect()
}

#[cfg(test)]
mod tests;
