//! Converts VipGateways and their VipRoutes into inputs of the plan, and its results into the annotation that reports
//! them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use kube::ResourceExt;
use litek8s_crds::{GatewayOnNode, VipGateway, VipGatewaySpec, VipRoute};
use litek8s_plan::mesh::{DEVICE, MeshGateways};
use litek8s_plan::{Facts, Gateway, GatewayPod, NextHop, NoNextHop, Observed, Op, Plan, Route, free_mark};
use litek8s_protocol::reachability::{PeerState, Reachability};

use crate::client_gateways::Reports;

/// How many unusable pods are named for each gateway, and the length of each reason in characters: all of it goes into
/// one annotation.
const MOST_NAMED: usize = 4;
const MOST_SAID: usize = 240;
/// The total size in bytes of the reasons for all gateways. An object with more than 256 KiB of annotations is refused,
/// and a node whose Lease is not renewed counts as silent.
const MOST_REASONS: usize = 64 << 10;
/// Replaces the reason of a refused gateway when the space is used up.
const UNSAID: &str = "see the log of the node's agent";

/// The gateways without a selection of clients that can be read, and the errors of the others by name. Of several with one
/// destination and table only the oldest counts: the plan would refuse them all, and so open the destination.
pub(crate) fn read<'a>(
    gateways: impl Iterator<Item = &'a VipGateway>,
    routes: &BTreeMap<String, VipRoute>,
    node: &str,
) -> (Vec<Gateway>, BTreeMap<String, String>) {
    let (mut read, mut unreadable) = (Vec::<Gateway>::new(), BTreeMap::new());
    let mut oldest_first = Vec::from_iter(gateways.filter(|gateway| gateway.spec.clients.is_none()));
    oldest_first.sort_by_cached_key(|gateway| (gateway.creation_timestamp(), gateway.name_any()));
    for gateway in oldest_first {
        let unique = |new: Gateway| {
            let same =
                |old: &&Gateway| (old.destination.trunc(), old.table) == (new.destination.trunc(), new.table);
            match read.iter().find(same) {
                Some(old) => {
                    Err(format!("the older VipGateway {} has the same destination and route table", old.name))
                }
                None => Ok(new),
            }
        };
        match one(gateway, routes, node).and_then(unique) {
            Ok(gateway) => read.push(gateway),
            Err(why) => {
                unreadable.insert(gateway.name_any(), why);
            }
        }
    }
    read.sort_by(|a, b| a.name.cmp(&b.name));
    (read, unreadable)
}

fn one(gateway: &VipGateway, routes: &BTreeMap<String, VipRoute>, node: &str) -> Result<Gateway, String> {
    let spec = &gateway.spec;
    let destination: IpNet = spec
        .destination_cidr
        .parse()
        .map_err(|_| format!("destinationCIDR {} is not a valid network", spec.destination_cidr))?;
    let number = |field: &str, value: i64| {
        u32::try_from(value).map_err(|_| format!("{field} {value} is not between 1 and {}", u32::MAX))
    };
    let table = number("routeTable", spec.route_table)?;
    let name = gateway.name_any();
    let mut pods: Vec<GatewayPod> = routes
        .values()
        .filter(|route| is_route_of(route, &name, spec))
        .filter_map(|route| {
            let spec = &route.spec;
            Some(GatewayPod {
                name: format!("{}/{}", spec.pod.namespace, spec.pod.name),
                address: spec.pod_ip.parse().ok()?,
                local: spec.node == node,
            })
        })
        .collect();
    // While a VipRoute is being replaced, the old and the new one exist under different names.
    pods.sort_by_key(|pod| pod.address);
    pods.dedup_by_key(|pod| pod.address);
    let priority = number("routingPriority", spec.routing_priority)?;
    Ok(Gateway { name, destination, table, priority, pods })
}

/// Whether a route belongs to the gateway as it is specified now. A controller of an earlier release ignores
/// `podNamespace`.
pub(super) fn is_route_of(route: &VipRoute, gateway: &str, spec: &VipGatewaySpec) -> bool {
    let network = |text: &str| text.parse().ok().as_ref().map(IpNet::trunc);
    // The cheap comparisons come first, because every gateway examines all routes.
    route.spec.gateway == gateway
        && i64::from(route.spec.route_table) == spec.route_table
        && spec.admits_namespace(&route.spec.pod.namespace)
        && network(&route.spec.destination_cidr) == network(&spec.destination_cidr)
}

/// The gateways that concern the mesh.
pub(crate) fn over_mesh(facts: &Facts, plan: &Plan) -> MeshGateways {
    let mut gateways = MeshGateways { remote: remote(facts, plan), ..MeshGateways::default() };
    for gateway in &facts.gateways {
        let Some(standing) = plan.gateways.get(&gateway.name) else { continue };
        let destination = gateway.destination.trunc();
        if gateway.pods.iter().any(|pod| pod.local)
            && (standing.refused.is_none() || plan.is_on_lan_of(gateway))
        {
            gateways.served.insert(destination);
        }
        let overlaps = |other: &IpNet| destination.contains(other) || other.contains(&destination);
        let is_shared =
            facts.gateways.iter().any(|other| other.name != gateway.name && overlaps(&other.destination));
        let mut exemptions = plan.desired.rules.iter().filter(|rule| rule.is_exemption());
        if gateways.remote.contains_key(&destination)
            && standing.pods > 0
            && !is_shared
            && !exemptions.any(|rule| rule.to.as_ref().is_some_and(overlaps))
        {
            gateways.priorities.insert(destination, gateway.priority);
        }
    }
    gateways
}

/// The destinations that are reached over the mesh, each with one pod: WireGuard sends a network to a single peer.
fn remote(facts: &Facts, plan: &Plan) -> BTreeMap<IpNet, IpAddr> {
    let applied = |gateway: &&Gateway| {
        plan.gateways.get(&gateway.name).is_some_and(|standing| standing.refused.is_none())
    };
    let over = |pod: &&GatewayPod| {
        let way = facts.hops.get(&pod.address).and_then(|way| way.as_ref().ok());
        !pod.local && way.is_some_and(|way| way.interface == DEVICE)
    };
    // Of several gateways with the same destination, the one whose rule comes first is used. A gateway with a pod on
    // this node uses that pod instead of the mesh.
    let mut gateways: Vec<&Gateway> = facts.gateways.iter().filter(applied).collect();
    gateways.sort_by_key(|gateway| std::cmp::Reverse(gateway.priority));
    let led = gateways.into_iter().filter(|gateway| !gateway.pods.iter().any(|pod| pod.local));
    led.filter_map(|gateway| {
        let pod = gateway.pods.iter().filter(over).map(|pod| pod.address).min()?;
        Some((gateway.destination.trunc(), pod))
    })
    .collect()
}

/// The next hop to each gateway pod, or the reason why there is none.
pub(crate) type Ways = BTreeMap<IpAddr, Result<NextHop, NoNextHop>>;

/// Takes the next hops away from the pods on unreachable nodes. A gateway that has no other pod is closed.
pub(crate) fn avoid_unreachable(hops: &mut Ways, nodes: &BTreeMap<IpAddr, String>, view: &Reachability) {
    for (pod, hop) in hops {
        let Some(node) = nodes.get(pod).filter(|node| view.is_unreachable(node)) else { continue };
        // A neighbour that is too busy to run WireGuard still forwards on the LAN.
        let is_on_lan = view.peer(node).is_some_and(|peer| peer.on_link && peer.state != PeerState::Absent);
        if !(is_on_lan && hop.as_ref().is_ok_and(|hop| hop.interface != DEVICE)) {
            *hop = Err(NoNextHop::NodeUnreachable(node.clone()));
        }
    }
}

/// The parameters of the kernel's route lookups. While they and the node's links, addresses, routes and rules stay the
/// same, the result does too.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Question {
    pub(crate) pods: BTreeSet<IpAddr>,
    /// A mark that no VIP uses.
    pub(crate) mark: u32,
    /// Our own tables. Their routes do not count.
    pub(crate) tables: BTreeSet<u32>,
}

/// The pods to resolve. If a gateway has pods on this node, only those are used.
pub(crate) fn question(facts: &Facts, observed: &Observed) -> Question {
    let used = |gateway: &Gateway| {
        let local = gateway.pods.iter().any(|pod| pod.local);
        let used = gateway.pods.iter().filter(|pod| pod.local || !local);
        used.map(|pod| pod.address).collect::<Vec<_>>()
    };
    let ours = || observed.rules.iter().filter(|rule| !rule.is_exemption());
    let marks = ours().map(|rule| rule.mark).chain(facts.vips.iter().map(|vip| vip.mark)).collect();
    Question {
        pods: facts.gateways.iter().flat_map(used).collect(),
        mark: free_mark(facts.mask, &marks),
        tables: ours().map(|rule| rule.table).collect(),
    }
}

/// A log text for the next hops that changed, if any. It names the first few.
pub(crate) fn news(before: &Ways, now: &Ways) -> Option<String> {
    let mut news = now.iter().filter(|(pod, way)| before.get(*pod) != Some(*way));
    let first =
        news.by_ref().take(MOST_NAMED).map(|(pod, way)| (pod, way.as_ref().map_err(ToString::to_string)));
    let first: BTreeMap<_, _> = first.collect();
    let more = match news.count() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (!first.is_empty()).then(|| format!("{first:?}{more}"))
}

/// The state of every gateway, with reasons as far as there is space.
pub(crate) fn said(
    gateways: &[Gateway],
    plan: &Plan,
    unreadable: &BTreeMap<String, String>,
    with_clients: &Reports,
) -> Reports {
    let mut said: BTreeMap<&str, GatewayOnNode> = BTreeMap::new();
    let mut room = MOST_REASONS;
    let mut reason = |why: &str| {
        let why = short(why);
        room = room.checked_sub(why.len())?;
        Some(why)
    };
    for gateway in gateways {
        let Some(standing) = plan.gateways.get(&gateway.name) else { continue };
        let refused = standing.refused.as_ref().map(|refusal| {
            let why = reason(&refusal.to_string());
            why.unwrap_or_else(|| UNSAID.to_owned())
        });
        let entry = GatewayOnNode {
            applied: refused.is_none().then(|| gateway.destination.trunc().to_string()),
            refused,
            unusable: standing.unusable.iter().take(MOST_NAMED).filter_map(|why| reason(why)).collect(),
            ..GatewayOnNode::default()
        };
        said.insert(&gateway.name, entry);
    }
    for (name, why) in unreadable {
        let refused = reason(why).or_else(|| Some(UNSAID.to_owned()));
        said.insert(name, GatewayOnNode { refused, ..GatewayOnNode::default() });
    }
    let mut all = with_clients.clone();
    for (name, state) in said {
        let clients = with_clients.get(name).and_then(|report| report.clients.clone());
        all.insert(name.to_owned(), GatewayOnNode { clients, ..state });
    }
    for gateway in gateways.iter().filter(|gateway| plan.is_on_lan_of(gateway)) {
        all.entry(gateway.name.clone()).or_default().on_lan = Some(gateway.destination.trunc().to_string());
    }
    all
}

fn short(text: &str) -> String {
    text.chars().take(MOST_SAID).collect()
}

/// The gateway that an op belongs to, and whether the op concerns only its route over the pods. If such an op is
/// refused, the gateway is closed instead of removed.
pub(crate) fn of_op<'a>(op: &Op, gateways: &'a [Gateway]) -> Option<(&'a str, bool)> {
    let leads = |gateway: &Gateway, destination: IpNet| gateway.destination.trunc() == destination;
    let (found, pods) = match op {
        Op::AddRoute(key, route) | Op::ReplaceRoute(key, route) | Op::DeleteRoute(key, route) => {
            let by_key = |gateway: &&Gateway| gateway.table == key.table && leads(gateway, key.destination);
            (gateways.iter().find(by_key), *route != Route::Unreachable)
        }
        Op::AddRule(rule) | Op::DeleteRule(rule) => {
            let to = rule.to?;
            let by_rule = |gateway: &&Gateway| {
                leads(gateway, to) && (gateway.table == rule.table || rule.from.is_some())
            };
            let exempts = |gateway: &&Gateway| rule.is_exemption() && gateway.destination.contains(&to);
            (gateways.iter().find(by_rule).or_else(|| gateways.iter().find(exempts)), false)
        }
        Op::AddAllowedIp(key, _) | Op::RemoveAllowedIp(key, _) => {
            // Of several gateways with the same destination, the one whose rule comes first.
            let all = gateways.iter().filter(|gateway| leads(gateway, key.network));
            (all.min_by_key(|gateway| gateway.priority), true)
        }
        Op::PromoteSecondaries(_)
        | Op::RenewAddress(..)
        | Op::Nft(_)
        | Op::Forget(_)
        | Op::AddAddress(..)
        | Op::DeleteAddress(_)
        | Op::Announce { .. } => return None,
    };
    found.map(|gateway| (gateway.name.as_str(), pods))
}

#[cfg(test)]
mod tests;
