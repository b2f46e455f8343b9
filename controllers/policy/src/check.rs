//! Whether a policy can be understood. An API server refuses most of these mistakes, but a store may hold them from
//! before it did.
//!
//! # Reasons: Network policies
//!
//! - `Invalid`, `TooLarge`: The policy cannot be used, and blocks traffic instead of being ignored.

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use litek8s_crds::policy::{
    ClusterNetworkPolicySpec, ClusterPeer, ClusterProtocol, ClusterRule, Protocol, cluster_policy_excess,
    policy_excess,
};

/// How many characters of a user's value a message quotes.
const QUOTED: usize = 64;

/// Why a policy is not enforced as it is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// `Invalid`, `TooLarge` or `DomainNamesUnsupported`.
    pub reason: &'static str,
    /// The field, what is wrong with it, and what is enforced instead.
    pub message: String,
}

impl Problem {
    pub(crate) fn invalid(message: String) -> Problem {
        Problem { reason: "Invalid", message }
    }

    pub(crate) fn with_effect(self, effect: &str) -> Problem {
        Problem { message: format!("{}; {effect}", self.message), ..self }
    }
}

/// An error is the rest of a field's path and what is wrong there, such as `.cidr: "x" is not a network`.
type Checked = Result<(), String>;

/// What becomes of a NetworkPolicy with a problem.
pub(crate) const ISOLATES: &str = "the policy isolates its pods and allows nothing until this is corrected";

/// The first problem of a NetworkPolicy.
pub(crate) fn policy(spec: &NetworkPolicySpec) -> Option<Problem> {
    let problem =
        policy_excess(spec).map(too_large).or_else(|| policy_fields(spec).err().map(Problem::invalid))?;
    Some(problem.with_effect(ISOLATES))
}

fn policy_fields(spec: &NetworkPolicySpec) -> Checked {
    at("spec.podSelector", spec.pod_selector.as_ref().map_or(Ok(()), selector))?;
    each("spec.policyTypes", list(&spec.policy_types), |name| one_of(name, &["Ingress", "Egress"]))?;
    each("spec.ingress", list(&spec.ingress), |rule| {
        each(".from", list(&rule.from), peer)?;
        each(".ports", list(&rule.ports), port)
    })?;
    each("spec.egress", list(&spec.egress), |rule| {
        each(".to", list(&rule.to), peer)?;
        each(".ports", list(&rule.ports), port)
    })
}

fn peer(peer: &NetworkPolicyPeer) -> Checked {
    let selects = peer.pod_selector.is_some() || peer.namespace_selector.is_some();
    require(selects != peer.ip_block.is_some(), "needs either an ipBlock or selectors")?;
    at(".podSelector", peer.pod_selector.as_ref().map_or(Ok(()), selector))?;
    at(".namespaceSelector", peer.namespace_selector.as_ref().map_or(Ok(()), selector))?;
    let Some(block) = &peer.ip_block else { return Ok(()) };
    at(".ipBlock.cidr", network(&block.cidr))?;
    each(".ipBlock.except", list(&block.except), |text| network(text))
}

fn port(port: &NetworkPolicyPort) -> Checked {
    let protocol = port.protocol.as_deref().unwrap_or("TCP");
    at(".protocol", one_of(protocol, &Protocol::ALL.map(Protocol::name)))?;
    match (&port.port, port.end_port) {
        (Some(IntOrString::Int(first)), last) => port_range(*first, last.unwrap_or(*first)),
        (_, Some(_)) => at(".endPort", require(false, "needs a numeric port")),
        (Some(IntOrString::String(name)), None) => {
            let named = name.contains(|c: char| c.is_ascii_lowercase());
            at(".port", require(named, "is neither a port name nor an unquoted port number"))
        }
        (None, None) => Ok(()),
    }
}

/// The problem of a ClusterNetworkPolicy as a whole. With one, each of its rules fails closed.
pub(crate) fn cluster_policy(spec: &ClusterNetworkPolicySpec) -> Option<Problem> {
    let fields = at("spec.tier", one_of(&spec.tier, &["Admin", "Baseline"]))
        .and(at("spec.priority", require((0..=1000).contains(&spec.priority), "must be from 0 to 1000")))
        .and(at("spec.subject", cluster_peer(&spec.subject, false)));
    let problem =
        cluster_policy_excess(spec).map(too_large).or_else(|| fields.err().map(Problem::invalid))?;
    Some(problem.with_effect("its Accept rules match nothing, and its other rules deny everything"))
}

/// The problem of one rule of a ClusterNetworkPolicy. With one, the rule fails closed.
pub(crate) fn cluster_rule(rule: &ClusterRule, egress: bool, index: usize) -> Option<Problem> {
    let (rules, field, peers) =
        if egress { ("egress", ".to", &rule.to) } else { ("ingress", ".from", &rule.from) };
    let error = at(".action", one_of(&rule.action, &["Accept", "Deny", "Pass"]))
        .and(at(field, require(!peers.is_empty(), "needs at least one peer")))
        .and(each(field, peers, |peer| cluster_peer(peer, egress)))
        .and(each(field, peers, |peer| {
            let is_allowed = rule.action == "Accept" || peer.domain_names().next().is_none();
            at(".domainNames", require(is_allowed, "is supported only in Accept rules"))
        }))
        .and(each(".protocols", &rule.protocols, cluster_protocol))
        .err()?;
    let effect =
        if rule.action == "Accept" { "the rule matches nothing" } else { "the rule denies everything" };
    Some(Problem::invalid(format!("spec.{rules}[{index}]{error}")).with_effect(effect))
}

fn cluster_peer(peer: &ClusterPeer, is_destination: bool) -> Checked {
    let pods = usize::from(peer.namespaces.is_some()) + usize::from(peer.pods.is_some());
    let (cidrs, names) = (Vec::from_iter(peer.cidrs()), Vec::from_iter(peer.domain_names()));
    let has_both_lists = !cidrs.is_empty() && !names.is_empty();
    let others = usize::from(peer.nodes.is_some())
        + usize::from(peer.networks.is_some())
        + usize::from(has_both_lists);
    if is_destination {
        require(
            pods + others == 1,
            "needs exactly one of namespaces, pods, nodes, networks and domainNames",
        )?;
    } else {
        require(pods == 1 && others == 0, "needs exactly one of namespaces and pods")?;
    }
    at(".namespaces", peer.namespaces.as_ref().map_or(Ok(()), selector))?;
    at(".nodes", peer.nodes.as_ref().map_or(Ok(()), selector))?;
    each(".networks", &cidrs, |text| network(text))?;
    each(".domainNames", &names, |name| {
        let problem = format!("{} is not a name such as example.org or *.example.org", quote(name.as_str()));
        require(name.is_valid(), &problem)
    })?;
    let Some(pods) = &peer.pods else { return Ok(()) };
    at(".pods.namespaceSelector", selector(&pods.namespace_selector))?;
    at(".pods.podSelector", selector(&pods.pod_selector))
}

fn cluster_protocol(entry: &ClusterProtocol) -> Checked {
    let numbered: Vec<_> = [&entry.tcp, &entry.udp, &entry.sctp].into_iter().flatten().collect();
    let fields = numbered.len() + usize::from(entry.destination_named_port.is_some());
    require(fields == 1, "needs exactly one of tcp, udp, sctp and destinationNamedPort")?;
    let Some(matched) = numbered.first() else { return Ok(()) };
    match matched.destination_port.as_ref().map(|port| (port.number, &port.range)) {
        Some((Some(number), None)) => port_range(number, number),
        Some((None, Some(range))) => port_range(range.start, range.end),
        _ => require(false, "needs a destinationPort with either a number or a range"),
    }
}

fn selector(selector: &LabelSelector) -> Checked {
    each(".matchExpressions", list(&selector.match_expressions), |requirement| {
        require(
            is_readable(requirement),
            "needs In or NotIn with values, or Exists or DoesNotExist without values",
        )
    })
}

/// Whether a requirement has a meaning. One that has none is left out of a policy's subject, which therefore isolates
/// every pod that it could have meant.
pub(crate) fn is_readable(requirement: &LabelSelectorRequirement) -> bool {
    match requirement.operator.as_str() {
        "In" | "NotIn" => !list(&requirement.values).is_empty(),
        "Exists" | "DoesNotExist" => list(&requirement.values).is_empty(),
        _ => false,
    }
}

fn too_large(message: String) -> Problem {
    Problem { reason: "TooLarge", message }
}

fn network(text: &str) -> Checked {
    text.parse::<IpNet>()
        .map(drop)
        .map_err(|_| format!(": {} is not a network such as 10.0.0.0/8", quote(text)))
}

fn port_range(first: i32, last: i32) -> Checked {
    require(
        1 <= first && first <= last && last <= 65_535,
        "ports must be from 1 to 65535, with the lower port first",
    )
}

fn one_of(value: &str, known: &[&str]) -> Checked {
    if known.contains(&value) {
        return Ok(());
    }
    Err(format!(": {} is not one of {}", quote(value), known.join(", ")))
}

fn require(holds: bool, otherwise: &str) -> Checked {
    if holds { Ok(()) } else { Err(format!(": {otherwise}")) }
}

fn at(field: &str, checked: Checked) -> Checked {
    checked.map_err(|rest| format!("{field}{rest}"))
}

fn each<T>(field: &str, items: &[T], check: impl Fn(&T) -> Checked) -> Checked {
    let checked = |(index, item)| check(item).map_err(|rest| format!("{field}[{index}]{rest}"));
    items.iter().enumerate().try_for_each(checked)
}

fn quote(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED).collect::<String>())
}

/// An absent list is an empty one.
pub(crate) fn list<T>(items: &Option<Vec<T>>) -> &[T] {
    items.as_deref().unwrap_or_default()
}
