//! Places the VipGateways on this node. A gateway is refused with a reason, or it gets a rule that leads to its table,
//! an "unreachable" fallback in that table, and one route over all of its reachable pods. Without a reachable pod only
//! the fallback is left, and packets to the destination are rejected.
//!
//! A node on whose LAN the destination lies refuses the gateway for itself and its pods. If it runs gateway pods, it still
//! leads the packets of other nodes' pods to them.
//!
//! What other machines say never refuses a gateway, because that would open all of its destination. Their addresses in it
//! are exempt one by one, unless they are unconfirmed.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{Accepted, MAIN_RULE, Plan, RESERVED_TABLES, tunnels};
use crate::family::unmarked;
use crate::{
    FALLBACK_METRIC, Facts, Family, Filters, Gateway, GatewayPod, Hop, IPVS_INTERFACE, NextHop, Route,
    RouteKey, Rule,
};

/// The kernel's main table.
const MAIN_TABLE: u32 = 254;
/// The highest number of next hops in one route. A netlink message has room for several times as many.
const MOST_HOPS: usize = 256;

/// The reason why a gateway is refused on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The destination overlaps a network used for neighbour discovery or multicast.
    LinkLocal(IpNet),
    /// The destination overlaps a cluster network, which contains pods or Services.
    ClusterNetwork(IpNet),
    /// The destination overlaps a network that this interface has an address in.
    Interface(String, IpNet),
    /// The destination contains the address of a node. No plan has this refusal: the address is exempt.
    Node(IpAddr),
    /// The destination contains the API server. No plan has this refusal: the address is exempt.
    ApiServer(IpAddr),
    /// The destination contains the endpoint of a peer of this WireGuard interface. No plan has this refusal: the
    /// address is exempt.
    Endpoint(String, IpAddr),
    /// The route table is reserved by the kernel.
    ReservedTable(u32),
    /// The route table belongs to a VIP of this node.
    TableOfVip(u32, String),
    /// The rule's priority is not usable: 0 belongs to the local table, and from 32766 on the main table is consulted
    /// first.
    PriorityOutOfRange(u32),
    /// Another gateway has the same destination and table.
    Duplicate(String),
    /// The kernel refused the gateway's rules or routes, with this error.
    Failed(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LinkLocal(network) => {
                write!(f, "overlaps {network}, which is used for neighbour discovery")
            }
            Self::ClusterNetwork(network) => write!(f, "overlaps clusterCIDR {network}"),
            Self::Interface(name, network) => write!(f, "overlaps {name} {network}"),
            Self::Node(address) => write!(f, "overlaps node address {address}"),
            Self::ApiServer(address) => write!(f, "overlaps the API server {address}"),
            Self::Endpoint(interface, address) => {
                write!(f, "overlaps the endpoint {address} of a peer of {interface}")
            }
            Self::ReservedTable(table) => write!(f, "route table {table} is reserved by the kernel"),
            Self::TableOfVip(table, vip) => write!(f, "route table {table} belongs to VIP {vip}"),
            Self::PriorityOutOfRange(priority) => {
                write!(f, "rule priority {priority} is not between 1 and {}", MAIN_RULE - 1)
            }
            Self::Duplicate(other) => {
                write!(f, "VipGateway {other} has the same destination and route table; both are refused")
            }
            Self::Failed(error) => f.write_str(error),
        }
    }
}

/// The state of a gateway on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GatewayStanding {
    /// Why the gateway is not programmed, if it is refused.
    pub refused: Option<Refusal>,
    /// The pods that cannot be used as next hops, each with the reason.
    pub unusable: Vec<String>,
    /// The number of pods that share the traffic. With none, packets to the destination are rejected.
    pub pods: usize,
}

/// Adds all acceptable gateways to the plan, and returns their destinations.
pub(super) fn place(
    plan: &mut Plan,
    facts: &Facts,
    filters: &Filters,
    accepted: &[Accepted<'_>],
) -> Vec<IpNet> {
    let mut destinations = Vec::new();
    // Two gateways may have the same destination but need different peers of a WireGuard interface. The one whose rule
    // comes first decides.
    let mut order: Vec<&Gateway> = facts.gateways.iter().collect();
    order.sort_by_key(|gateway| gateway.priority);
    for gateway in order {
        let judged = judge(plan, facts, gateway, accepted);
        let standing = match judged {
            Err(refusal) => {
                if plan.is_own_lan(&refusal, gateway) && gateway.pods.iter().any(|pod| pod.local) {
                    serve_other_nodes(plan, facts, filters, gateway);
                }
                GatewayStanding { refused: Some(refusal), ..GatewayStanding::default() }
            }
            Ok(destination) => {
                destinations.push(destination);
                apply(plan, facts, filters, gateway, &[None])
            }
        };
        plan.gateways.insert(gateway.name.clone(), standing);
    }
    destinations
}

fn judge(plan: &Plan, facts: &Facts, gateway: &Gateway, accepted: &[Accepted<'_>]) -> Result<IpNet, Refusal> {
    let destination = gateway.destination.trunc();
    let overlaps = |other: &IpNet| destination.contains(other) || other.contains(&destination);
    let unmarked = unmarked(Family::of(destination.addr()));
    let refusals = [
        unmarked.into_iter().find(|network| overlaps(network)).map(Refusal::LinkLocal),
        facts.cluster_networks.iter().find(|network| overlaps(network)).map(|n| Refusal::ClusterNetwork(*n)),
        local_network(plan, facts, overlaps),
        RESERVED_TABLES.contains(&gateway.table).then_some(Refusal::ReservedTable(gateway.table)),
        accepted
            .iter()
            .find(|other| other.vip.table == gateway.table)
            .map(|other| Refusal::TableOfVip(gateway.table, other.vip.name.clone())),
        (gateway.priority == 0 || gateway.priority >= MAIN_RULE)
            .then_some(Refusal::PriorityOutOfRange(gateway.priority)),
        facts
            .gateways
            .iter()
            .find(|other| {
                other.name != gateway.name
                    && other.destination.trunc() == gateway.destination.trunc()
                    && other.table == gateway.table
            })
            .map(|other| Refusal::Duplicate(other.name.clone())),
        facts.excluded.get(&gateway.name).map(|error| Refusal::Failed(error.clone())),
    ];
    // Being on the destination's LAN is the weakest reason, because such a node still serves others.
    refusals
        .into_iter()
        .flatten()
        .min_by_key(|refusal| plan.is_own_lan(refusal, gateway))
        .map_or(Ok(destination), Err)
}

impl Plan {
    /// Whether a gateway is refused only because its whole destination is on a LAN of this node.
    pub fn is_on_lan_of(&self, gateway: &Gateway) -> bool {
        let refusal = self.gateways.get(&gateway.name).and_then(|standing| standing.refused.as_ref());
        refusal.is_some_and(|refusal| self.is_own_lan(refusal, gateway))
    }

    fn is_own_lan(&self, refusal: &Refusal, gateway: &Gateway) -> bool {
        let Refusal::Interface(interface, network) = refusal else { return false };
        let is_vip = self.desired.addresses.keys().any(|vip| vip.address == *network);
        network.contains(&gateway.destination) && !is_vip && !interface.starts_with("litek8s")
    }
}

/// Leads the packets of other nodes and their pods to the gateway pods of a node on the destination's LAN.
fn serve_other_nodes(plan: &mut Plan, facts: &Facts, filters: &Filters, gateway: &Gateway) {
    let destination = gateway.destination.trunc();
    let family = Family::of(destination.addr());
    let in_family = |network: &&IpNet| Family::of(network.addr()) == family;
    let sources: Vec<_> =
        facts.cluster_networks.iter().filter(in_family).map(|network| Some(network.trunc())).collect();
    apply(plan, facts, filters, gateway, &sources);
    let has_gateway_pod =
        |network: &&IpNet| gateway.pods.iter().any(|pod| pod.local && network.contains(&pod.address));
    let networks = facts.interfaces.values().flat_map(|interface| &interface.foreign);
    for own_pods in networks.filter(in_family).filter(has_gateway_pod) {
        let (from, to, priority) = (Some(own_pods.trunc()), Some(destination), gateway.priority - 1);
        plan.desired.rules.insert(Rule {
            family,
            priority,
            mark: 0,
            mask: facts.mask,
            from,
            to,
            table: MAIN_TABLE,
        });
    }
}

/// The network of an interface address of this node, VIPs included, that the destination overlaps.
fn local_network(plan: &Plan, facts: &Facts, overlaps: impl Fn(&IpNet) -> bool) -> Option<Refusal> {
    let foreign = facts
        .interfaces
        .iter()
        .filter(|(name, _)| *name != IPVS_INTERFACE)
        .flat_map(|(name, interface)| interface.foreign.iter().map(move |network| (name, network)));
    let own = plan.desired.addresses.keys().map(|key| (&key.interface, &key.address));
    let found = foreign.chain(own).find(|(_, network)| overlaps(network));
    found.map(|(name, network)| Refusal::Interface(name.clone(), *network))
}

/// The addresses without which this node would be cut off: nodes, API servers, and the endpoints of WireGuard peers.
fn exempt(facts: &Facts, filters: &Filters) -> impl Iterator<Item = IpAddr> {
    let peers = facts.tunnels.values().flat_map(|tunnel| tunnel.peers.values());
    facts
        .node_addresses
        .iter()
        .filter(|address| !filters.unconfirmed_nodes.contains(address))
        .chain(&facts.api_servers)
        .copied()
        .chain(peers.filter_map(|peer| peer.endpoint))
}

impl Rule {
    /// Whether it keeps some packets away from a gateway: those of the gateway's own pod, or those to an exempt address.
    pub fn is_exemption(&self) -> bool {
        self.mark == 0 && self.table == MAIN_TABLE
    }
}

/// Routes the packets from `sources` to the gateway's pods. `None` stands for every source.
fn apply(
    plan: &mut Plan,
    facts: &Facts,
    filters: &Filters,
    gateway: &Gateway,
    sources: &[Option<IpNet>],
) -> GatewayStanding {
    let destination = gateway.destination.trunc();
    let family = Family::of(destination.addr());
    let rule = |priority, from, table| Rule {
        family,
        priority,
        mark: 0,
        mask: facts.mask,
        from,
        to: Some(destination),
        table,
    };
    let key = |metric| RouteKey { table: gateway.table, destination, metric };
    plan.desired.rules.extend(sources.iter().map(|from| rule(gateway.priority, *from, gateway.table)));
    plan.desired.routes.insert(key(FALLBACK_METRIC), Route::Unreachable);
    for address in exempt(facts, filters).filter(|address| destination.contains(address)) {
        plan.desired
            .rules
            .insert(Rule { to: Some(address.into()), ..rule(gateway.priority - 1, None, MAIN_TABLE) });
    }

    // A node that runs gateway pods itself only uses those. Otherwise two such nodes could send a packet back and
    // forth.
    let local = gateway.pods.iter().any(|pod| pod.local);
    let mut standing = GatewayStanding::default();
    let mut ways: Vec<(&GatewayPod, &NextHop)> = Vec::new();
    for pod in gateway.pods.iter().filter(|pod| pod.local || !local) {
        if pod.local && Family::of(pod.address) == family {
            // Packets that the gateway pod itself sends to the destination use the main table. Routed back to the pod
            // they would loop until their TTL expires.
            plan.desired.rules.insert(rule(gateway.priority - 1, Some(pod.address.into()), MAIN_TABLE));
        }
        match way(facts, gateway, pod) {
            Ok(way) => ways.push((pod, way)),
            Err(why) => standing.unusable.push(unusable(pod, &why)),
        }
    }
    if let Some(error) = facts.closed.get(&gateway.name) {
        standing.unusable.push(error.clone());
        return standing;
    }
    let ways = tunnels::passable(plan, facts, destination, ways, &mut standing.unusable);
    standing.pods = ways.len();
    if let Some(route) = route(&ways) {
        plan.desired.routes.insert(key(family.route_metric()), route);
    }
    standing
}

pub(super) fn unusable(pod: &GatewayPod, why: &str) -> String {
    format!("pod {} ({}): {why}", pod.name, pod.address)
}

fn way<'a>(facts: &'a Facts, gateway: &Gateway, pod: &GatewayPod) -> Result<&'a NextHop, String> {
    if Family::of(pod.address) != Family::of(gateway.destination.addr()) {
        return Err("its address is in a different address family from the gateway's destination".to_owned());
    }
    if gateway.destination.contains(&pod.address) {
        return Err("its address is inside the gateway's own destination".to_owned());
    }
    match facts.hops.get(&pod.address) {
        Some(Ok(way)) => Ok(way),
        Some(Err(why)) => Err(why.to_string()),
        None => Err("no route to it is known".to_owned()),
    }
}

/// One multipath route over all next hops. Pods behind the same router add to its weight.
fn route(ways: &[&NextHop]) -> Option<Route> {
    let mut shares: BTreeMap<(IpAddr, &str), u8> = BTreeMap::new();
    for way in ways {
        let share = shares.entry((way.gateway, &way.interface)).or_default();
        *share = share.saturating_add(1);
    }
    let hops = shares.into_iter().take(MOST_HOPS).map(|((gateway, interface), weight)| Hop {
        gateway,
        interface: interface.to_owned(),
        weight,
    });
    // With different source addresses the route names none, and the kernel uses that of the chosen interface.
    let source =
        ways.first().map(|way| way.source).filter(|first| ways.iter().all(|way| way.source == *first));
    Route::through(hops.collect(), source)
}
