//! Chooses the pods to delete when a set is scaled down: the least useful ones, and those on nodes with many similar
//! pods.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use litek8s_liveness::Verdict;
use litek8s_store::Object;

use super::replica::{Replica, is_serving};
use crate::claim::controlled;
use crate::facts::Facts;
use crate::kind::Kind;
use crate::pod::Pod;

/// The `count` replicas to delete, in order.
pub(super) fn first_to_go<'a, 'b>(
    facts: &Facts<'_>,
    set: &Object,
    replicas: &'b [Replica<'a>],
    count: usize,
) -> Vec<&'b Replica<'a>> {
    let mut ranked: Vec<_> = replicas.iter().collect();
    if count < ranked.len() {
        let active: Vec<_> = replicas.iter().flat_map(Replica::pods).collect();
        let neighbours = neighbours(facts, set, &active);
        ranked.sort_by_cached_key(|replica| rank(facts, replica, &neighbours));
    }
    ranked.truncate(count);
    ranked
}

/// The number of pods on each node that belong to the set, or to another set with the same owner.
fn neighbours(facts: &Facts<'_>, set: &Object, active: &[&Pod<'_>]) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    let mut add = |pod: &Pod<'_>| *counts.entry(pod.node_name.clone()).or_default() += 1;
    active.iter().for_each(|pod| add(pod));
    let Some(owner) = set.meta.controller() else { return counts };
    let siblings = facts.view.dependents(&owner.uid).filter(|key| key.resource == set.key.resource);
    for sibling in siblings.filter_map(|key| facts.view.get(key)).filter(|s| s.meta.uid != set.meta.uid) {
        controlled(facts, sibling, Kind::Pod)
            .into_iter()
            .map(|pod| facts.index.pod(pod))
            .filter(Pod::is_active)
            .for_each(|pod| add(&pod));
    }
    counts
}

/// The sort key for scaling down: pods with smaller keys are deleted first.
type Rank = (bool, u8, bool, bool, i64, Reverse<usize>, Reverse<Magnitude>, Reverse<i64>, Magnitude, String);

/// An age on a logarithmic scale, so that pods of about the same age count as equally old.
type Magnitude = u32;

fn rank(facts: &Facts<'_>, replica: &Replica<'_>, neighbours: &BTreeMap<String, usize>) -> Rank {
    let (now, pod) = (facts.now, replica.representative());
    let phase = pod.phase.rank();
    let created = pod.object.meta.creation_timestamp.as_deref().and_then(|text| text.parse().ok());
    let ready = is_serving(facts, pod);
    (
        !pod.node_name.is_empty(),
        phase,
        ready,
        // It may be serving its own site as well.
        facts.index.nodes().verdict(&replica.first.node_name) == Some(Verdict::CutOff),
        pod.deletion_cost,
        Reverse(neighbours.get(&pod.node_name).copied().unwrap_or(0)),
        // Pods that have been ready for a shorter time are deleted first.
        Reverse(u32::MAX - magnitude(now, pod.ready_since())),
        Reverse(pod.restarts),
        magnitude(now, created),
        pod.object.meta.uid.clone(),
    )
}

/// The logarithm of an age; smaller for younger pods.
fn magnitude(now: Timestamp, since: Option<Timestamp>) -> Magnitude {
    let Some(since) = since else { return 0 };
    let seconds = u64::try_from(now.duration_since(since).as_secs()).unwrap_or(0);
    u64::BITS - seconds.leading_zeros()
}
