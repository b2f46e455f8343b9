//! The rules and routes beside those of the plan. Pure.
//!
//! ```text
//! table of a VIP: throw CLUSTER               a reverse path filter that uses the mark finds the pod
//! 90: fwmark 0x800/0x800 lookup DIRECT        DIRECT: the networks on the links of routed VIPs
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_kernel::{PolicyAction, PolicyRoute, PolicyRule, Routing};
use litek8s_plan::{Desired, Facts, Family, Observed, Route, RouteKey, Rule, Vip};

use super::table::{DIRECT, has_direct_clients};

const DIRECT_TABLE: u32 = 0x4c3b_0001;
/// After the rules for the clients of gateways.
const DIRECT_PRIORITY: u32 = 90;
/// Above that of the plan's routes, which may have the same destination.
const METRIC: u32 = 2000;

pub(super) fn routing(
    facts: &Facts,
    vips: &[(&Vip, u32)],
    desired: &Desired,
    observed: &Observed,
) -> Routing {
    let mut routing = Routing::default();
    // A table that goes is in use until the plan is applied.
    let mut tables = on_link(&observed.rules, &observed.routes);
    tables.extend(on_link(&desired.rules, &desired.routes));
    let cluster = facts.cluster();
    for ((table, family), link) in tables {
        // The kernel looks for the VIP's router in this table too, and that may be a node.
        let is_on_link = |network: &IpNet| link.is_some_and(|link| link.contains(network));
        for &destination in cluster.iter().filter(|one| Family::of(one.addr()) == family && !is_on_link(one))
        {
            routing.routes.insert(RouteKey { table, destination, metric: METRIC }, PolicyRoute::Throw);
        }
    }
    for (vip, _) in vips.iter().filter(|(vip, _)| has_direct_clients(facts, vip)) {
        add_direct(&mut routing, facts, vip);
    }
    routing
}

/// The tables of VIPs, each with the network that it reaches without a router.
fn on_link(
    rules: &BTreeSet<Rule>,
    routes: &BTreeMap<RouteKey, Route>,
) -> BTreeMap<(u32, Family), Option<IpNet>> {
    let of_vips = rules.iter().filter(|rule| rule.mark != 0);
    let mut tables: BTreeMap<_, _> = of_vips.map(|rule| ((rule.table, rule.family), None)).collect();
    for (key, _) in routes.iter().filter(|(_, route)| matches!(route, Route::Link { .. })) {
        tables.entry((key.table, key.family())).and_modify(|link| *link = Some(key.destination));
    }
    tables
}

fn add_direct(routing: &mut Routing, facts: &Facts, vip: &Vip) {
    let Some(interface) = facts.interfaces.get(&vip.interface).filter(|link| link.up) else { return };
    let mut rule = PolicyRule::new(vip.family(), DIRECT_PRIORITY, PolicyAction::Lookup(DIRECT_TABLE));
    (rule.mark, rule.mask) = (DIRECT, DIRECT);
    routing.rules.insert(rule);
    for own in interface.foreign.iter().filter(|own| Family::of(own.addr()) == vip.family()) {
        if !matches!(own.addr(), IpAddr::V6(own) if own.is_unicast_link_local()) {
            let key = RouteKey { table: DIRECT_TABLE, destination: own.trunc(), metric: METRIC };
            routing.routes.insert(key, PolicyRoute::Link(vip.interface.clone()));
        }
    }
}
