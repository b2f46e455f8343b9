//! Turns one policy into its wire form and the definitions of the sets that it names. Nothing here depends on pods.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use litek8s_crds::policy::{
    Action, AddressRange, ClusterNetworkPolicy, ClusterPeer, ClusterRule, DomainName, Id, Peers, Policy,
    PortRange, Ports, Protocol, Rule, Tier,
};
use litek8s_crds::{Operator, Requirement, Selector};

use super::index::{Scope, SetDefinition};
use super::{parts, ranges};
use crate::check::{self, Problem, list};
use crate::objects;

/// A policy in wire form, with what a node needs besides.
#[derive(Debug, PartialEq)]
pub(super) struct Lowered {
    pub(super) policy: Policy,
    /// All the sets that it names.
    pub(super) sets: BTreeMap<Id, SetDefinition>,
    /// Those of which a node needs the members on other nodes too.
    pub(super) peer_sets: BTreeSet<Id>,
    /// The sets that stand for domain names, with those names. A node fills them from the answers of its DNS server.
    pub(super) domain_sets: BTreeMap<Id, BTreeSet<String>>,
    pub(super) problems: Vec<Problem>,
}

/// The peers and ports of a rule of either kind of policy. No peers, or no ports, match everything.
#[derive(Default)]
struct Terms {
    selectors: Vec<SetDefinition>,
    networks: Option<Vec<AddressRange>>,
    domains: BTreeSet<String>,
    ports: Vec<PortRange>,
    names: Vec<(String, Option<Protocol>)>,
}

pub(super) fn policy(policy: &NetworkPolicy) -> Lowered {
    let (meta, spec) = (&policy.metadata, policy.spec.clone().unwrap_or_default());
    let namespace = objects::namespace(meta);
    let subjects = set(Scope::Namespace(namespace.to_owned()), spec.pod_selector.as_ref());
    let mut lowered = Lowered::new(meta, Tier::NetworkPolicy, 0, &subjects);
    lowered.problems.extend(check::policy(&spec));

    let types = list(&spec.policy_types);
    let has = |wanted: &str| types.iter().any(|name| name == wanted);
    let has_unknown = types.iter().any(|name| name != "Ingress" && name != "Egress");
    let ingress = list(&spec.ingress).iter().map(|rule| (list(&rule.from), list(&rule.ports)));
    let egress = list(&spec.egress).iter().map(|rule| (list(&rule.to), list(&rule.ports)));
    if has("Ingress") || has_unknown || types.is_empty() {
        lowered.policy.ingress = Some(lowered.accepting(ingress, namespace, Some(&subjects)));
    }
    if has("Egress") || has_unknown || (types.is_empty() && !list(&spec.egress).is_empty()) {
        lowered.policy.egress = Some(lowered.accepting(egress, namespace, None));
    }
    lowered
}

pub(super) fn cluster_policy(policy: &ClusterNetworkPolicy) -> Lowered {
    let spec = &policy.spec;
    let tier = if spec.tier == "Baseline" { Tier::Baseline } else { Tier::Admin };
    let priority = spec.priority.clamp(0, 1000).try_into().unwrap_or_default();
    let subjects = cluster_pods(&spec.subject).unwrap_or_else(|| set(Scope::Nothing, None));
    let mut lowered = Lowered::new(&policy.metadata, tier, priority, &subjects);
    lowered.problems.extend(check::cluster_policy(spec));
    let is_broken = !lowered.problems.is_empty();
    lowered.policy.ingress = lowered.cluster_rules(&spec.ingress, is_broken, Some(&subjects));
    lowered.policy.egress = lowered.cluster_rules(&spec.egress, is_broken, None);
    lowered
}

/// A policy of which only the metadata could be read. A NetworkPolicy isolates its whole namespace; of a
/// ClusterNetworkPolicy no pod is known.
pub(super) fn unreadable(meta: &ObjectMeta, why: &str) -> Lowered {
    let (tier, scope, effect) = match objects::policy_ref(meta).namespace {
        Some(namespace) => (Tier::NetworkPolicy, Scope::Namespace(namespace), check::ISOLATES),
        None => (Tier::Admin, Scope::Nothing, "the policy selects no pod"),
    };
    let mut lowered = Lowered::new(meta, tier, 0, &set(scope, None));
    (lowered.policy.ingress, lowered.policy.egress) = (Some(Vec::new()), Some(Vec::new()));
    lowered.problems.push(Problem::invalid(format!("spec: {why}")).with_effect(effect));
    lowered
}

impl Lowered {
    fn new(meta: &ObjectMeta, tier: Tier, priority: u16, subjects: &SetDefinition) -> Lowered {
        let (source, audit, id) =
            (objects::policy_ref(meta), objects::is_audited(meta), parts::digest(subjects));
        Lowered {
            policy: Policy { source, tier, priority, audit, subjects: id, ingress: None, egress: None },
            sets: [(id, subjects.clone())].into(),
            peer_sets: BTreeSet::new(),
            domain_sets: BTreeMap::new(),
            problems: Vec::new(),
        }
    }

    /// The rules of a NetworkPolicy for one direction. `destinations` are the subjects for ingress, `None` for egress.
    fn accepting<'a>(
        &mut self,
        rules: impl Iterator<Item = (&'a [NetworkPolicyPeer], &'a [NetworkPolicyPort])>,
        namespace: &str,
        destinations: Option<&SetDefinition>,
    ) -> Vec<Rule> {
        if !self.problems.is_empty() {
            return Vec::new();
        }
        let terms = rules.map(|(peers, ports)| terms(namespace, peers, ports));
        (0..).zip(terms).map(|(index, terms)| self.rule(index, Action::Accept, terms, destinations)).collect()
    }

    fn cluster_rules(
        &mut self,
        rules: &[ClusterRule],
        is_broken: bool,
        destinations: Option<&SetDefinition>,
    ) -> Option<Vec<Rule>> {
        let egress = destinations.is_none();
        let mut lowered = Vec::new();
        for (index, (position, rule)) in (0..).zip(rules.iter().enumerate()) {
            let action = match rule.action.as_str() {
                "Accept" => Action::Accept,
                "Pass" => Action::Pass,
                _ => Action::Deny,
            };
            let problem = check::cluster_rule(rule, egress, position);
            if !is_broken && problem.is_none() {
                lowered.push(self.rule(index, action, cluster_terms(rule, egress), destinations));
                continue;
            }
            self.problems.extend(problem);
            if action != Action::Accept {
                lowered.push(Rule { index, action: Action::Deny, peers: None, ports: None });
                break;
            }
        }
        (!lowered.is_empty()).then_some(lowered)
    }

    fn rule(
        &mut self,
        index: u32,
        action: Action,
        terms: Terms,
        destinations: Option<&SetDefinition>,
    ) -> Rule {
        // A name is resolved for the pods that can be the destination. With several peers that is said of all pods:
        // a set for each pair of a peer and a name would grow with their product.
        let named_for = match (destinations, terms.selectors.as_slice(), &terms.networks) {
            (Some(only), _, _) | (None, [only], None) => only.clone(),
            (None, _, _) => set(Scope::Namespaces(Selector::default()), None),
        };
        let any_peer = terms.selectors.is_empty() && terms.networks.is_none();
        let any_port = terms.ports.is_empty() && terms.names.is_empty();
        let names =
            terms.names.into_iter().map(|name| SetDefinition { port: Some(name), ..named_for.clone() });
        let named = self.name_sets(names, destinations.is_none());
        let mut sets = self.name_sets(terms.selectors.into_iter(), true);
        if !terms.domains.is_empty() {
            let id = parts::digest(&terms.domains);
            sets.push(id);
            self.domain_sets.insert(id, terms.domains);
        }
        let peers = Peers { sets, ranges: ranges::merge_addresses(terms.networks.unwrap_or_default()) };
        let ports = Ports { ranges: ranges::merge_ports(terms.ports), named };
        Rule { index, action, peers: (!any_peer).then_some(peers), ports: (!any_port).then_some(ports) }
    }

    fn name_sets(&mut self, definitions: impl Iterator<Item = SetDefinition>, are_peers: bool) -> Vec<Id> {
        let named: BTreeMap<Id, SetDefinition> = definitions.map(|set| (parts::digest(&set), set)).collect();
        let ids: Vec<Id> = named.keys().copied().collect();
        if are_peers {
            self.peer_sets.extend(&ids);
        }
        self.sets.extend(named);
        ids
    }
}

fn terms(namespace: &str, peers: &[NetworkPolicyPeer], ports: &[NetworkPolicyPort]) -> Terms {
    let mut terms = Terms::default();
    for peer in peers {
        if let Some(block) = &peer.ip_block {
            terms.add_network(&block.cidr, list(&block.except));
            continue;
        }
        let scope = match &peer.namespace_selector {
            Some(namespaces) => Scope::Namespaces(selector(Some(namespaces))),
            None => Scope::Namespace(namespace.to_owned()),
        };
        terms.selectors.push(set(scope, peer.pod_selector.as_ref()));
    }
    for port in ports {
        let protocol = port.protocol.as_deref().and_then(Protocol::from_name).unwrap_or(Protocol::Tcp);
        match &port.port {
            None => terms.add_ports(protocol, 0, u16::MAX.into()),
            Some(IntOrString::Int(first)) => {
                terms.add_ports(protocol, *first, port.end_port.unwrap_or(*first))
            }
            Some(IntOrString::String(name)) => terms.names.push((name.clone(), Some(protocol))),
        }
    }
    terms
}

fn cluster_terms(rule: &ClusterRule, egress: bool) -> Terms {
    let mut terms = Terms::default();
    for peer in if egress { &rule.to } else { &rule.from } {
        terms.selectors.extend(cluster_pods(peer));
        terms.selectors.extend(peer.nodes.as_ref().map(|nodes| set(Scope::Nodes, Some(nodes))));
        if peer.networks.is_some() {
            // An empty list matches no address.
            terms.networks.get_or_insert_default();
            peer.cidrs().for_each(|network| terms.add_network(network, &[]));
            terms.domains.extend(peer.domain_names().map(DomainName::to_entry));
        }
    }
    for entry in &rule.protocols {
        terms.names.extend(entry.destination_named_port.clone().map(|name| (name, None)));
        for (protocol, matched) in Protocol::ALL.into_iter().zip([&entry.tcp, &entry.udp, &entry.sctp]) {
            let Some(port) = matched.as_ref().and_then(|matched| matched.destination_port.as_ref()) else {
                continue;
            };
            match (port.number, &port.range) {
                (Some(number), _) => terms.add_ports(protocol, number, number),
                (None, Some(range)) => terms.add_ports(protocol, range.start, range.end),
                (None, None) => {}
            }
        }
    }
    terms
}

/// The values have passed `check`.
impl Terms {
    fn add_network(&mut self, network: &str, except: &[String]) {
        let except = except.iter().filter_map(|text| text.parse().ok());
        let left = network.parse().map(|network| ranges::without(network, except));
        self.networks.get_or_insert_default().extend(left.unwrap_or_default());
    }

    fn add_ports(&mut self, protocol: Protocol, first: i32, last: i32) {
        let [first, last] = [first, last].map(|number| number.try_into().unwrap_or_default());
        self.ports.push(PortRange { protocol, first, last });
    }
}

fn cluster_pods(peer: &ClusterPeer) -> Option<SetDefinition> {
    let (namespaces, pods) = match (&peer.namespaces, &peer.pods) {
        (Some(namespaces), _) => (namespaces, None),
        (None, Some(pods)) => (&pods.namespace_selector, Some(&pods.pod_selector)),
        (None, None) => return None,
    };
    Some(set(Scope::Namespaces(selector(Some(namespaces))), pods))
}

fn set(scope: Scope, labels: Option<&LabelSelector>) -> SetDefinition {
    SetDefinition { scope, labels: selector(labels), port: None }
}

/// The selector in one order, so that equal selectors share a set.
fn selector(written: Option<&LabelSelector>) -> Selector {
    let Some(written) = written else { return Selector::default() };
    let readable = list(&written.match_expressions).iter().filter(|found| check::is_readable(found));
    let mut match_expressions: Vec<Requirement> = readable
        .map(|requirement| {
            let operator = match requirement.operator.as_str() {
                "In" => Operator::In,
                "NotIn" => Operator::NotIn,
                "Exists" => Operator::Exists,
                _ => Operator::DoesNotExist,
            };
            let values: BTreeSet<&String> = list(&requirement.values).iter().collect();
            Requirement {
                key: requirement.key.clone(),
                operator,
                values: values.into_iter().cloned().collect(),
            }
        })
        .collect();
    match_expressions.sort_by(|a, b| a.key.cmp(&b.key));
    Selector { match_labels: written.match_labels.clone().unwrap_or_default(), match_expressions }
}
