//! The gateway controller's decision: one VipRoute for every pod that a gateway routes its destination through, and the
//! status of each gateway.
//!
//! # Reasons: VipGateway
//!
//! - `InvalidDestination`, `ReservedTable`, `PriorityOutOfRange`: The destination, route table or priority cannot be
//!   used.
//! - `Duplicate`: An earlier gateway has the same destination and route table.
//! - `RefusedEverywhere`, `RefusedOnNodes`: All nodes, or some, refuse the gateway.
//! - `Pending`: Not every node has reported yet whether it applies the gateway.
//! - `PodsReady`, `NoReadyPod`, `NoPod`: The gateway has a ready pod, only unready ones, or none.
//! - `PodsUnusable`: Some gateway pods cannot be used.
//! - `Shadowed`: Another gateway takes all of this gateway's packets.
//! - `AsExpected`: The gateway has no problem.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use litek8s_crds::node_claims::ANNOTATION_GATEWAY_ADDRESSES;
use litek8s_crds::{GatewayOnNode, VipRoute, VipRoutePod, VipRouteSpec, names};

use super::decision::{Action, Decision, GatewayReport};
use super::inputs::{Agent, Gateway, Inputs, Pod};
use super::names as route_names;
use crate::cidr;
use crate::runtime::outage::Outage;
use crate::runtime::{Verdict, few};
use crate::vip::{Note, NoteKind, Subject, label};

/// The priority of the kernel's rule for the main table. A gateway's rule needs a lower number, so that it is tried
/// first.
const MAIN_RULE: u32 = 32_766;
/// The kernel's own route tables: unspecified, default, main, local.
const KERNEL_TABLES: [u32; 4] = [0, 253, 254, 255];

/// The reason of a gateway on which no agent has reported yet.
const PENDING: &str = "Pending";

/// The part of a gateway's specification that the kernel is configured with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Terms {
    destination: IpNet,
    table: u32,
    priority: u32,
    has_clients: bool,
    /// When the gateway was created, in Unix seconds.
    created: Option<i64>,
}

/// Makes the decision. `said` is [`Decision::said`] of the previous decision.
pub(super) fn decide(inputs: &Inputs, said: &BTreeMap<String, String>) -> Decision {
    let there: BTreeSet<&str> = inputs.routes.iter().map(|route| route.name.as_str()).collect();
    let mut decision = Decision::default();
    let mut wanted: BTreeMap<String, VipRoute> = BTreeMap::new();
    let terms: BTreeMap<&str, Terms> =
        inputs.gateways.iter().filter_map(|gateway| Some((&*gateway.name, terms(gateway).ok()?))).collect();
    let mut gateways: Vec<&Gateway> = inputs.gateways.iter().collect();
    gateways.sort_by_key(|gateway| &gateway.name);
    for gateway in gateways {
        let judged = judge(gateway, &terms);
        let mut pods = Pods::default();
        if let Ok(terms) = &judged {
            pods = leading(gateway, terms, inputs);
            let route = |pod: &Leading<'_>| route(inputs, gateway, terms, pod);
            let exists =
                |route: &VipRoute| route.metadata.name.as_deref().is_some_and(|name| there.contains(name));
            for route in pods.leading.iter().map(route).chain(pods.retained.iter().map(route).filter(exists))
            {
                wanted.insert(route.metadata.name.clone().unwrap_or_default(), route);
            }
        }
        let mut report = report(inputs, gateway, &judged, &terms, &pods);
        if let Some(bypassed) = inputs.bypassed.as_ref().filter(|_| report.accepted.good) {
            report.ready = bypassed.clone();
        } else if let Some(unready) = unready(&pods.leading).filter(|_| report.ready.good) {
            report.ready = unready;
        }
        if let Some(terms) = judged.as_ref().ok().filter(|_| report.accepted.good) {
            report.ready.message += &nodes_inside(terms, inputs);
            report.ready.message += &unprivileged_pods(gateway, inputs);
        }
        if let Some(degraded) = inputs.degraded(gateway).filter(|_| !report.degraded.good) {
            report.degraded = degraded;
        }
        let before =
            said.get(&gateway.uid).or(gateway.ready_reason.as_ref()).filter(|reason| *reason != PENDING);
        if report.ready.reason == PENDING {
            // `Pending` soon ends and causes no Event. The reason that was reported before it is kept.
            decision.said.extend(before.map(|before| (gateway.uid.clone(), before.clone())));
        } else {
            // A gateway that works from the start needs no Event.
            let news = before.is_some() || pods.leading.is_empty() || inputs.bypassed.is_some();
            if news && before != Some(&report.ready.reason) {
                decision.notes.push(note(gateway, &report));
            }
            decision.said.insert(gateway.uid.clone(), report.ready.reason.clone());
        }
        let key = format!("{}/{}", gateway.uid, names::CONDITION_DEGRADED);
        if report.degraded.good {
            // One Event when the reason changes, not one for each further node: the condition names the nodes.
            let before = said.get(&key).or(gateway.degraded_reason.as_ref());
            if before != Some(&report.degraded.reason) {
                decision.notes.push(degraded_note(gateway, &report));
            }
            decision.said.insert(key, report.degraded.reason.clone());
        } else {
            decision.said.insert(key, String::new());
        }
        decision.reports.push(report);
    }
    let new = wanted.iter().filter(|(name, _)| !there.contains(name.as_str()));
    decision.actions.extend(new.map(|(_, route)| Action::Create(Box::new(route.clone()))));
    for route in inputs.routes.iter().filter(|route| route.managed) {
        if wanted.get(&route.name).is_some_and(|wanted| wanted.spec == route.spec) {
            continue;
        }
        let gateway = inputs.gateways.iter().any(|gateway| gateway.name == route.spec.gateway);
        let why = if gateway { "its pod no longer serves the gateway" } else { "its gateway is gone" };
        decision.actions.push(Action::Delete {
            name: route.name.clone(),
            uid: route.uid.clone(),
            why: why.to_owned(),
        });
    }
    decision
}

fn terms(gateway: &Gateway) -> Result<Terms, Verdict> {
    let (spec, has_clients) = (&gateway.spec, gateway.spec.clients.is_some());
    let refuse = |reason: &str, message: String| Verdict::new(false, reason, message);
    let destination = cidr::network(&spec.destination_cidr)
        .map(|network| network.trunc())
        .filter(|network| network.prefix_len() > 0 || has_clients)
        .ok_or_else(|| {
            refuse(
                "InvalidDestination",
                format!("{} is not a valid destination network for a gateway", spec.destination_cidr),
            )
        })?;
    let table = u32::try_from(spec.route_table).ok().filter(|table| !KERNEL_TABLES.contains(table));
    let table =
        table.ok_or_else(|| refuse("ReservedTable", format!("route table {} is reserved", spec.route_table)));
    let priority = u32::try_from(spec.routing_priority).ok().filter(|number| (1..MAIN_RULE).contains(number));
    let priority = priority.ok_or_else(|| {
        refuse(
            "PriorityOutOfRange",
            format!("rule priority {} is not between 1 and {}", spec.routing_priority, MAIN_RULE - 1),
        )
    });
    Ok(Terms { destination, table: table?, priority: priority?, has_clients, created: gateway.created })
}

/// The terms of a gateway that at least some node can apply, or why none can.
fn judge(gateway: &Gateway, all: &BTreeMap<&str, Terms>) -> Result<Terms, Verdict> {
    let own = terms(gateway)?;
    let same = |other: &Terms| (other.destination, other.table) == (own.destination, own.table);
    // Nodes close a gateway with clients that shares its table, and apply the oldest one without.
    let twins = all.iter().filter(|(_, other)| same(other));
    let first = twins.min_by_key(|(name, other)| (other.has_clients, other.created, **name));
    match first.filter(|(name, _)| **name != gateway.name) {
        Some((name, _)) => Err(Verdict::new(
            false,
            "Duplicate",
            format!(
                "VipGateway {name} has the same destination and route table, and takes precedence; change \
                 or delete one of the two gateways"
            ),
        )),
        None => Ok(own),
    }
}

/// The pods of a gateway.
#[derive(Default)]
struct Pods<'a> {
    /// Those that carry its traffic.
    leading: Vec<Leading<'a>>,
    /// Those that keep a VipRoute that they have, because their site is cut off or just back.
    retained: Vec<Leading<'a>>,
    /// Those whose node does not apply the gateway. Traffic sent there would leave by that node's default route.
    waiting: Vec<Leading<'a>>,
}

/// The pods that carry a gateway's traffic. A pod that is terminating or not ready, or whose node's agent is silent, is
/// used only while there is no better one.
fn leading<'a>(gateway: &Gateway, terms: &Terms, inputs: &'a Inputs) -> Pods<'a> {
    let destination = terms.destination.to_string();
    let applies = |state: &GatewayOnNode| state.applied.as_ref() == Some(&destination);
    let is_applied = inputs.agents.iter().filter_map(|agent| agent.gateways.get(&gateway.name)).any(applies);
    // A node on the destination's LAN needs no gateway itself, but its pods serve the nodes that do.
    let serves = |agent: &&Agent| {
        let state = agent.gateways.get(&gateway.name);
        state.is_some_and(|state| applies(state) || is_applied && state.on_lan.as_ref() == Some(&destination))
    };
    let applying: BTreeMap<&str, &Agent> =
        inputs.agents.iter().filter(serves).map(|agent| (agent.node.as_str(), agent)).collect();
    let selected = |pod: &&Pod| {
        pod.running
            && gateway.spec.admits_namespace(&pod.namespace)
            && !inputs.must_name(gateway, &pod.namespace)
            && has_labels(gateway, pod)
    };
    let family = |address: &&IpAddr| address.is_ipv4() == terms.destination.addr().is_ipv4();
    let found: Vec<Leading<'_>> = inputs
        .pods
        .iter()
        .filter(selected)
        .filter_map(|pod| {
            let address = *pod.addresses.iter().find(family)?;
            Some(Leading { pod, node: pod.node.as_deref()?, address })
        })
        .collect();
    let (found, waiting): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|pod| applying.contains_key(pod.node));
    let agent = |found: &Leading<'_>| applying.get(found.node);
    let rank = |found: &Leading<'_>| {
        let is_dead = agent(found).is_some_and(|agent| agent.outage == Some(Outage::Dead));
        (is_dead, agent(found).is_some_and(|agent| agent.silent), !found.pod.ready, found.pod.terminating)
    };
    let best = found.iter().map(rank).min();
    let (leading, mut retained): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|found| Some(rank(found)) == best);
    retained.retain(|found| agent(found).is_some_and(|agent| agent.keeps_routes) && !found.pod.terminating);
    Pods { leading, retained, waiting }
}

struct Leading<'a> {
    pod: &'a Pod,
    node: &'a str,
    address: IpAddr,
}

/// The complete VipRoute, with its labels and owner reference.
fn route(inputs: &Inputs, gateway: &Gateway, terms: &Terms, leading: &Leading<'_>) -> VipRoute {
    let spec = VipRouteSpec {
        gateway: gateway.name.clone(),
        pod: VipRoutePod { namespace: leading.pod.namespace.clone(), name: leading.pod.name.clone() },
        pod_ip: leading.address.to_string(),
        node: leading.node.to_owned(),
        destination_cidr: terms.destination.to_string(),
        route_table: terms.table,
        routing_priority: terms.priority,
    };
    let mut labels = BTreeMap::from([(names::LABEL_MANAGED_BY.to_owned(), inputs.manager.clone())]);
    let mut full = BTreeMap::new();
    for (key, value) in [
        (names::LABEL_GATEWAY, &spec.gateway),
        (names::LABEL_NAMESPACE, &spec.pod.namespace),
        (names::LABEL_NODE_NAME, &spec.node),
    ] {
        let short = label(value);
        if short != *value
            && let Some((_, name)) = key.split_once('/')
        {
            full.insert(format!("{}{name}", names::ANNOTATION_FULL_PREFIX), value.clone());
        }
        labels.insert(key.to_owned(), short);
    }
    let owner = OwnerReference {
        api_version: format!("{}/v1", names::GROUP),
        kind: "VipGateway".to_owned(),
        name: gateway.name.clone(),
        uid: gateway.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    };
    let metadata = ObjectMeta {
        name: Some(route_names::route(&spec)),
        labels: Some(labels),
        annotations: (!full.is_empty()).then_some(full),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    };
    VipRoute { metadata, spec }
}

fn report(
    inputs: &Inputs,
    gateway: &Gateway,
    judged: &Result<Terms, Verdict>,
    all: &BTreeMap<&str, Terms>,
    pods: &Pods<'_>,
) -> GatewayReport {
    let states =
        || inputs.agents.iter().filter_map(|agent| Some((agent, agent.gateways.get(&gateway.name)?)));
    let applied = states().filter(|(_, state)| state.applied.is_some()).count();
    let is_on_lan = |agent: &Agent| {
        applied > 0 && agent.gateways.get(&gateway.name).is_some_and(|state| state.on_lan.is_some())
    };
    let refused: Vec<String> = states()
        .filter(|(agent, _)| !is_on_lan(agent))
        .filter_map(|(agent, state)| Some(format!("{}: {}", agent.node, state.refused.as_ref()?)))
        .collect();
    let unusable: Vec<String> = states()
        .filter(|(agent, _)| !agent.silent)
        .flat_map(|(agent, state)| state.unusable.iter().map(move |why| format!("{}: {why}", agent.node)))
        .collect();
    let accepted = match judged {
        Err(verdict) => verdict.clone(),
        Ok(_) if applied == 0 && !refused.is_empty() => {
            Verdict::new(false, "RefusedEverywhere", few(&refused))
        }
        Ok(_) => Verdict::new(true, "Accepted", ""),
    };
    let ready = match (accepted.good, pods.leading.len()) {
        (false, _) => accepted.clone(),
        (true, 0) if states().next().is_none() && !inputs.agents.is_empty() => {
            Verdict::new(false, PENDING, "no node has reported yet whether it applies this gateway")
        }
        (true, 0) => Verdict::new(false, "NoPod", no_pod(&pods.waiting, !refused.is_empty())),
        (true, 1) => Verdict::new(true, "PodsReady", "1 gateway pod is available"),
        (true, pods) => Verdict::new(true, "PodsReady", format!("{pods} gateway pods are available")),
    };
    let ready = outage(&pods.leading, inputs).unwrap_or(ready);
    let confirmed = states()
        .filter(|(agent, state)| !agent.silent && (state.applied.is_some() || is_on_lan(agent)))
        .count();
    let shadow = judged.as_ref().ok().and_then(|own| shadow(gateway, own, all));
    let degraded = match shadow {
        _ if accepted.good && !refused.is_empty() => Verdict::new(true, "RefusedOnNodes", few(&refused)),
        _ if accepted.good && !unusable.is_empty() => Verdict::new(true, "PodsUnusable", few(&unusable)),
        Some(message) => Verdict::new(true, "Shadowed", message),
        None => Verdict::new(false, "AsExpected", ""),
    };
    GatewayReport {
        name: gateway.name.clone(),
        generation: gateway.generation,
        accepted,
        ready,
        degraded,
        pods: i64::try_from(pods.leading.len()).unwrap_or(i64::MAX),
        nodes: (confirmed, inputs.agents.len()),
    }
}

/// The condition `Ready` of a gateway that has pods, but only on nodes with an outage.
fn outage(pods: &[Leading<'_>], inputs: &Inputs) -> Option<Verdict> {
    let nodes: BTreeMap<&str, Outage> =
        pods.iter().map(|pod| Some((pod.node, inputs.agent(pod.node)?.outage?))).collect::<Option<_>>()?;
    let each: Vec<String> = nodes.iter().map(|(node, outage)| outage.describe(node)).collect();
    let message = format!("all gateway pods are on nodes that have stopped reporting: {}", few(&each));
    Some(Verdict::new(false, nodes.values().min()?.reason(), message))
}

/// The condition `Ready` of a gateway whose pods all fail their readiness probes, as when a tunnel is down.
fn unready(pods: &[Leading<'_>]) -> Option<Verdict> {
    let names = Vec::from_iter(pods.iter().map(|one| format!("{}/{}", one.pod.namespace, one.pod.name)));
    let message = format!("no gateway pod is ready, so the destination may be unreachable: {}", few(&names));
    pods.iter().all(|one| one.pod.is_unready).then(|| Verdict::new(false, "NoReadyPod", message))
}

/// The end of the message of `Ready`, if nodes have addresses in the destination.
fn nodes_inside(terms: &Terms, inputs: &Inputs) -> String {
    let named = |is_exempt: bool| {
        let inside = inputs
            .node_addresses
            .iter()
            .filter(|one| one.is_exempt == is_exempt && terms.destination.contains(&one.address));
        Vec::from_iter(inside.map(|one| format!("{} of Node {}", one.address, one.node)))
    };
    let exempt = if terms.has_clients { Vec::new() } else { named(true) };
    let unconfirmed =
        format!("not exempt until you run `kubectl annotate node NAME {ANNOTATION_GATEWAY_ADDRESSES}-`");
    remark("reached without the gateway", &exempt) + &remark(&unconfirmed, &named(false))
}

/// The same, if pods with the gateway's labels are left out for their namespace's Pod Security level.
fn unprivileged_pods(gateway: &Gateway, inputs: &Inputs) -> String {
    let pods = inputs
        .pods
        .iter()
        .filter(|pod| has_labels(gateway, pod) && inputs.must_name(gateway, &pod.namespace));
    let named = Vec::from_iter(pods.map(|pod| format!("{}/{}", pod.namespace, pod.name)));
    remark("ignored unless podNamespace names their namespace, because it is not privileged", &named)
}

fn remark(what: &str, named: &[String]) -> String {
    if named.is_empty() { String::new() } else { format!("; {what}: {}", few(named)) }
}

fn has_labels(gateway: &Gateway, pod: &Pod) -> bool {
    let wanted = &gateway.spec.pod_selector.match_labels;
    !wanted.is_empty() && wanted.iter().all(|(key, value)| pod.labels.get(key) == Some(value))
}

/// The message of a gateway without a pod that carries its traffic.
fn no_pod(waiting: &[Leading<'_>], is_refused_somewhere: bool) -> String {
    let nodes = if is_refused_somewhere { "the nodes that apply it" } else { "every node" };
    let closed = format!("its destination is unreachable on {nodes}");
    match waiting {
        [] => format!("no gateway pod is running: {closed}"),
        [first, ..] => format!(
            "no gateway pod is usable: {closed}; pods waiting: {}, the first is {}/{}: node {} does not \
             apply the gateway",
            waiting.len(),
            first.pod.namespace,
            first.pod.name,
            first.node
        ),
    }
}

/// The gateway whose rule catches all packets of this one, if there is one. The kernel tries rules by priority, not by
/// prefix length.
fn shadow(gateway: &Gateway, own: &Terms, all: &BTreeMap<&str, Terms>) -> Option<String> {
    let before = |other: &Terms| {
        !own.has_clients
            && !other.has_clients
            && other.destination.contains(&own.destination)
            && other.table != own.table
            && (other.priority, other.destination != own.destination) <= (own.priority, true)
    };
    let (name, other) = all.iter().find(|(name, other)| **name != gateway.name && before(other))?;
    Some(match other.priority == own.priority {
        true => format!(
            "VipGateway {name} has the same rule priority, so it is undefined which gateway is used; give \
             them different routingPriority values"
        ),
        false => format!(
            "VipGateway {name} routes {} with a lower rule priority number, so this gateway is never used",
            other.destination
        ),
    })
}

fn note(gateway: &Gateway, report: &GatewayReport) -> Note {
    let is_open = ["NoReadyPod", names::REASON_NETFILTER_BYPASSED, names::REASON_NETFILTER_UNCONFIRMED]
        .contains(&report.ready.reason.as_str());
    let kind = match (report.ready.good, report.accepted.good) {
        (true, _) => NoteKind::GatewayReady,
        (false, true) if report.ready.is_unknown() || is_open => NoteKind::GatewayDegraded,
        (false, true) => NoteKind::GatewayClosed,
        (false, false) => NoteKind::GatewayRefused,
    };
    Note {
        subject: Subject::Gateway(gateway.name.clone(), gateway.uid.clone()),
        kind,
        message: format!("{}: {}", gateway.spec.destination_cidr, report.ready.message),
    }
}

fn degraded_note(gateway: &Gateway, report: &GatewayReport) -> Note {
    Note {
        subject: Subject::Gateway(gateway.name.clone(), gateway.uid.clone()),
        kind: NoteKind::GatewayDegraded,
        message: format!(
            "{}: {}: {}",
            gateway.spec.destination_cidr, report.degraded.reason, report.degraded.message
        ),
    }
}

#[cfg(test)]
mod tests;
