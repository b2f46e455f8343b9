//! The rules and route tables of a plan. A client's packet needs no mark to be routed to its gateway, so it still is
//! after `nft flush ruleset`. Pure.
//!
//! ```text
//! 70: fwmark 0x1000/0x1000 lookup REPLIES         200:     throw CLUSTER; default to the gateway pod, or its node
//! 71: iif litek8s-gw tun_id 200 lookup 200        REPLIES: the addresses of each other node, to that node
//! 71: from CLIENT fwmark 0/0x1000 lookup 200      CLOSED:  throw CLUSTER; default to nowhere
//! 88: iif litek8s-gw lookup SOURCES               SOURCES: throw CLUSTER; default to nobody, on the gateway pods' links
//! 88: iif lo fwmark 0x9000/0x9000 lookup SOURCES
//! 89: iif litek8s-gw lookup CLOSED
//! 89: from CLIENT fwmark 0/0x1000 lookup CLOSED
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_kernel::{PolicyAction, PolicyRoute, PolicyRule, Routing, Vxlan};
use litek8s_plan::{FALLBACK_METRIC, Family, RouteKey};

use super::plan::{EXEMPT, Exit, LINK, NO_GATEWAY, PORT, Plan, SOURCE_CHECK, SOURCE_PORTS, own_address};

const CLOSED_TABLE: u32 = 0x4c39_0000;
const REPLIES_TABLE: u32 = 0x4c3a_0001;
const SOURCES_TABLE: u32 = 0x4c3a_0002;
/// After the rules of cluster DNS.
const REPLIES_PRIORITY: u32 = 70;
const GATEWAY_PRIORITY: u32 = 71;
const SOURCES_PRIORITY: u32 = 88;
const CLOSED_PRIORITY: u32 = 89;
const METRIC: u32 = 2000;
/// No packet is too large for the link, and the outer one is fragmented instead. The sender of a reply could only be
/// told of a lower MTU past the gateway.
const MTU: u32 = 65_000;

pub(super) fn routing(plan: &Plan<'_>) -> Routing {
    let mut routing = Routing::default();
    let own = plan.known.nodes.get(&plan.host.name).into_iter().flat_map(|node| &node.pod_networks);
    let addresses = own.map(IpNet::addr).chain(plan.identified.iter().copied());
    // A node without IPv6 takes no such route.
    let families: BTreeSet<Family> = addresses.map(Family::of).collect();
    let mut vxlan = Vxlan::new(PORT, MTU);
    vxlan.source_ports = Some(SOURCE_PORTS);
    for &family in &families {
        vxlan.addresses.insert(own_address(family, NO_GATEWAY));
        add_table(&mut routing, plan, CLOSED_TABLE, family.everywhere(), PolicyRoute::Discard);
        routing.rules.insert(from_tunnel(family, None, CLOSED_PRIORITY, CLOSED_TABLE));
        add_sources(&mut routing, plan, family);
    }
    routing
        .rules
        .extend(plan.confined().into_iter().map(|client| from(client, CLOSED_PRIORITY, CLOSED_TABLE)));

    let mut priorities: BTreeMap<IpAddr, u32> = BTreeMap::new();
    for placed in plan.gateways.iter().filter(|placed| placed.gateway.refused.is_none()) {
        let (table, destination) = (placed.gateway.table, placed.gateway.destination);
        let family = Family::of(destination.addr());
        if !families.contains(&family) {
            continue;
        }
        let route = match &placed.exit {
            Exit::Pod(hop) => {
                routing.rules.insert(from_tunnel(family, Some(table), GATEWAY_PRIORITY, table));
                add_replies(&mut routing, plan, family);
                PolicyRoute::Via(hop.gateway, hop.interface.clone())
            }
            Exit::Node(local, remote) => tunnel(table, (*local, *remote)),
            Exit::Closed(_) => PolicyRoute::Discard,
        };
        add_table(&mut routing, plan, table, destination, route);
        vxlan.addresses.extend(placed.resolver);
        for &client in placed.clients.iter().filter(|client| Family::of(**client) == family) {
            let priority = priorities.entry(client).or_insert(GATEWAY_PRIORITY);
            routing.rules.insert(from(client, *priority, table));
            *priority = (*priority + 1).min(CLOSED_PRIORITY - 1);
        }
    }
    routing.vxlan = Some(vxlan);
    routing
}

/// The fallback is what remains when the kernel removes a route with its link.
fn add_table(routing: &mut Routing, plan: &Plan<'_>, table: u32, destination: IpNet, route: PolicyRoute) {
    if plan.cluster.iter().any(|network| network.contains(&destination)) {
        return;
    }
    let key = |destination, metric| RouteKey { table, destination, metric };
    let inside = plan.cluster.iter().filter(|network| destination.contains(*network));
    routing.routes.extend(inside.map(|network| (key(*network, METRIC), PolicyRoute::Throw)));
    routing.routes.insert(key(destination, METRIC), route);
    routing.routes.insert(key(destination, FALLBACK_METRIC - 1), PolicyRoute::Unreachable);
}

/// Shows source checks a way back to the hosts behind this node's gateway pods. A reverse lookup has no VNI: that of
/// `rp_filter` comes from the tunnel, and that of a rule in netfilter, such as Calico's, from `lo` with the packet's mark.
fn add_sources(routing: &mut Routing, plan: &Plan<'_>, family: Family) {
    let (mut links, mut elsewhere) = (BTreeSet::new(), Vec::new());
    for placed in
        plan.gateways.iter().filter(|placed| Family::of(placed.gateway.destination.addr()) == family)
    {
        if let Exit::Pod(hop) = &placed.exit {
            links.insert(hop.interface.clone());
        } else if placed.gateway.refused.is_none() {
            elsewhere.push(from_tunnel(
                family,
                Some(placed.gateway.table),
                SOURCES_PRIORITY - 1,
                CLOSED_TABLE,
            ));
        }
    }
    if links.is_empty() {
        return;
    }
    // No host has this address, so a packet with an unknown VNI gets to no pod.
    let nobody = PolicyRoute::OnLink(own_address(family, 0), links);
    add_table(routing, plan, SOURCES_TABLE, family.everywhere(), nobody);
    let mut marked = PolicyRule::new(family, SOURCES_PRIORITY, PolicyAction::Lookup(SOURCES_TABLE));
    (marked.input, marked.mark, marked.mask) = (Some("lo".to_owned()), SOURCE_CHECK, SOURCE_CHECK);
    routing.rules.extend([marked, from_tunnel(family, None, SOURCES_PRIORITY, SOURCES_TABLE)]);
    routing.rules.extend(elsewhere);
}

fn add_replies(routing: &mut Routing, plan: &Plan<'_>, family: Family) {
    let mut rule = PolicyRule::new(family, REPLIES_PRIORITY, PolicyAction::Lookup(REPLIES_TABLE));
    (rule.mark, rule.mask) = (EXEMPT, EXEMPT);
    routing.rules.insert(rule);
    for (name, node) in &plan.known.nodes {
        let Some(ends) = plan.tunnel_to(name) else { continue };
        let endpoint = plan.endpoint(name, family).filter(|_| !plan.host.in_mesh).map(IpNet::from);
        let pods =
            node.pod_networks.iter().map(IpNet::trunc).filter(|network| Family::of(network.addr()) == family);
        for destination in pods.chain(endpoint) {
            routing.routes.insert(
                RouteKey { table: REPLIES_TABLE, destination, metric: METRIC },
                tunnel(NO_GATEWAY, ends),
            );
        }
    }
    // A network plugin that ignores `podCIDRs` may give a pod of this node an address from those of another.
    let displaced =
        plan.identified.iter().filter(|pod| Family::of(**pod) == family && plan.source(**pod) != **pod);
    for pod in displaced {
        let key = RouteKey { table: REPLIES_TABLE, destination: IpNet::from(*pod), metric: METRIC };
        routing.routes.insert(key, PolicyRoute::Throw);
    }
}

fn tunnel(vni: u32, (local, remote): (IpAddr, IpAddr)) -> PolicyRoute {
    PolicyRoute::Tunnel { vni, local, remote, mtu: Some(MTU) }
}

fn from(client: IpAddr, priority: u32, table: u32) -> PolicyRule {
    let mut rule = PolicyRule::new(Family::of(client), priority, PolicyAction::Lookup(table));
    (rule.from, rule.mask) = (Some(client.into()), EXEMPT);
    rule
}

fn from_tunnel(family: Family, vni: Option<u32>, priority: u32, table: u32) -> PolicyRule {
    let mut rule = PolicyRule::new(family, priority, PolicyAction::Lookup(table));
    (rule.input, rule.vni) = (Some(LINK.to_owned()), vni);
    rule
}
