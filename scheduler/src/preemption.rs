//! Making room for a pod by deleting pods of lower priority: on which node, and which ones.
//!
//! PodDisruptionBudgets are respected where there is a choice, and violated where there is none.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use litek8s_podspec::matches_labels;

use crate::Key;
use crate::cluster::{Cluster, Host};
use crate::filter::{Filter, Rejection};
use crate::pod::PodInfo;
use crate::queue::Cause;

/// A node on which a pod fits once the victims are gone.
pub(crate) struct Candidate<'a> {
    pub(crate) node: &'a str,
    pub(crate) victims: Vec<&'a PodInfo>,
    /// How many of the victims exceed a budget.
    violations: usize,
}

impl Candidate<'_> {
    /// The cost: budget violations, then the highest priority, the sum of priorities, the number of victims, and last
    /// how long the most important victim has run.
    fn cost(&self) -> impl Ord + use<> {
        let top = self.victims.iter().map(|victim| importance(victim)).max();
        // With the offset, more victims cost more even if their priorities are negative.
        let sum: i64 = self.victims.iter().map(|it| i64::from(it.priority) - i64::from(i32::MIN)).sum();
        (self.violations, top.map(|(priority, _)| priority), sum, self.victims.len(), top)
    }
}

/// By priority, then by the time for which a pod has run.
fn importance(pod: &PodInfo) -> (i32, Reverse<i64>) {
    (pod.priority, Reverse(pod.start_time.unwrap_or(i64::MAX)))
}

/// The rejection of a node on which no removal of pods can help.
pub(crate) fn not_helpful() -> Rejection {
    Rejection::unresolvable("Preemption is not helpful for scheduling", &[])
}

/// The cheapest candidate, or why each node is none. `rejections` has the filter's answer for each node.
pub(crate) fn find<'a>(
    filter: &Filter<'a>,
    rejections: &[Rejection],
) -> Result<Candidate<'a>, Vec<Rejection>> {
    let (mut candidates, mut refusals) = (Vec::new(), Vec::new());
    for (host, rejection) in filter.cluster.hosts().zip(rejections) {
        match if rejection.resolvable { candidate(filter, host) } else { Err(not_helpful()) } {
            Ok(candidate) => candidates.push(candidate),
            Err(refusal) => refusals.push(refusal),
        }
    }
    candidates.into_iter().min_by_key(Candidate::cost).ok_or(refusals)
}

/// Removes all pods of lower priority, then puts back as many as possible: first those that a budget protects, and the
/// more important before the less.
fn candidate<'a>(filter: &Filter<'a>, host: Host<'a>) -> Result<Candidate<'a>, Rejection> {
    let mut victims: Vec<&PodInfo> = host.pods().filter(|it| it.priority < filter.pod.priority).collect();
    if victims.is_empty() {
        return Err(Rejection::unresolvable(
            "No preemption victims found for incoming pod",
            &[Cause::RoomFreed],
        ));
    }
    filter.check(host, &victims)?;
    // Pods that are leaving anyway are the first choice.
    victims.sort_by_key(|victim| (victim.terminating, Reverse(importance(victim))));
    let mut order = mark_protected(filter.cluster, &victims);
    order.sort_by_key(|(protected, _)| !protected);
    let mut violations = 0;
    for (protected, pod) in order {
        victims.retain(|victim| victim.key() != pod.key());
        if filter.check(host, &victims).is_err() {
            victims.push(pod);
            violations += usize::from(protected);
        }
    }
    Ok(Candidate { node: host.node.name(), victims, violations })
}

/// For each pod, whether it would exceed a budget if the pods before it were deleted too.
fn mark_protected<'a>(cluster: &Cluster, pods: &[&'a PodInfo]) -> Vec<(bool, &'a PodInfo)> {
    let mut spent = BTreeMap::<&Key, i32>::new();
    let mut marked = Vec::new();
    for &pod in pods {
        let mut protected = false;
        for (key, budget) in cluster.budgets.iter().filter(|(key, _)| *key.namespace == *pod.namespace()) {
            let is_deducted =
                pod.terminating || budget.disrupted_pods.iter().any(|it| **it == *pod.key().name);
            if !is_deducted && budget.selector.as_ref().is_some_and(|it| matches_labels(it, &pod.labels)) {
                let spent = spent.entry(key).or_default();
                *spent += 1;
                protected |= *spent > budget.disruptions_allowed;
            }
        }
        marked.push((protected, pod));
    }
    marked
}
