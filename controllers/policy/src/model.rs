//! What policies mean: the verdict on one connection, and its reason.
//!
//! The model reads the objects as they are written, and searches them for every question. It is the oracle of the tests
//! and the engine of `litek8s policy explain`, so it shares no selecting or matching with the compiler.

mod matching;

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicySpec;
use litek8s_crds::policy::{Action, ClusterNetworkPolicySpec, PolicyRef, Port, Tier};

use crate::check::{self, list};
use crate::{Cluster, Problem, objects};
use matching::{End, Traffic, Workload};

/// The first packet of a connection, after a Service's address was translated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connection {
    /// The client.
    pub source: IpAddr,
    /// The server.
    pub destination: IpAddr,
    /// The server's port; `None` for a protocol without ports, such as ICMP.
    pub port: Option<Port>,
}

/// What both ends say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// At the source.
    pub egress: Side,
    /// At the destination.
    pub ingress: Side,
}

impl Verdict {
    /// Whether the connection gets through.
    pub fn allowed(&self) -> bool {
        self.egress.allowed && self.ingress.allowed
    }
}

/// What one end says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Side {
    /// Whether it lets the connection through.
    pub allowed: bool,
    /// What decided.
    pub reason: Reason,
    /// The `Pass` rules that matched before that.
    pub passed: Vec<RuleRef>,
    /// What would deny an allowed connection if the policies in audit mode were enforced.
    pub would_deny: Option<Reason>,
}

/// One rule of a policy's ingress or egress list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleRef {
    /// The policy.
    pub policy: PolicyRef,
    /// Its tier.
    pub tier: Tier,
    /// The rule's position, from 0.
    pub index: usize,
    /// The name of a ClusterNetworkPolicy's rule.
    pub name: Option<String>,
}

/// What decides a connection at one end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// Allowed: this end is not a pod that policies can select.
    NotAPod,
    /// Allowed: a pod always reaches itself.
    Itself,
    /// Allowed: a node always reaches its own pods.
    OwnNode,
    /// Allowed: no policy isolates the pod, and no rule decides.
    NotIsolated,
    /// Allowed by this rule.
    Accepted(RuleRef),
    /// Denied by this rule of a ClusterNetworkPolicy.
    Denied(RuleRef),
    /// Denied by this rule of a ClusterNetworkPolicy, which is not understood.
    FailedClosed(RuleRef, Problem),
    /// Denied: these NetworkPolicies isolate the pod, and none allows the connection. Those with a problem allow nothing.
    Isolated(Vec<(PolicyRef, Option<Problem>)>),
}

impl Reason {
    fn allows(&self) -> bool {
        !matches!(self, Reason::Denied(_) | Reason::FailedClosed(..) | Reason::Isolated(_))
    }
}

#[derive(Debug)]
struct Policy<Spec> {
    source: PolicyRef,
    audit: bool,
    problem: Option<Problem>,
    spec: Spec,
}

/// Answers questions about one [`Cluster`].
#[derive(Debug)]
pub struct Model<'a> {
    cluster: &'a Cluster,
    pods: BTreeMap<IpAddr, Vec<&'a Pod>>,
    policies: Vec<Policy<NetworkPolicySpec>>,
    cluster_policies: Vec<Policy<&'a ClusterNetworkPolicySpec>>,
    names: BTreeMap<IpAddr, String>,
}

impl<'a> Model<'a> {
    /// Puts the policies into the order in which they are asked.
    pub fn new(cluster: &'a Cluster) -> Model<'a> {
        let mut pods = BTreeMap::<IpAddr, Vec<&Pod>>::new();
        for pod in cluster.pods.iter().filter(|pod| objects::selectable_on(pod).is_some()) {
            for address in objects::pod_addresses(pod) {
                pods.entry(address).or_default().push(pod);
            }
        }
        let mut model = Model {
            cluster,
            pods,
            policies: Vec::new(),
            cluster_policies: Vec::new(),
            names: BTreeMap::new(),
        };
        for policy in &cluster.policies {
            let (meta, spec) = (&policy.metadata, policy.spec.clone().unwrap_or_default());
            let (source, audit) = (objects::policy_ref(meta), objects::is_audited(meta));
            model.policies.push(Policy { source, audit, problem: check::policy(&spec), spec });
        }
        for policy in &cluster.cluster_policies {
            let (meta, spec) = (&policy.metadata, &policy.spec);
            let (source, audit) = (objects::policy_ref(meta), objects::is_audited(meta));
            model.cluster_policies.push(Policy { source, audit, problem: check::cluster_policy(spec), spec });
        }
        model.policies.sort_by_key(|policy| policy.source.clone());
        model
            .cluster_policies
            .sort_by_key(|policy| (policy.spec.priority.clamp(0, 1000), policy.source.clone()));
        model
    }

    /// Assumes that clients have received `address` from DNS as an answer for `name`.
    pub fn assume_lookup(&mut self, name: &str, address: IpAddr) {
        self.names.insert(address, name.to_owned());
    }

    /// The name that was assumed for an address.
    pub fn name_of(&self, address: IpAddr) -> Option<&str> {
        self.names.get(&address).map(String::as_str)
    }

    /// The pod that has this address now, if policies can select it.
    pub fn pod_at(&self, address: IpAddr) -> Option<&'a Pod> {
        self.pods.get(&address)?.iter().copied().max_by_key(|pod| objects::claim(pod))
    }

    /// What becomes of a connection.
    pub fn judge(&self, connection: &Connection) -> Verdict {
        let mut verdict = self.judge_by_policies(connection);
        let Some(pod) = self.pod_at(connection.destination) else { return verdict };
        let is_its_node = |node: &&Node| node.metadata.name.as_deref() == objects::selectable_on(pod);
        let node = self.cluster.nodes.iter().find(is_its_node);
        if connection.source == connection.destination {
            verdict = Verdict { egress: exempt(Reason::Itself), ingress: exempt(Reason::Itself) };
        } else if node.is_some_and(|node| objects::node_addresses(node).contains(&connection.source)) {
            verdict.ingress = exempt(Reason::OwnNode);
        }
        verdict
    }

    /// What the policies say, even about a connection that they cannot stop: to a pod from itself or from its node.
    pub fn judge_by_policies(&self, connection: &Connection) -> Verdict {
        let (source, destination) = (self.end(connection.source), self.end(connection.destination));
        let traffic =
            |egress, peer| Traffic { egress, peer, destination: &destination, port: connection.port };
        Verdict {
            egress: self.side(&source, &traffic(true, &destination)),
            ingress: self.side(&destination, &traffic(false, &source)),
        }
    }

    fn end(&self, address: IpAddr) -> End {
        let pod = self.pod_at(address);
        let workload = |namespace: &str, labels, ports| {
            let found =
                self.cluster.namespaces.iter().find(|known| objects::name(&known.metadata) == namespace);
            let namespace_labels =
                objects::namespace_labels(namespace, found.and_then(|found| found.metadata.labels.as_ref()));
            Workload { namespace: namespace.to_owned(), namespace_labels, labels, ports }
        };
        let workload = match pod {
            Some(pod) => {
                let labels = pod.metadata.labels.clone().unwrap_or_default();
                Some(workload(objects::namespace(&pod.metadata), labels, objects::named_ports(pod)))
            }
            None => objects::dns_addresses(self.cluster.dns_service.as_ref())
                .contains(&address)
                .then(|| workload(objects::DNS_NAMESPACE, objects::dns_labels(), objects::dns_ports())),
        };
        let nodes =
            self.cluster.nodes.iter().filter(|node| objects::node_peer_addresses(node).contains(&address));
        let nodes = nodes.map(|node| node.metadata.labels.clone().unwrap_or_default()).collect();
        End { address, is_pod: pod.is_some(), workload, nodes, name: self.names.get(&address).cloned() }
    }

    fn side(&self, end: &End, traffic: &Traffic<'_>) -> Side {
        let Some(pod) = end.workload.as_ref().filter(|_| end.is_pod) else { return exempt(Reason::NotAPod) };
        let decide = |with_audited, passed: &mut Vec<RuleRef>| {
            self.cluster_tier(Tier::Admin, pod, traffic, with_audited, passed)
                .or_else(|| self.namespace_tier(pod, traffic, with_audited))
                .or_else(|| self.cluster_tier(Tier::Baseline, pod, traffic, with_audited, passed))
                .unwrap_or(Reason::NotIsolated)
        };
        let mut passed = Vec::new();
        let reason = decide(false, &mut passed);
        let would_deny =
            Some(decide(true, &mut Vec::new())).filter(|audited| reason.allows() && !audited.allows());
        Side { allowed: reason.allows(), reason, passed, would_deny }
    }

    fn namespace_tier(&self, pod: &Workload, traffic: &Traffic<'_>, with_audited: bool) -> Option<Reason> {
        let mut isolating = Vec::new();
        for policy in self.policies.iter().filter(|policy| with_audited || !policy.audit) {
            let spec = &policy.spec;
            if policy.source.namespace.as_ref() != Some(&pod.namespace)
                || !matching::selects(spec.pod_selector.as_ref(), &pod.labels)
                || !matching::isolates(spec, traffic.egress)
            {
                continue;
            }
            let matches = |peers, ports| traffic.matches_rule(&pod.namespace, list(peers), list(ports));
            let index = match (&policy.problem, traffic.egress) {
                (Some(_), _) => None,
                (None, true) => list(&spec.egress).iter().position(|rule| matches(&rule.to, &rule.ports)),
                (None, false) => list(&spec.ingress).iter().position(|rule| matches(&rule.from, &rule.ports)),
            };
            if let Some(index) = index {
                let policy = policy.source.clone();
                return Some(Reason::Accepted(RuleRef {
                    policy,
                    tier: Tier::NetworkPolicy,
                    index,
                    name: None,
                }));
            }
            isolating.push((policy.source.clone(), policy.problem.clone()));
        }
        (!isolating.is_empty()).then_some(Reason::Isolated(isolating))
    }

    fn cluster_tier(
        &self,
        tier: Tier,
        pod: &Workload,
        traffic: &Traffic<'_>,
        with_audited: bool,
        passed: &mut Vec<RuleRef>,
    ) -> Option<Reason> {
        for policy in self.cluster_policies.iter().filter(|policy| with_audited || !policy.audit) {
            let spec = policy.spec;
            if (spec.tier == "Baseline") != (tier == Tier::Baseline) || !pod.is_selected_by(&spec.subject) {
                continue;
            }
            for (index, rule) in if traffic.egress { &spec.egress } else { &spec.ingress }.iter().enumerate()
            {
                let this = RuleRef { policy: policy.source.clone(), tier, index, name: rule.name.clone() };
                let action = match rule.action.as_str() {
                    "Accept" => Action::Accept,
                    "Pass" => Action::Pass,
                    _ => Action::Deny,
                };
                let problem =
                    policy.problem.clone().or_else(|| check::cluster_rule(rule, traffic.egress, index));
                match (problem, action) {
                    (Some(_), Action::Accept) => {}
                    (Some(problem), _) => return Some(Reason::FailedClosed(this, problem)),
                    (None, _) if !traffic.matches_cluster_rule(rule) => {}
                    (None, Action::Accept) => return Some(Reason::Accepted(this)),
                    (None, Action::Deny) => return Some(Reason::Denied(this)),
                    (None, Action::Pass) => {
                        passed.push(this);
                        return None;
                    }
                }
            }
        }
        None
    }
}

fn exempt(reason: Reason) -> Side {
    Side { allowed: true, reason, passed: Vec::new(), would_deny: None }
}
