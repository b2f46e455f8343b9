//! Topology spread constraints (KEP-895): those of the pod, or else the default that spreads the pods of a Service or
//! a controller over nodes and zones.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PodSpec, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use litek8s_podspec::{self as podspec, matches_labels};

use crate::cluster::{Cluster, Host};
use crate::filter::{Delta, HARD_EFFECTS, Rejection};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::queue::Cause;
use crate::score::MAX_SCORE;

/// The topology keys and skews of the default constraints.
const DEFAULTS: [(&str, i64); 2] = [("kubernetes.io/hostname", 3), ("topology.kubernetes.io/zone", 5)];

/// One constraint of one pod.
struct Constraint<'a> {
    pod: &'a PodInfo,
    topology_key: &'a str,
    max_skew: i64,
    min_domains: usize,
    /// A pod counts if all of them match it; none does if there are none.
    selectors: Vec<&'a LabelSelector>,
    honors_affinity: bool,
    honors_taints: bool,
}

impl<'a> Constraint<'a> {
    fn new(pod: &'a PodInfo, constraint: &'a TopologySpreadConstraint) -> Self {
        Self {
            pod,
            topology_key: &constraint.topology_key,
            max_skew: constraint.max_skew.into(),
            min_domains: constraint.min_domains.and_then(|it| it.try_into().ok()).unwrap_or(1),
            selectors: constraint.label_selector.iter().filter(|it| !is_empty(it)).collect(),
            honors_affinity: constraint.node_affinity_policy.as_deref() != Some("Ignore"),
            honors_taints: constraint.node_taints_policy.as_deref() == Some("Honor"),
        }
    }

    /// The pod's constraints with this `whenUnsatisfiable`.
    fn all(pod: &'a PodInfo, spec: &'a PodSpec, when: &str) -> Vec<Self> {
        let all = spec.topology_spread_constraints.iter().flatten();
        all.filter(|it| it.when_unsatisfiable == when).map(|it| Self::new(pod, it)).collect()
    }

    /// The default constraints, over the pods that share all Services and the controller with this one.
    fn defaults(cluster: &'a Cluster, pod: &'a PodInfo) -> Vec<Self> {
        let services = cluster.services.selecting(pod.namespace(), &pod.labels).into_iter();
        let controller = pod.pending.as_ref().and_then(|it| cluster.selectors.get(it.controller.as_ref()?));
        let selectors: Vec<_> = services.chain(controller).filter(|it| !is_empty(it)).collect();
        let constraint = |(topology_key, max_skew)| Self {
            pod,
            topology_key,
            max_skew,
            min_domains: 1,
            selectors: selectors.clone(),
            honors_affinity: true,
            honors_taints: false,
        };
        DEFAULTS.into_iter().filter(|_| !selectors.is_empty()).map(constraint).collect()
    }

    fn selects(&self, other: &PodInfo) -> bool {
        !other.terminating
            && other.namespace() == self.pod.namespace()
            && !self.selectors.is_empty()
            && self.selectors.iter().all(|selector| matches_labels(selector, &other.labels))
    }

    /// The domain for which a node counts. Only nodes with the topology keys of all of `required` do, and no node
    /// without a container runtime: it is a domain that can never get a pod.
    fn domain<'n>(&self, node: &'n NodeInfo, spec: &PodSpec, required: &[Self]) -> Option<&'n str> {
        let excluded = node.lacks_runtime
            || !has_keys(node, required)
            || (self.honors_affinity && !podspec::matches_node(spec, &node.identity))
            || (self.honors_taints && node.fault.is_some())
            || (self.honors_taints && podspec::untolerated(spec, &node.taints, &HARD_EFFECTS).count() > 0);
        node.label(self.topology_key).filter(|_| !excluded)
    }

    /// Nodes with a number of selected pods. A node may occur several times.
    fn selected(&self, cluster: &'a Cluster) -> Vec<(&'a NodeInfo, i64)> {
        if self.selectors.is_empty() {
            return Vec::new();
        }
        let named = cluster.groups.selected(self.pod.namespace(), &self.selectors).into_iter();
        named.filter_map(|(node, pods)| Some((cluster.host(node)?.node, pods))).collect()
    }

    /// The number of `selected` pods in each of `domains`.
    fn counts<'d>(
        &self,
        domains: impl Iterator<Item = &'d str>,
        selected: &[(&NodeInfo, i64)],
        spec: &PodSpec,
        required: &[Self],
    ) -> BTreeMap<&'d str, i64> {
        let mut counts: BTreeMap<_, _> = domains.map(|domain| (domain, 0)).collect();
        for (node, pods) in selected {
            if let Some(count) = self.domain(node, spec, required).and_then(|domain| counts.get_mut(domain)) {
                *count += pods;
            }
        }
        counts
    }
}

fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels.iter().flatten().count() + selector.match_expressions.iter().flatten().count() == 0
}

fn has_keys(node: &NodeInfo, constraints: &[Constraint<'_>]) -> bool {
    constraints.iter().all(|constraint| node.label(constraint.topology_key).is_some())
}

/// The `DoNotSchedule` constraints of one pod.
pub(crate) struct SpreadFilter<'a> {
    constraints: Vec<Constraint<'a>>,
    distributions: Vec<Distribution<'a>>,
}

struct Distribution<'a> {
    counts: BTreeMap<&'a str, i64>,
    /// The two domains with the fewest pods: one of them is not that of the examined node.
    lowest: Vec<(i64, &'a str)>,
}

impl<'a> SpreadFilter<'a> {
    pub(crate) fn new(cluster: &'a Cluster, pod: &'a PodInfo, spec: &'a PodSpec) -> Self {
        let constraints = Constraint::all(pod, spec, "DoNotSchedule");
        let distribution = |constraint: &Constraint<'a>| {
            let domains = cluster.hosts().filter_map(|host| constraint.domain(host.node, spec, &constraints));
            let counts = constraint.counts(domains, &constraint.selected(cluster), spec, &constraints);
            let mut lowest: Vec<_> = counts.iter().map(|(domain, count)| (*count, *domain)).collect();
            lowest.sort_unstable();
            lowest.truncate(2);
            Distribution { counts, lowest }
        };
        Self { distributions: constraints.iter().map(distribution).collect(), constraints }
    }

    pub(crate) fn check(&self, node: &NodeInfo, delta: Delta<'_>) -> Result<(), Rejection> {
        if !has_keys(node, &self.constraints) {
            let reason = "node(s) didn't match pod topology spread constraints (missing required label)";
            return Err(Rejection::unresolvable(reason, &[]));
        }
        for (constraint, Distribution { counts, lowest }) in self.constraints.iter().zip(&self.distributions)
        {
            let domain = node.label(constraint.topology_key).unwrap_or_default();
            let here = delta.count(counts.get(domain).copied().unwrap_or(0), |it| constraint.selects(it));
            let elsewhere =
                lowest.iter().find(|(_, other)| *other != domain).map_or(here, |(count, _)| *count);
            let minimum = if counts.len() < constraint.min_domains { 0 } else { here.min(elsewhere) };
            if here + i64::from(constraint.selects(constraint.pod)) - minimum > constraint.max_skew {
                let reason = "node(s) didn't match pod topology spread constraints";
                return Err(Rejection::resolvable(reason, &[Cause::RoomFreed, Cause::PodsChanged]));
            }
        }
        Ok(())
    }
}

/// The score of each of `hosts` by the `ScheduleAnyway` constraints: the fewer selected pods near it, the higher.
pub(crate) fn scores(cluster: &Cluster, pod: &PodInfo, spec: &PodSpec, hosts: &[Host<'_>]) -> Vec<f64> {
    let has_own = spec.topology_spread_constraints.as_ref().is_some_and(|all| !all.is_empty());
    let constraints = if has_own {
        Constraint::all(pod, spec, "ScheduleAnyway")
    } else {
        Constraint::defaults(cluster, pod)
    };
    // The defaults also serve clusters without zones.
    let required = if has_own { constraints.as_slice() } else { &[] };
    let mut penalties: Vec<Option<f64>> =
        hosts.iter().map(|host| has_keys(host.node, required).then_some(0.0)).collect();
    let mut selected = Vec::new();
    for (at, constraint) in constraints.iter().enumerate() {
        // The defaults all select the same pods.
        if has_own || at == 0 {
            selected = constraint.selected(cluster);
        }
        let domains: Vec<_> = hosts.iter().map(|host| host.node.label(constraint.topology_key)).collect();
        let counts = constraint.counts(domains.iter().flatten().copied(), &selected, spec, required);
        // Among many small domains one pod weighs more than among a few large ones.
        let weight = (counts.len() as f64 + 2.0).ln();
        for (penalty, domain) in penalties.iter_mut().zip(domains) {
            if let (Some(penalty), Some(domain)) = (penalty, domain) {
                let count = counts.get(domain).copied().unwrap_or(0);
                *penalty += count as f64 * weight + (constraint.max_skew - 1) as f64;
            }
        }
    }
    let lowest = penalties.iter().flatten().copied().fold(f64::INFINITY, f64::min);
    let highest = penalties.iter().flatten().copied().fold(0.0, f64::max);
    let score = |penalty| if highest > 0.0 { (highest + lowest - penalty) / highest } else { 1.0 };
    penalties.iter().map(|penalty| MAX_SCORE * penalty.map_or(0.0, score)).collect()
}
