//! Affinity and anti-affinity between pods, in both directions: the terms of the incoming pod, and those of the pods
//! that are already there.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Affinity, PodAffinityTerm, WeightedPodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use litek8s_podspec::matches_labels;

use crate::cluster::Cluster;
use crate::filter::{Delta, Rejection};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::queue::Cause;

/// The score that a pod's required affinity gives to the pods it selects (`hardPodAffinityWeight`).
const REQUIRED_WEIGHT: i64 = 1;
const RETRY_ON: &[Cause] = &[Cause::RoomFreed, Cause::PodsChanged];

/// The terms of one pod.
#[derive(Debug)]
pub(crate) struct Terms {
    required: Vec<Term>,
    forbidden: Vec<Term>,
    /// With their weights, negative for anti-affinity.
    preferred: Vec<(i64, Term)>,
}

/// A set of pods, and the label of nodes that says what is near them.
#[derive(Debug)]
struct Term {
    selector: Option<LabelSelector>,
    namespaces: Vec<String>,
    namespace_selector: Option<LabelSelector>,
    topology_key: String,
}

impl Terms {
    /// `None` if the pod has no terms about pods.
    pub(crate) fn new(affinity: &Affinity, namespace: &str) -> Option<Self> {
        let required = |terms: &Option<Vec<PodAffinityTerm>>| -> Vec<Term> {
            terms.iter().flatten().map(|term| Term::new(term, namespace)).collect()
        };
        let weighted = |terms: &Option<Vec<WeightedPodAffinityTerm>>, sign: i64| -> Vec<(i64, Term)> {
            let terms = terms.iter().flatten();
            terms
                .map(|it| (sign * i64::from(it.weight), Term::new(&it.pod_affinity_term, namespace)))
                .collect()
        };
        let near = affinity.pod_affinity.clone().unwrap_or_default();
        let apart = affinity.pod_anti_affinity.clone().unwrap_or_default();
        let mut terms = Self {
            required: required(&near.required_during_scheduling_ignored_during_execution),
            forbidden: required(&apart.required_during_scheduling_ignored_during_execution),
            preferred: weighted(&near.preferred_during_scheduling_ignored_during_execution, 1),
        };
        terms.preferred.extend(weighted(&apart.preferred_during_scheduling_ignored_during_execution, -1));
        (terms.required.len() + terms.forbidden.len() + terms.preferred.len() > 0).then_some(terms)
    }

    fn of(pod: &PodInfo) -> &Self {
        static NONE: Terms = Terms { required: Vec::new(), forbidden: Vec::new(), preferred: Vec::new() };
        pod.affinity.as_deref().unwrap_or(&NONE)
    }
}

impl Term {
    fn new(term: &PodAffinityTerm, own_namespace: &str) -> Self {
        let mut namespaces = term.namespaces.clone().unwrap_or_default();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.push(own_namespace.to_owned());
        }
        Self {
            selector: term.label_selector.clone(),
            namespaces,
            namespace_selector: term.namespace_selector.clone(),
            topology_key: term.topology_key.clone(),
        }
    }

    fn selects(&self, pod: &PodInfo, cluster: &Cluster) -> bool {
        let by_labels = |selector| {
            cluster.namespaces.get(pod.namespace()).is_some_and(|labels| matches_labels(selector, labels))
        };
        self.selector.as_ref().is_some_and(|selector| matches_labels(selector, &pod.labels))
            && (self.namespaces.iter().any(|name| name == pod.namespace())
                || self.namespace_selector.as_ref().is_some_and(by_labels))
    }
}

/// Amounts by topology key and value, that is by domain.
#[derive(Debug, Default)]
pub(crate) struct Domains<'a>(BTreeMap<&'a str, BTreeMap<&'a str, i64>>);

impl<'a> Domains<'a> {
    /// Adds to the domain of a node, if it has one.
    fn add(&mut self, node: &'a NodeInfo, key: &'a str, amount: i64) {
        if let Some(value) = node.label(key).filter(|_| amount != 0) {
            *self.0.entry(key).or_default().entry(value).or_default() += amount;
        }
    }

    fn get(&self, node: &NodeInfo, key: &str) -> i64 {
        node.label(key).and_then(|value| self.0.get(key)?.get(value)).copied().unwrap_or(0)
    }

    /// The sum over all domains that a node is in.
    pub(crate) fn sum(&self, node: &NodeInfo) -> i64 {
        self.0.keys().map(|key| self.get(node, key)).sum()
    }
}

/// The required terms that concern one pod.
pub(crate) struct AffinityFilter<'a> {
    cluster: &'a Cluster,
    pod: &'a PodInfo,
    /// For each required term: the pods that all of these terms select.
    attracting: Vec<Domains<'a>>,
    /// The number of those pods.
    attracting_total: i64,
    /// The pods that the pod's anti-affinity selects.
    avoided: Domains<'a>,
    /// The terms of other pods' anti-affinity that select the pod.
    repelling: Domains<'a>,
}

impl<'a> AffinityFilter<'a> {
    pub(crate) fn new(cluster: &'a Cluster, pod: &'a PodInfo) -> Self {
        let own = Terms::of(pod);
        let mut filter = Self {
            cluster,
            pod,
            attracting: own.required.iter().map(|_| Domains::default()).collect(),
            attracting_total: 0,
            avoided: Domains::default(),
            repelling: Domains::default(),
        };
        for host in cluster.hosts_with_affinity(pod) {
            if own.required.iter().any(|term| host.node.label(&term.topology_key).is_some()) {
                let count = host.count(|other| filter.attracts(other));
                filter.attracting_total += count;
                for (term, domains) in own.required.iter().zip(&mut filter.attracting) {
                    domains.add(host.node, &term.topology_key, count);
                }
            }
            for term in &own.forbidden {
                filter.avoided.add(host.node, &term.topology_key, host.count(|it| term.selects(it, cluster)));
            }
            for term in host.pods().flat_map(|other| &Terms::of(other).forbidden) {
                filter.repelling.add(host.node, &term.topology_key, term.selects(pod, cluster).into());
            }
        }
        filter
    }

    fn attracts(&self, other: &PodInfo) -> bool {
        Terms::of(self.pod).required.iter().all(|term| term.selects(other, self.cluster))
    }

    pub(crate) fn check(&self, node: &NodeInfo, delta: Delta<'_>) -> Result<(), Rejection> {
        let objections = |owner: &PodInfo, other: &PodInfo| -> i64 {
            let terms = Terms::of(owner).forbidden.iter().filter(|it| node.label(&it.topology_key).is_some());
            terms.map(|term| i64::from(term.selects(other, self.cluster))).sum()
        };
        if !self.is_attracted(node, delta) {
            Err(Rejection::unresolvable("node(s) didn't match pod affinity rules", RETRY_ON))
        } else if delta.sum(self.avoided.sum(node), |other| objections(self.pod, other)) > 0 {
            Err(Rejection::resolvable("node(s) didn't match pod anti-affinity rules", RETRY_ON))
        } else if delta.sum(self.repelling.sum(node), |other| objections(other, self.pod)) > 0 {
            Err(Rejection::resolvable("node(s) didn't satisfy existing pods anti-affinity rules", RETRY_ON))
        } else {
            Ok(())
        }
    }

    /// The first of a group of pods that require each other may go anywhere, or the group would never start.
    fn is_attracted(&self, node: &NodeInfo, delta: Delta<'_>) -> bool {
        let required = &Terms::of(self.pod).required;
        let any = |present| delta.count(present, |other| self.attracts(other)) > 0;
        let mut terms = required.iter().zip(&self.attracting);
        required.iter().all(|term| node.label(&term.topology_key).is_some())
            && (terms.all(|(term, domains)| any(domains.get(node, &term.topology_key)))
                || (!any(self.attracting_total) && self.attracts(self.pod)))
    }
}

/// How much a pod and the others want each other, by domain.
pub(crate) fn preferences<'a>(cluster: &'a Cluster, pod: &'a PodInfo) -> Domains<'a> {
    let mut domains = Domains::default();
    for host in cluster.hosts_with_affinity(pod) {
        for (weight, term) in &Terms::of(pod).preferred {
            domains.add(host.node, &term.topology_key, weight * host.count(|it| term.selects(it, cluster)));
        }
        for theirs in host.pods().map(Terms::of) {
            let preferred = theirs.preferred.iter().map(|(weight, term)| (*weight, term));
            let all = preferred.chain(theirs.required.iter().map(|term| (REQUIRED_WEIGHT, term)));
            for (weight, term) in all.filter(|(_, term)| term.selects(pod, cluster)) {
                domains.add(host.node, &term.topology_key, weight);
            }
        }
    }
    domains
}
