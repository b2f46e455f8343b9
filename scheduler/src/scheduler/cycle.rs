//! One scheduling cycle: what is to become of one pod. It changes nothing.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use k8s_openapi::api::core::v1::PodSpec;

use crate::cluster::{Cluster, Host};
use crate::filter::{Filter, Rejection, summary};
use crate::pod::PodInfo;
use crate::queue::Cause;
use crate::volumes::Choice;
use crate::{Action, Key, preemption, score};

/// The search for a pod without preferences ends with this many nodes on which it may run. It is the least number that
/// kube-scheduler scores.
const ENOUGH_NODES: usize = 100;

/// The result of a cycle.
pub(super) enum Decision {
    /// The pod can be bound to this node.
    Bind(String),
    /// The pod has a node, and its claims have to be bound first.
    AwaitVolumes {
        node: String,
        actions: Vec<Action>,
        /// The volumes that `actions` take, with their claims.
        taken: Vec<(Arc<str>, Key)>,
    },
    /// The pod fits nowhere now.
    Unschedulable(Unschedulable),
}

pub(super) struct Unschedulable {
    pub(super) message: String,
    pub(super) retry_on: BTreeSet<Cause>,
    /// The node on which it will fit when pods have left.
    pub(super) nominated_node: Option<String>,
    /// The pods that have to be made to leave.
    pub(super) victims: Vec<Key>,
}

impl Unschedulable {
    fn new(message: String) -> Self {
        Self { message, retry_on: [Cause::NodeChanged].into(), nominated_node: None, victims: Vec::new() }
    }

    fn retry_after(&mut self, rejections: &[Rejection]) {
        self.retry_on.extend(rejections.iter().flat_map(|rejection| rejection.retry_on));
    }
}

/// Decides about a pod that counts on no node. `preferred` is taken without scoring if the pod fits there.
pub(super) fn decide(cluster: &Cluster, pod: &PodInfo, spec: &PodSpec, preferred: Option<&str>) -> Decision {
    let nodes = cluster.node_count();
    if nodes == 0 {
        return Decision::Unschedulable(Unschedulable::new("no nodes available to schedule pods".to_owned()));
    }
    let filter = match Filter::new(cluster, pod, spec) {
        Ok(filter) => filter,
        Err(reason) => {
            let preemption = summary(&vec![preemption::not_helpful(); nodes]);
            let mut result = Unschedulable::new(format!(
                "0/{nodes} nodes are available: {reason}. preemption: {preemption}"
            ));
            result.retry_on.insert(Cause::StorageChanged);
            return Decision::Unschedulable(result);
        }
    };
    if let Some(host) = preferred.or(filter.only_node).and_then(|name| cluster.host(name))
        && filter.check(host, &[]).is_ok()
    {
        return place(&filter, host);
    }
    let (mut feasible, mut rejections) = (Vec::new(), Vec::new());
    let enough = if has_preferences(pod, spec) { usize::MAX } else { ENOUGH_NODES };
    let first = if nodes > enough { position(pod, nodes) } else { 0 };
    for host in cluster.hosts_from(first) {
        match filter.check(host, &[]) {
            Ok(()) => feasible.push(host),
            Err(rejection) => rejections.push(rejection),
        }
        if feasible.len() == enough {
            break;
        }
    }
    // The scores would choose the same node again.
    let fewest = feasible.iter().map(|host| filter.volumes.provisioning_failures(host.node)).min();
    feasible.retain(|host| Some(filter.volumes.provisioning_failures(host.node)) == fewest);
    match score::best(&filter, &feasible) {
        Some(host) => place(&filter, host),
        None => {
            // Every node has objected; this restores their order by name.
            rejections.rotate_right(first);
            Decision::Unschedulable(preempt(&filter, &rejections))
        }
    }
}

/// Whether a pod's author has said which of the possible nodes are better. Then all of them are compared.
fn has_preferences(pod: &PodInfo, spec: &PodSpec) -> bool {
    let affinity = spec.affinity.iter().flat_map(|affinity| &affinity.node_affinity);
    let mut preferred =
        affinity.flat_map(|it| &it.preferred_during_scheduling_ignored_during_execution).flatten();
    let mut constraints = spec.topology_spread_constraints.iter().flatten();
    pod.affinity.is_some()
        || preferred.next().is_some()
        || constraints.any(|it| it.when_unsatisfiable == "ScheduleAnyway")
}

/// Where the search for a pod begins: anywhere with equal likelihood, and always at the same node.
fn position(pod: &PodInfo, nodes: usize) -> usize {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&pod.reference.uid);
    usize::try_from(hash >> 32).unwrap_or(0) % nodes
}

fn place(filter: &Filter<'_>, host: Host<'_>) -> Decision {
    let node = host.node.name().to_owned();
    if filter.volumes.is_ready {
        return Decision::Bind(node);
    }
    let choices = filter.volumes.choose(host.node).unwrap_or_default();
    let taken = choices.iter().filter_map(|choice| match choice {
        Choice::Existing(claim, volume) => {
            Some((volume.reference.key.name.clone(), claim.reference.key.clone()))
        }
        Choice::Provision(_) => None,
    });
    let actions = choices.iter().filter_map(|choice| choice.action(&node)).collect();
    Decision::AwaitVolumes { node, actions, taken: taken.collect() }
}

fn preempt(filter: &Filter<'_>, rejections: &[Rejection]) -> Unschedulable {
    let mut result = Unschedulable::new(summary(rejections));
    result.retry_after(rejections);
    if filter.spec.preemption_policy.as_deref() == Some("Never") {
        result.message.push_str(" preemption: not eligible due to preemptionPolicy=Never.");
    } else if let Some(node) = node_being_vacated(filter, rejections) {
        result.message.push_str(" preemption: not eligible due to a terminating pod on the nominated node.");
        result.nominated_node = Some(node.to_owned());
        result.retry_on.insert(Cause::RoomFreed);
    } else {
        match preemption::find(filter, rejections) {
            Ok(candidate) => {
                result.nominated_node = Some(candidate.node.to_owned());
                result.victims = candidate.victims.iter().map(|victim| victim.key().clone()).collect();
                result.retry_on.insert(Cause::RoomFreed);
            }
            Err(refusals) => {
                result.message = format!("{} preemption: {}", result.message, summary(&refusals));
                result.retry_after(&refusals);
            }
        }
    }
    result
}

/// The pod's nominated node, if earlier victims are still terminating there. No further pods must die meanwhile.
fn node_being_vacated<'a>(filter: &Filter<'a>, rejections: &[Rejection]) -> Option<&'a str> {
    let (node, _) = filter.cluster.nominated.get(filter.pod.key())?;
    let (host, rejection) =
        filter.cluster.hosts().zip(rejections).find(|(host, _)| host.node.name() == node)?;
    let is_vacated = host.pods().any(|other| other.terminating && other.priority < filter.pod.priority);
    (rejection.resolvable && is_vacated).then_some(node)
}
