//! Compiles facts into the state that a node should have.
//!
//! A VIP is either programmed completely or refused with a reason. A mistake in one VIP never keeps the others from
//! being programmed.

mod gateway;
mod guard;
mod problem;
mod returned;
mod table;
mod tunnels;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

pub use gateway::{GatewayStanding, Refusal};
pub use problem::{Problem, mac_text};

use crate::{
    Address, AddressKey, Desired, FALLBACK_METRIC, Facts, Family, Filters, LABEL_PREFIX, LIFETIME,
    MarkNetworks, Observed, Route, RouteKey, Rule, Vip, VipNetworks, normalise,
};

/// The priority of the kernel's rule for the main table. Rules with a higher number are never reached.
const MAIN_RULE: u32 = 32766;

/// The tables that the kernel reserves: `unspec`, `default`, `main` and `local`.
const RESERVED_TABLES: [u32; 4] = [0, 253, 254, 255];

/// The desired state, and the problems found while compiling it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The state that the kernel should have.
    pub desired: Desired,
    /// By VIP name: why the VIP is refused, or in which respect it is degraded. A VIP without an entry has no problem.
    pub problems: BTreeMap<String, Vec<Problem>>,
    /// By VIP name: the entries of `sourceCIDRs` that were ignored.
    pub warnings: BTreeMap<String, Vec<String>>,
    /// By name of the VipGateway: its state on this node.
    pub gateways: BTreeMap<String, GatewayStanding>,
}

impl Plan {
    /// Compiles the plan for these facts, in which unknown pods are kept inside as `filters` say. Their ports are no part
    /// of it; see [`Filters::ports_table`].
    pub fn compile(facts: &Facts, filters: &Filters) -> Self {
        let mut plan = Self::default();
        let mut order: Vec<&Vip> = facts.vips.iter().collect();
        order.sort_by(|a, b| (a.mark, &a.name).cmp(&(b.mark, &b.name)));
        let mut accepted: Vec<Accepted<'_>> = Vec::new();
        let mut owners: BTreeMap<Unique, usize> = BTreeMap::new();
        for vip in order {
            let rivals: BTreeSet<usize> =
                Unique::of(vip).iter().filter_map(|value| owners.get(value).copied()).collect();
            let problems = problem::problems(facts, vip, rivals.into_iter().map(|rival| accepted[rival].vip));
            let refused = problems.iter().any(Problem::refuses);
            if !problems.is_empty() {
                plan.problems.insert(vip.name.clone(), problems);
            }
            if refused {
                continue;
            }
            let networks = normalise(connected(facts, vip), &vip.source_cidrs);
            if !networks.warnings.is_empty() {
                plan.warnings.insert(vip.name.clone(), networks.warnings.clone());
            }
            place(&mut plan.desired, facts, vip, &networks);
            owners.extend(Unique::of(vip).map(|value| (value, accepted.len())));
            accepted.push(Accepted { vip, networks });
        }
        let destinations = gateway::place(&mut plan, facts, filters, &accepted);
        plan.desired.renew = facts.in_company;
        plan.desired.nft = Some(table::table(facts, filters, &accepted, &destinations));
        plan
    }

    /// Whether a VIP is part of the desired state.
    pub fn accepts(&self, vip: &str) -> bool {
        !self.problems.get(vip).is_some_and(|problems| problems.iter().any(Problem::refuses))
    }

    /// Gives the rules of VIPs the priorities of [`Observed::before_tailscale`].
    pub fn precede_tailscale(&mut self, observed: &Observed) {
        let moved = |rule: &Rule| match rule.mark {
            0 => *rule,
            _ => Rule { priority: observed.before_tailscale(rule.priority), ..*rule },
        };
        self.desired.rules = self.desired.rules.iter().map(moved).collect();
    }

    /// Lets the replies of a VIP that has just left pass if they have one of `marks`: the caller routes those.
    pub fn pass_former_replies(&mut self, mask: u32, marks: impl Iterator<Item = u32>) {
        if let Some(table) = &mut self.desired.nft {
            table::pass_former_replies(table, mask, &marks.collect());
        }
    }
}

/// A VIP that is part of the plan, with its normalised networks.
pub(crate) struct Accepted<'a> {
    pub(crate) vip: &'a Vip,
    pub(crate) networks: VipNetworks,
}

/// A value that no two VIPs of a node may share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Unique {
    Address(IpAddr),
    Mark(u32),
    Table(u32),
    Priority(u32),
}

impl Unique {
    fn of(vip: &Vip) -> [Self; 4] {
        [
            Self::Address(vip.address()),
            Self::Mark(vip.mark),
            Self::Table(vip.table),
            Self::Priority(vip.priority),
        ]
    }
}

/// Compiles the plan for these facts, without filters.
pub fn compile(facts: &Facts) -> Plan {
    Plan::compile(facts, &Filters::default())
}

/// The network on a VIP's link, whose hosts are always among its clients.
fn connected(facts: &Facts, vip: &Vip) -> IpNet {
    match (vip.gateway, facts.interfaces.get(&vip.interface)) {
        (Some(gateway), Some(interface)) if vip.is_routed() => interface.network_of(gateway),
        _ => vip.virtual_cidr.trunc(),
    }
}

/// Adds the address, routes and rule of one VIP.
///
/// The VIP's route table always ends in "unreachable". The routes over its interface cannot exist while the interface
/// is down or gone. Without the fallback, the VIP's packets would then fall through to the main table and leave with
/// the node's address.
fn place(desired: &mut Desired, facts: &Facts, vip: &Vip, networks: &VipNetworks) {
    let family = vip.family();
    desired.routes.insert(
        RouteKey { table: vip.table, destination: family.everywhere(), metric: FALLBACK_METRIC },
        Route::Unreachable,
    );
    desired.rules.insert(Rule {
        family,
        priority: vip.priority,
        mark: vip.mark,
        mask: facts.mask,
        from: None,
        to: None,
        table: vip.table,
    });
    let Some(interface) = facts.interfaces.get(&vip.interface) else { return };
    let key = AddressKey { interface: vip.interface.clone(), address: vip.virtual_cidr };
    let address = match family {
        // With a strict reverse path filter and no route to the VIP's network, the node would not even answer ARP
        // requests.
        Family::V4 => {
            Address { label: Some(label(vip)), no_prefix_route: interface.rp_filter != 1, seconds: LIFETIME }
        }
        Family::V6 => Address { label: None, no_prefix_route: true, seconds: LIFETIME },
    };
    // The kernel deletes IPv6 addresses from an interface that goes down.
    if interface.up || family == Family::V4 {
        desired.addresses.insert(key, address);
    }
    if !interface.up {
        return;
    }
    let source = vip.address();
    let key = |destination| RouteKey { table: vip.table, destination, metric: family.route_metric() };
    if let Some(gateway) = vip.gateway {
        let everywhere = vip.detected.then(|| family.everywhere());
        for destination in networks.routes.iter().copied().chain([connected(facts, vip)]).chain(everywhere) {
            let route = Route::Via { gateway, interface: vip.interface.clone(), source };
            desired.routes.insert(key(destination), route);
        }
    }
    desired
        .routes
        .insert(key(vip.on_link(interface)), Route::Link { interface: vip.interface.clone(), source });
}

/// The address label, at most 14 characters long: the kernel allows 15.
fn label(vip: &Vip) -> String {
    format!("{LABEL_PREFIX}{}", vip.index)
}

/// The elements of the egress maps: each (pod, destination network) gets the mark of exactly one VIP. Where two VIPs
/// claim the same destination of a pod, the narrower network wins, then the lower mark. The rest of the broader network
/// is split into parts that do not overlap.
fn egress_claims(accepted: &[Accepted<'_>]) -> BTreeMap<(IpAddr, IpNet), u32> {
    let mut wanted: BTreeSet<(IpAddr, std::cmp::Reverse<u8>, u32, IpNet)> = BTreeSet::new();
    for Accepted { vip, networks } in accepted {
        let MarkNetworks::Specific(marks) = &networks.marks else { continue };
        for pod in vip.pods() {
            wanted.extend(marks.iter().map(|&net| (pod, std::cmp::Reverse(net.prefix_len()), vip.mark, net)));
        }
    }
    let mut claims = BTreeMap::new();
    let mut taken: BTreeMap<IpAddr, Vec<IpNet>> = BTreeMap::new();
    for (pod, _, mark, network) in wanted {
        let holes = taken.entry(pod).or_default();
        for part in crate::subtract(network, holes) {
            claims.insert((pod, part), mark);
        }
        holes.push(network);
    }
    claims
}

#[cfg(test)]
pub(crate) use tests::golden_facts;

#[cfg(test)]
pub(crate) mod tests;

#[cfg(test)]
mod gateway_tests;

#[cfg(test)]
mod tunnel_tests;
