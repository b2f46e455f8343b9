//! The status of each object: conditions, and explanations for users.
//!
//! # Reasons: Services
//!
//! - `Ready`: Every VIP of the Service is configured on its node.
//! - `Pending`: A new address is being probed, or an agent has not confirmed its VIP yet.
//! - `AddressConflict`: Another device uses the only free address of the pool.
//! - `NotPlaced`: At least one VIP has no node, and the message gives a reason for each.
//! - `NoAddresses`: The Service has the label `netwrangler.dev/ingress`, but no `externalIPs`.
//! - `NoReadyEndpoint`: The shared VIP is configured for other Services, but this one has no ready endpoint.
//! - `NoLocalEndpoint`: The VIP is on a node without an endpoint, so no pod uses it as its source IP.
//! - `AnnotationIgnored`: The Service keeps its VIP, although a MetalLB or kube-vip annotation requests another.
//!
//! # Reasons: VipConfig
//!
//! - `NotAccepted`: No version of the spec has ever been accepted.
//! - `AsAsked`: The VipConfig has no problem.
//!
//! # Reasons: VipNetwork
//!
//! - `InForce`: The network is in effect.
//! - `Served`: No node reports a problem with the network.
//! - `NoNodeAttached`: No node is on the detected LAN, and the network waits for one.
//! - `Overlaps`: Another VipNetwork has the same addresses, and takes precedence: one with VIPs, else the more
//!   specific, else the older.
//! - `NodesCannotServe`: Some nodes cannot serve the network.
//! - `VipsImpaired`: A node with a VIP does not forward packets, cannot find the router, or has a smaller subnet.

use litek8s_crds::{VipConfigSpec, VipService, other_load_balancer};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use jiff::SignedDuration;

use super::allocate::Allocator;
use super::annotations;
use super::assignment::{AddressPlacement, ServicePlacement, Why};
use super::config::ConfigJudgement;
use super::networks::{NetworkProblem, Networks};
use super::pool::Taken;
use crate::cidr;
use crate::runtime::outage::{Grace, Outage};
use crate::runtime::{Verdict, few, later};
use crate::vip::inputs::{Address, AddressKey, ConfigFact, Exclusion, Inputs, Network};
use crate::vip::refusal::Refusal;

/// The status of the VipConfig.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigReport {
    /// The `metadata.generation` that the decision is based on.
    pub generation: i64,
    /// `Accepted`.
    pub verdict: Verdict,
    /// `Ready`: whether some specification is in force.
    pub ready: Verdict,
    /// `Degraded`.
    pub degraded: Verdict,
    /// The specification in force.
    pub accepted: Option<VipConfigSpec>,
    /// How many VIPs a node has marks, route tables and rule priorities for.
    pub capacity: u64,
}

/// The status of a VipNetwork.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkReport {
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// The `metadata.generation` that the decision is based on.
    pub generation: i64,
    /// `Accepted`.
    pub accepted: Verdict,
    /// `Ready`.
    pub ready: Verdict,
    /// `Degraded`: nodes that should serve the network cannot, or other machines use its addresses.
    pub degraded: Verdict,
    /// How many VipAddresses belong to it.
    pub used: i64,
    /// How many of its addresses can be VIPs: all but the network, broadcast and gateway addresses.
    pub size: i64,
    /// How many addresses of its pool are free; `None` if it has no pool.
    pub free: Option<i64>,
    /// Which parts of its specification are ignored, and why.
    pub warnings: Vec<String>,
}

/// The status of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceReport {
    /// Its namespace and name.
    pub key: VipService,
    /// Its UID.
    pub uid: String,
    /// `netwrangler.dev/VipsReady`.
    pub verdict: Verdict,
    /// The addresses for the Service's status: those that have a VipAddress or are moving, or all from a pool.
    pub placed: Vec<IpAddr>,
    /// The state of each address that it lists.
    pub addresses: Vec<AddressReport>,
}

/// How far an address is on its way to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressState {
    /// In place on its node.
    Ready,
    /// A node was chosen, but does not report the address as in place yet, or no longer reports.
    Pending,
    /// It has no node, for this reason.
    Unplaced(&'static str),
}

/// The state of one address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressReport {
    /// The address.
    pub text: String,
    /// The node that has the address or is about to get it.
    pub node: Option<String>,
    /// How far it is.
    pub state: AddressState,
    /// Where it is and why, or why it has no place.
    pub explanation: String,
}

pub(crate) fn config(input: &ConfigFact, judged: &ConfigJudgement) -> ConfigReport {
    let (verdict, accepted) = match &judged.problem {
        None => (Verdict::new(true, "Accepted", "in force"), Some(input.spec.clone())),
        Some(problem) => {
            let stays = if judged.active.is_some() {
                "; the last accepted specification stays in effect"
            } else {
                ""
            };
            let message = format!("{}{stays}", problem.message);
            (Verdict::new(false, problem.reason, message), input.status.accepted.clone())
        }
    };
    let ready = match &judged.active {
        Some(config) => Verdict::new(
            true,
            "InForce",
            format!("a node can hold at most {} addresses of one Service", config.limit),
        ),
        None => {
            Verdict::new(false, "NotAccepted", "no specification has been accepted, so no VIPs are assigned")
        }
    };
    let degraded = match judged.active.as_ref().and_then(|config| config.degraded.as_ref()) {
        Some((reason, message)) => Verdict::new(true, reason, message),
        None => Verdict::new(false, "AsAsked", "nothing is limited"),
    };
    let capacity = judged.active.as_ref().map_or(0, |config| config.slots.capacity());
    ConfigReport { generation: input.generation, verdict, ready, degraded, accepted, capacity }
}

pub(crate) fn network(
    input: &Network,
    networks: &Networks<'_>,
    inputs: &Inputs,
    taken: &Taken,
) -> NetworkReport {
    let used = inputs
        .addresses
        .iter()
        .filter(|address| address.managed && address.spec.network == input.name)
        .count();
    let accepted = Verdict::new(true, "Accepted", "the specification is valid");
    let (accepted, ready) = match networks.refused.get(input.name.as_str()) {
        None => match &input.detection.absence {
            Some(message) => (accepted, Verdict::new(false, "NoNodeAttached", message)),
            None => (accepted, Verdict::new(true, "InForce", "VIPs can be assigned from this network")),
        },
        Some(NetworkProblem::NotAccepted { reason, message }) => {
            let verdict = Verdict::new(false, reason, message);
            (verdict.clone(), verdict)
        }
        Some(NetworkProblem::Undetected { reason, message }) => {
            (accepted, Verdict::new(false, reason, message))
        }
        Some(NetworkProblem::Overlaps { message } | NetworkProblem::PoolsOverlap { message }) => {
            (accepted, Verdict::new(false, "Overlaps", message))
        }
    };
    let enabled = networks.enabled.get(input.name.as_str());
    let is_advertised = enabled.is_some_and(|network| network.bgp.is_some());
    NetworkReport {
        name: input.name.clone(),
        uid: input.uid.clone(),
        generation: input.generation,
        accepted,
        ready,
        degraded: degraded(input, inputs),
        used: i64::try_from(used).unwrap_or(i64::MAX),
        size: cidr::network(&input.spec.network_cidr).map_or(0, if is_advertised { addresses } else { size }),
        free: enabled.and_then(|network| taken.free(network)),
        warnings: enabled.map(|network| network.warnings.clone()).unwrap_or_default(),
    }
}

/// How many addresses of a network can be VIPs.
fn size(network: IpNet) -> i64 {
    let bits = u32::from(network.max_prefix_len() - network.prefix_len());
    let reserved = if network.addr().is_ipv4() && bits > 1 { 3 } else { 1 };
    (addresses(network) - reserved).max(0)
}

fn addresses(network: IpNet) -> i64 {
    let bits = u32::from(network.max_prefix_len() - network.prefix_len());
    1i64.checked_shl(bits).filter(|all| *all > 0).unwrap_or(i64::MAX)
}

/// The condition `Degraded` of a network: some nodes cannot serve it, or another machine uses one of its addresses.
fn degraded(network: &Network, inputs: &Inputs) -> Verdict {
    // A silent agent's last report is ignored: the agent may have been removed from that node for good.
    let heard = inputs.nodes.iter().filter(|node| node.no_new_vips.is_none() && !node.is_unresponsive);
    let exclusion = |node: &str| network.exclusion(node);
    let unavailable = heard.filter_map(|node| {
        let why = match exclusion(&node.name) {
            Some(Exclusion::OtherNetwork) => return None,
            Some(fault @ (Exclusion::OffLink | Exclusion::OldAgent)) => fault.describe(),
            Some(Exclusion::Unconfirmed) | None => node.unavailable.get(&network.name)?.as_str(),
        };
        Some(format!("{}: {why}", node.name))
    });
    let conflicts = inputs.addresses.iter().filter(|address| address.spec.network == network.name);
    let conflicts = conflicts.filter_map(|address| {
        Some(format!("{} on {}: {}", address.ip()?, address.spec.node, address.conflict.as_ref()?))
    });
    let (unavailable, conflicts) = (listed(unavailable.collect()), listed(conflicts.collect()));
    match (unavailable, conflicts) {
        (None, None) => {
            if let Some(obstacles) = obstacles(network, inputs) {
                return Verdict::new(true, "VipsImpaired", obstacles);
            }
            let others =
                inputs.nodes.iter().filter(|node| exclusion(&node.name) == Some(Exclusion::OtherNetwork));
            let message = match listed(others.map(|node| node.name.clone()).collect()) {
                Some(nodes) => {
                    format!("no node on this network reports a problem; nodes on other networks: {nodes}")
                }
                None => "no node reports a problem with this network".to_owned(),
            };
            Verdict::new(false, "Served", message)
        }
        (Some(nodes), None) => Verdict::new(true, "NodesCannotServe", nodes),
        (None, Some(addresses)) => Verdict::new(true, "AddressConflict", addresses),
        (Some(nodes), Some(addresses)) => {
            Verdict::new(true, "NodesCannotServe", format!("{nodes}; address conflicts: {addresses}"))
        }
    }
}

/// What the nodes that hold VIPs of a network find wrong with their links to it.
fn obstacles(network: &Network, inputs: &Inputs) -> Option<String> {
    let holds = |node: &str| {
        inputs.addresses.iter().any(|one| one.spec.network == network.name && one.spec.node == node)
    };
    let all = network.membership.obstacles.iter();
    listed(all.filter(|(node, _)| holds(node)).map(|(node, why)| format!("{node}: {why}")).collect())
}

fn listed(mut all: Vec<String>) -> Option<String> {
    all.sort();
    (!all.is_empty()).then(|| few(&all))
}

/// The report of each Service, in the order of `placements`.
pub(crate) fn services(
    inputs: &Inputs,
    placements: &[ServicePlacement<'_>],
    allocator: &Allocator<'_>,
) -> Vec<ServiceReport> {
    let mut groups: BTreeMap<&VipService, Vec<&ServicePlacement<'_>>> = BTreeMap::new();
    for group in placements.iter().filter(|placement| placement.is_group()) {
        group.members.iter().for_each(|member| groups.entry(&member.key).or_default().push(group));
    }
    let own = placements.iter().filter(|placement| !placement.is_group());
    own.map(|placement| {
        service(inputs, placement, &groups.remove(&placement.service.key).unwrap_or_default(), allocator)
    })
    .collect()
}

/// A Service's own and shared addresses, in the order in which it lists them.
fn vips<'a>(
    own: &'a ServicePlacement<'a>,
    groups: &[&'a ServicePlacement<'a>],
) -> Vec<(&'a ServicePlacement<'a>, &'a AddressPlacement<'a>)> {
    let placements = std::iter::once(own).chain(groups.iter().copied());
    let mut vips: Vec<_> =
        placements.flat_map(|placement| placement.vips.iter().map(move |vip| (placement, vip))).collect();
    if !groups.is_empty() {
        let listed: Vec<_> = own.service.requested.iter().map(|text| cidr::address(text)).collect();
        vips.sort_by_cached_key(|(_, vip)| {
            let ip = cidr::address(&vip.text);
            listed.iter().position(|listed| *listed == ip)
        });
    }
    vips
}

/// The remark that names the other Services of these groups; empty if there are none.
fn shared_with(own: &ServicePlacement<'_>, groups: &[&ServicePlacement<'_>]) -> String {
    let others = groups.iter().flat_map(|group| &group.members).filter(|one| one.uid != own.service.uid);
    let names: BTreeSet<String> =
        others.map(|one| format!("{}/{}", one.key.namespace, one.key.name)).collect();
    listed(names.into_iter().collect()).map(|names| format!("; shared with {names}")).unwrap_or_default()
}

/// The verdict on a Service that is left to another load balancer.
pub(crate) fn yielded(key: &VipService) -> Verdict {
    Verdict::new(false, other_load_balancer::REASON, other_load_balancer::message(&key.namespace, &key.name))
}

fn service(
    inputs: &Inputs,
    placement: &ServicePlacement<'_>,
    groups: &[&ServicePlacement<'_>],
    allocator: &Allocator<'_>,
) -> ServiceReport {
    let all = vips(placement, groups);
    let (total, vips) = (all.len(), || all.iter().map(|&(_, vip)| vip));

    // Addresses from a pool stay in the status even when they are not placed: the next controller reads from there that
    // the Service has them. So does one that moves, because proxies forward only the addresses in the status.
    // An annotation is ignored only while the status has the address from before it was read.
    let given = placement.service.unnamed.is_some() || placement.service.ignored_annotation.is_some();
    let placed: Vec<IpAddr> = vips()
        .filter(|vip| !matches!(vip.outcome, Err(Refusal::HeldByService(_))))
        .filter(|vip| given || (vip.node().is_some() && vip.before.is_some()))
        .filter_map(|vip| cidr::address(&vip.text))
        .collect();
    let ready = vips().filter(|vip| object(vip).is_some_and(|object| object.ready)).count();
    let refused = all.iter().filter_map(|(placement, vip)| {
        let refusal = vip.outcome.as_ref().err()?;
        Some(format!("{}: {}, {}", vip.text, vip.reason(refusal), placement.describe(vip, refusal)))
    });
    let refused: Vec<String> = refused.collect();
    let outages = || vips().filter_map(|vip| Some((vip, outage(vip, allocator)?)));
    let has_pod_on =
        |node: &str| placement.service.endpoints.iter().any(|one| one.node.as_deref() == Some(node));
    let mut verdict = if placement.service.has_yielded {
        yielded(&placement.service.key)
    } else if let Some(withheld) = withheld(inputs, &placement.service.withheld) {
        withheld
    } else if total == 0 {
        let message = "the Service lists no address in externalIPs";
        Verdict::new(false, "NoAddresses", message)
    } else if !refused.is_empty() {
        let message = format!("{}/{total} placed: {}", total - refused.len(), few(&refused));
        Verdict::new(false, "NotPlaced", message)
    } else if let Some(worst) = outages().map(|(_, (outage, _))| outage).max() {
        let each = outages().map(|(vip, (outage, node))| format!("{}: {}", vip.text, outage.describe(node)));
        Verdict::new(false, worst.reason(), few(&each.collect::<Vec<_>>()))
    } else if placement.service.egress
        && let Some(bypassed) = inputs.bypasses.verdict(has_pod_on)
    {
        bypassed
    } else if ready < total {
        // A running count would cost a write of the status for each address.
        let message = format!("{total}/{total} placed, but not all are active on their nodes yet");
        Verdict::new(false, "Pending", message)
    } else if !groups.is_empty() && !placement.has_endpoint {
        Verdict::new(
            false,
            "NoReadyEndpoint",
            "the Service's addresses are active, but it has no ready endpoint",
        )
    } else if placement.service.egress
        && let Some((_, vip)) = all.iter().find(|(of, vip)| lacks_local_pod(placement, of, vip))
    {
        let message = format!(
            "{} answers, but no pod uses it as its source IP: run a pod on a node that can hold the VIP",
            vip.text
        );
        Verdict::new(false, "NoLocalEndpoint", message)
    } else if let Some(key) = placement.service.ignored_annotation {
        let message = format!(
            "the Service keeps the address that it got from an earlier release, which ignored {key}: to \
             apply that annotation, remove it and add it again"
        );
        Verdict::new(true, "AnnotationIgnored", message)
    } else {
        Verdict::new(true, "Ready", format!("{total}/{total} active on their nodes"))
    };
    verdict.message += &shared_with(placement, groups);
    // Without any other endpoint, the refusals say so already.
    if placement.endpoints.nowhere > 0 && refused.len() < total {
        verdict.message +=
            &format!("; endpoints ignored because they have no nodeName: {}", placement.endpoints.nowhere);
    }
    if let Some(mistake) = annotations::mistake(placement.service) {
        verdict.message += &format!("; {mistake}");
    }
    let addresses = all.iter().map(|&(of, vip)| AddressReport {
        text: vip.text.clone(),
        node: vip.node().map(str::to_owned),
        state: match &vip.outcome {
            Err(refusal) => AddressState::Unplaced(vip.reason(refusal)),
            Ok(_) if outage(vip, allocator).is_some() => AddressState::Pending,
            Ok(_) if object(vip).is_some_and(|object| object.ready) => AddressState::Ready,
            Ok(_) => AddressState::Pending,
        },
        explanation: format!("{}{}", explain(vip, of, allocator), shared_with(placement, &[of])),
    });
    ServiceReport {
        key: placement.service.key.clone(),
        uid: placement.service.uid.clone(),
        verdict,
        placed,
        addresses: addresses.collect(),
    }
}

/// The verdict on a Service that waits for these addresses of a pool.
fn withheld(inputs: &Inputs, addresses: &[IpAddr]) -> Option<Verdict> {
    let is_in_use =
        |ip: &&IpAddr| inputs.networks.iter().any(|network| network.is_in_use(**ip) == Some(true));
    Some(match addresses.iter().find(is_in_use) {
        Some(ip) => {
            let message = format!("another device uses {ip}, and the pool has no other free address");
            Verdict::new(false, "AddressConflict", message)
        }
        None => Verdict::new(
            false,
            "Pending",
            format!("checking that no other device uses {}", addresses.first()?),
        ),
    })
}

/// Whether an address of the placement `of` is on a node without a pod of the Service whose placement is `own`.
fn lacks_local_pod(
    own: &ServicePlacement<'_>,
    of: &ServicePlacement<'_>,
    vip: &AddressPlacement<'_>,
) -> bool {
    vip.outcome.as_ref().is_ok_and(|assignment| {
        assignment.why == Why::Forwarded
            || (of.is_group() && !own.endpoints.nodes.contains_key(&assignment.node))
    })
}

/// The VipAddress of an address, if the address is assigned to a node.
fn object<'a>(vip: &AddressPlacement<'a>) -> Option<&'a Address> {
    vip.outcome.as_ref().ok()?;
    vip.grant?.object
}

/// The outage of the node on which an address stays, and that node.
fn outage<'a>(vip: &AddressPlacement<'a>, allocator: &Allocator<'_>) -> Option<(Outage, &'a str)> {
    let object = object(vip).filter(|object| vip.node() == Some(&object.spec.node))?;
    Some((allocator.agents.outage(object)?, &object.spec.node))
}

fn explain(
    vip: &AddressPlacement<'_>,
    placement: &ServicePlacement<'_>,
    allocator: &Allocator<'_>,
) -> String {
    let assignment = match &vip.outcome {
        Ok(assignment) => assignment,
        Err(refusal) => {
            return format!("not placed, {}: {}", vip.reason(refusal), placement.describe(vip, refusal));
        }
    };
    let share = placement.shares.describe(&assignment.node);
    let why = match &assignment.why {
        Why::Kept | Why::Assigned | Why::Moved { .. } | Why::Adopted { .. } => {
            assignment.reason.clone().unwrap_or_else(|| "no reason was recorded".to_owned())
        }
        Why::Forwarded if placement.is_shareable && !placement.service.egress => {
            return format!(
                "{}: forwards to other nodes; a VIP with a sharing key does not follow pods",
                assignment.node
            );
        }
        Why::Forwarded => {
            return format!(
                "{}: forwards to other nodes, because no node with a ready endpoint can take the VIP",
                assignment.node
            );
        }
        Why::CutOff(Grace::Open) => "the VIP stays here while its site is cut off".to_owned(),
        Why::CutOff(Grace::Until(end)) => {
            format!("the site is reachable again, and has until {end} to report")
        }
        Why::Held(why) => why.clone(),
        Why::Frozen => {
            "the VIP is left unchanged while its VipNetwork or the VipConfig cannot be used".to_owned()
        }
    };
    let held = vip.grant.and_then(|grant| held(&placement.key(&grant), placement, allocator));
    format!("{}: {why}; {share}{}", assignment.node, held.unwrap_or_default())
}

/// Describes the wanted move for balance that is delayed, and for how long.
fn held(key: &AddressKey, placement: &ServicePlacement<'_>, allocator: &Allocator<'_>) -> Option<String> {
    let config = allocator.config?;
    let (pending, since) = allocator.next.pending(key)?;
    let span = SignedDuration::from_secs(config.stabilization);
    let left = later(since, span).duration_since(allocator.now);
    let why = if left > SignedDuration::ZERO {
        let seconds = left.as_secs() + i64::from(left.subsec_nanos() > 0);
        format!("{seconds} s: a move must stay pending for {} s", config.stabilization)
    } else {
        format!("by the limit of {} moves a minute", config.moves_per_minute.unwrap_or_default())
    };
    Some(format!(
        "; a move to {}, {}, is held back {why}",
        pending.to,
        placement.shares.describe(&pending.to)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vip::fixture;

    #[test]
    fn an_address_that_somebody_else_has_is_told_of_at_its_network() {
        let mut inputs = fixture::inputs();
        let said = |inputs: &Inputs| {
            let found = degraded(&inputs.networks[0], inputs);
            (found.good, found.reason, found.message)
        };
        assert!(!said(&inputs).0);
        let mut address = fixture::address("web", 1, "203.0.113.10", "a");
        address.conflict = Some("02:00:00:00:00:09 has the address".into());
        inputs.addresses.push(address);
        let told = "203.0.113.10 on a: 02:00:00:00:00:09 has the address";
        assert_eq!(said(&inputs), (true, "AddressConflict".into(), told.into()));
        inputs.nodes[1].unavailable.insert("public".into(), "no carrier".into());
        assert_eq!(said(&inputs).2, format!("b: no carrier; address conflicts: {told}"));
        inputs.nodes[1].no_new_vips = Some("its agent is silent".into());
        assert_eq!(said(&inputs).2, told, "what a node said last is not said for ever");
    }

    #[test]
    fn an_obstacle_degrades_a_network_only_on_a_node_with_its_vip() {
        let mut inputs = fixture::inputs();
        inputs.networks[0].membership.obstacles.insert("a".into(), "why".into());
        assert_eq!(degraded(&inputs.networks[0], &inputs).reason, "Served");
        inputs.addresses.push(fixture::address("web", 1, "203.0.113.10", "a"));
        assert_eq!(degraded(&inputs.networks[0], &inputs), Verdict::new(true, "VipsImpaired", "a: why"));
    }

    #[test]
    fn a_network_has_room_for_its_hosts_without_the_gateway() {
        for (text, expected) in
            [("203.0.113.0/24", 253), ("192.0.2.0/30", 1), ("192.0.2.0/31", 1), ("192.0.2.1/32", 0)]
        {
            assert_eq!(size(text.parse().unwrap()), expected, "{text}");
        }
        assert_eq!(size("2001:db8::/64".parse().unwrap()), i64::MAX - 1);
        assert_eq!(size("2001:db8::/65".parse().unwrap()), i64::MAX - 1);
        assert_eq!(size("2001:db8::/112".parse().unwrap()), 65535);
    }
}
