//! The status of a Service, from the reports of the nodes. Pure.
//!
//! # Reasons: Services
//!
//! - `PortsOpen`: The nodes serve the LoadBalancer's ports.
//! - `NoNodes`: No node can serve the LoadBalancer's ports.
//! - `NoEndpoints`: No node has an endpoint, which `externalTrafficPolicy: Local` requires.
//! - `PortConflict`: Another Service or program has the port on some node.
//! - `litek8s.dev/PortUnavailable`: The `error` of a port in the Service's status that a node does not serve.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    LoadBalancerIngress, Node, PortStatus, Service, ServicePort, ServiceSpec, ServiceStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use litek8s_crds::load_balancer::{self, Balancer, ingress, is_of_nodes, requests_address};
use litek8s_crds::names::{self, CONDITION_LOAD_BALANCER_PORTS, CONDITION_NODE_PORTS};
use litek8s_crds::other_load_balancer::{self, IngressWrites};
use litek8s_crds::{Port, PortReport, PortReports, PortState};
use litek8s_machinery::object::condition::{status_of, transition_time};
use litek8s_protocol::failover::{CONDITION_REACHABLE, REASON_DEAD};

/// The reason of a condition, and of its Event, when a port has another owner.
const PORT_CONFLICT: &str = "PortConflict";
/// `ipMode` of the nodes' addresses. With `VIP`, every proxy would catch connections to them, whoever has the port on
/// that node.
const PROXY: &str = "Proxy";
/// A message names at most this many nodes per conflict, and this many conflicts.
const MAX_NAMED: usize = 5;

/// A node that reports its ports.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct NodeFact {
    name: String,
    ready: bool,
    /// A dead node stays ready for the grace period.
    dead: bool,
    /// Whether its label keeps it out of load balancers.
    excluded: bool,
    /// One of each family; the external one if there is one.
    addresses: Vec<IpAddr>,
    /// Those by which a Service can select it.
    all_addresses: Vec<IpAddr>,
    ports: BTreeMap<Port, PortReport>,
}

impl NodeFact {
    pub(super) fn of(node: &Node) -> Option<Self> {
        let (reports, status) = (PortReports::of(node)?, node.status.as_ref()?);
        let address = |type_: &str, ipv4: bool| {
            let all = status.addresses.iter().flatten().filter(|address| address.type_ == type_);
            all.filter_map(|address| address.address.parse::<IpAddr>().ok()).find(|ip| ip.is_ipv4() == ipv4)
        };
        let best = |ipv4| address("ExternalIP", ipv4).or_else(|| address("InternalIP", ipv4));
        Some(Self {
            name: node.metadata.name.clone()?,
            ready: status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True"),
            dead: status
                .conditions
                .iter()
                .flatten()
                .any(|c| c.type_ == CONDITION_REACHABLE && c.reason.as_deref() == Some(REASON_DEAD)),
            excluded: node
                .metadata
                .labels
                .as_ref()
                .is_some_and(|all| all.contains_key(names::LABEL_NODE_EXCLUDED)),
            addresses: [true, false].into_iter().filter_map(best).collect(),
            all_addresses: load_balancer::node_addresses(node).collect(),
            ports: reports.0,
        })
    }

    /// The node with only those of its addresses that a Service asks for, if it has any.
    fn selected_by(&self, requested: &[IpAddr]) -> Option<Self> {
        let addresses =
            Vec::from_iter(requested.iter().copied().filter(|ip| self.all_addresses.contains(ip)));
        (!addresses.is_empty()).then(|| Self { addresses, excluded: false, ..self.clone() })
    }

    fn serves(&self, port: Port, service: &str) -> bool {
        self.ports.get(&port).is_some_and(|port| port.state == PortState::Open && port.service == service)
    }

    /// Who has the port, if it is not `service`.
    fn other_owner(&self, port: Port, service: &str) -> Option<String> {
        let report = self.ports.get(&port)?;
        match report.state {
            PortState::Open => (report.service != service).then(|| format!("Service {}", report.service)),
            PortState::UsedByMachine => Some("a program on the host".to_owned()),
            PortState::UsedByPod => Some("a pod's hostPort".to_owned()),
        }
    }
}

/// The input of a decision, besides the Service.
pub(super) struct Facts<'a> {
    /// Ordered by name.
    pub(super) nodes: &'a [&'a NodeFact],
    /// `defaultLoadBalancer` of the VipConfig, if there is one.
    pub(super) vips_are_default: Option<bool>,
    /// With `externalTrafficPolicy: Local`, the nodes with a ready endpoint.
    pub(super) endpoint_nodes: Option<BTreeSet<String>>,
    pub(super) earlier_writes: &'a IngressWrites,
    pub(super) now: Timestamp,
}

/// A status to write.
#[derive(Debug)]
pub(super) struct Decision {
    pub(super) status: ServiceStatus,
    /// The Events to record, as reason and message.
    pub(super) warnings: Vec<(&'static str, String)>,
}

/// Whether a condition holds, with its reason and message.
pub(super) type Verdict = (bool, &'static str, String);

/// Whether [`decide`] may ever change this version of the Service.
pub(super) fn is_concerned(service: &Service) -> bool {
    let type_ = service.spec.as_ref().and_then(|spec| spec.type_.as_deref());
    matches!(type_, Some("NodePort" | "LoadBalancer"))
        || has_condition(service, CONDITION_LOAD_BALANCER_PORTS)
        || has_condition(service, CONDITION_NODE_PORTS)
}

/// Whether this controller keeps the Service's addresses.
pub(super) fn is_served(service: &Service) -> bool {
    has_condition(service, CONDITION_LOAD_BALANCER_PORTS)
        && !other_load_balancer::has_yielded(service, CONDITION_LOAD_BALANCER_PORTS)
}

/// Whether only the nodes with an endpoint serve this LoadBalancer.
pub(super) fn is_local(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        spec.type_.as_deref() == Some("LoadBalancer")
            && spec.external_traffic_policy.as_deref() == Some("Local")
    })
}

/// The status that the Service should have; `None` if it has it.
pub(super) fn decide(service: &Service, facts: &Facts<'_>) -> Option<Decision> {
    let (spec, metadata) = (service.spec.as_ref()?, &service.metadata);
    let (namespace, name) = (metadata.namespace.as_deref()?, metadata.name.as_deref()?);
    let key = format!("{namespace}/{name}");
    let ports = |of: fn(&ServicePort) -> Option<Port>| -> Vec<Port> {
        spec.ports.iter().flatten().filter_map(of).collect()
    };
    let before = service.status.clone().unwrap_or_default();
    let mut decision = Decision { status: before.clone(), warnings: Vec::new() };
    let (mut addresses, mut verdict) = (Vec::new(), None);
    if let Some(requested) = requested_nodes(service, facts) {
        let selected = Vec::from_iter(facts.nodes.iter().filter_map(|node| node.selected_by(&requested)));
        let selected = Vec::from_iter(&selected);
        let nodes = if requested.is_empty() { facts.nodes } else { selected.as_slice() };
        let facts = &Facts { nodes, endpoint_nodes: facts.endpoint_nodes.clone(), ..*facts };
        let ports = ports(Port::load_balancer);
        addresses = serving(&key, spec, &ports, facts);
        let is_idle = facts.endpoint_nodes.as_ref().is_some_and(BTreeSet::is_empty);
        // Helm and Argo CD wait for an address even without pods. While a pod is replaced, DNS records stay as they are.
        let was_listed = |entry: &LoadBalancerIngress| ingress(service).iter().any(|old| old.ip == entry.ip);
        if is_idle && addresses.iter().any(was_listed) {
            addresses.retain(was_listed);
        }
        let served = !is_idle && !addresses.is_empty();
        verdict = conflicts(&key, &ports, facts).or_else(|| Some(readiness(served, facts)));
        // MetalLB removes all addresses while it has none to give.
        if other_load_balancer::has_yielded(service, CONDITION_LOAD_BALANCER_PORTS)
            || (addresses != ingress(service)
                && facts.earlier_writes.is_opposed(service, &addresses, facts.now))
        {
            addresses = ingress(service).to_vec();
            verdict =
                Some((false, other_load_balancer::REASON, other_load_balancer::message(namespace, name)));
        }
    } else if facts.vips_are_default == Some(true)
        && spec.type_.as_deref() == Some("LoadBalancer")
        && has_condition(service, CONDITION_LOAD_BALANCER_PORTS)
        && !requests_address(service)
    {
        decision.warnings.push((names::REASON_PORTS_CLOSED, closed_message(&ports(Port::load_balancer))));
    }
    if (verdict.is_some() || has_condition(service, CONDITION_LOAD_BALANCER_PORTS))
        && !has_foreign_ingress(service)
        && addresses != ingress(service)
    {
        decision.status.load_balancer.get_or_insert_default().ingress =
            Some(addresses).filter(|all| !all.is_empty());
    }
    decision.set(CONDITION_LOAD_BALANCER_PORTS, verdict, facts.now);
    decision.set(CONDITION_NODE_PORTS, conflicts(&key, &ports(Port::node_port), facts), facts.now);
    (decision.status != before).then_some(decision)
}

fn closed_message(ports: &[Port]) -> String {
    format!(
        "the nodes' own addresses, including public ones, no longer serve {}, because defaultLoadBalancer in \
         the VipConfig gives this Service a VIP instead. To use both, turn defaultLoadBalancer off and add a \
         second Service with loadBalancerClass {}",
        abridge(&Vec::from_iter(ports.iter().map(Port::to_string)), ", "),
        names::LOAD_BALANCER_CLASS
    )
}

/// The addresses at which the nodes are to serve the Service on its own ports, if they are; empty for all. They wait
/// until the VIP controller has removed its addresses.
fn requested_nodes(service: &Service, facts: &Facts<'_>) -> Option<Vec<IpAddr>> {
    let all = facts.nodes.iter().flat_map(|node| node.all_addresses.iter().copied());
    let facts = load_balancer::Facts {
        vips_are_default: facts.vips_are_default,
        node_addresses: Arc::new(all.collect()),
    };
    match Balancer::choose(service, &facts)? {
        Balancer::Nodes(requested) => (!has_foreign_ingress(service)).then_some(requested),
        Balancer::Vips | Balancer::Other | Balancer::Undecided => None,
    }
}

/// Whether the VIP controller or another load balancer has written an address.
fn has_foreign_ingress(service: &Service) -> bool {
    !ingress(service).iter().all(is_of_nodes)
}

pub(super) fn has_condition(service: &Service, type_: &str) -> bool {
    let conditions = service.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|condition| condition.type_ == type_)
}

/// The addresses of the nodes that serve all ports; without such a node, of those that serve some. Names in DNS are
/// made from them, and a client cannot know that one address lacks a port.
fn serving(key: &str, spec: &ServiceSpec, ports: &[Port], facts: &Facts<'_>) -> Vec<LoadBalancerIngress> {
    let candidates = facts.nodes.iter().filter(|node| {
        node.ready
            && !node.excluded
            && facts
                .endpoint_nodes
                .as_ref()
                .is_none_or(|nodes| nodes.is_empty() || nodes.contains(&node.name))
            && ports.iter().any(|&port| node.serves(port, key))
    });
    let has_live = candidates.clone().any(|node| !node.dead);
    let candidates = candidates.filter(|node| !(node.dead && has_live));
    let (complete, partial): (Vec<&NodeFact>, Vec<&NodeFact>) =
        candidates.copied().partition(|node| ports.iter().all(|&port| node.serves(port, key)));
    let has_family = |ip: &&IpAddr| {
        spec.ip_families.iter().flatten().any(|family| family == if ip.is_ipv4() { "IPv4" } else { "IPv6" })
    };
    // Nodes in different homes may have the same address.
    let mut seen = BTreeSet::new();
    let mut entries = Vec::new();
    for node in if complete.is_empty() { partial } else { complete } {
        let status = |&port: &Port| PortStatus {
            port: port.number.into(),
            protocol: port.protocol.as_str().to_owned(),
            error: (!node.serves(port, key)).then(|| "litek8s.dev/PortUnavailable".to_owned()),
        };
        let addresses = node.addresses.iter().filter(has_family).filter(|&&ip| seen.insert(ip));
        entries.extend(addresses.map(|ip| LoadBalancerIngress {
            ip: Some(ip.to_string()),
            ip_mode: Some(PROXY.to_owned()),
            ports: Some(ports.iter().map(status).collect()),
            hostname: None,
        }));
    }
    entries
}

/// Says which of the ports have other owners on ready nodes, if any has.
fn conflicts(key: &str, ports: &[Port], facts: &Facts<'_>) -> Option<Verdict> {
    let mut found: BTreeMap<(Port, String), Vec<String>> = BTreeMap::new();
    for node in facts.nodes.iter().filter(|node| node.ready) {
        for (port, owner) in ports.iter().filter_map(|&port| Some((port, node.other_owner(port, key)?))) {
            found.entry((port, owner)).or_default().push(node.name.clone());
        }
    }
    let describe = |((port, owner), nodes): ((Port, String), Vec<String>)| {
        format!("{port} is used by {owner} on {}", abridge(&nodes, ", "))
    };
    let found: Vec<String> = found.into_iter().map(describe).collect();
    (!found.is_empty()).then(|| (false, PORT_CONFLICT, abridge(&found, "; ")))
}

pub(super) fn abridge(items: &[String], separator: &str) -> String {
    match items.split_at_checked(MAX_NAMED) {
        Some((named, rest)) if !rest.is_empty() => {
            format!("{} and {} more", named.join(separator), rest.len())
        }
        _ => items.join(separator),
    }
}

fn readiness(served: bool, facts: &Facts<'_>) -> Verdict {
    if served {
        (true, "PortsOpen", "the nodes serve this Service's ports".to_owned())
    } else if facts.endpoint_nodes.as_ref().is_some_and(BTreeSet::is_empty) {
        (false, "NoEndpoints", "externalTrafficPolicy is Local, and no node has a ready endpoint".to_owned())
    } else {
        (false, "NoNodes", "no eligible node has opened this Service's ports".to_owned())
    }
}

impl Decision {
    /// The addresses, if they are not those that `service` has.
    pub(super) fn new_ingress(&self, service: &Service) -> Option<Vec<LoadBalancerIngress>> {
        let wanted = self.status.load_balancer.as_ref().and_then(|balancer| balancer.ingress.clone());
        Some(wanted.unwrap_or_default()).filter(|wanted| wanted != ingress(service))
    }

    /// Sets or removes a condition. It keeps its place, and its time while its status stays.
    pub(super) fn set(&mut self, type_: &str, verdict: Option<Verdict>, now: Timestamp) {
        let at = self.status.conditions.iter().flatten().position(|condition| condition.type_ == type_);
        let Some((holds, reason, message)) = verdict else {
            if let (Some(at), Some(conditions)) = (at, &mut self.status.conditions) {
                conditions.remove(at);
            }
            return;
        };
        let conditions = self.status.conditions.get_or_insert_default();
        let (old, status) = (at.map(|at| &conditions[at]), status_of(holds));
        if reason == PORT_CONFLICT && old.is_none_or(|old| old.message != message) {
            self.warnings.push((reason, message.clone()));
        }
        let before = old.map(|old| (old.status.as_str(), old.last_transition_time.clone()));
        let new = Condition {
            type_: type_.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message,
            last_transition_time: transition_time(before, status, Time(now)),
            observed_generation: None,
        };
        match at {
            Some(at) => conditions[at] = new,
            None => conditions.push(new),
        }
    }
}
