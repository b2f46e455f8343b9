//! One replica of a set: a pod and, while its node is dead or cut off, its stand-ins. Scaling and the status
//! count replicas, so a stand-in is never a surplus that the original could be deleted for.

use std::collections::BTreeMap;

use crate::facts::Facts;
use crate::nodes::Health;
use crate::pod::Pod;

/// The active pods of one replica.
pub(super) struct Replica<'a> {
    /// The original or, once that is gone, its oldest stand-in.
    pub(super) first: &'a Pod<'a>,
    /// The oldest first. There are several only if a stand-in's node has failed too.
    stand_ins: Vec<&'a Pod<'a>>,
}

/// The replicas that the pods of a set form.
pub(super) fn group<'a>(pods: &'a [Pod<'a>]) -> Vec<Replica<'a>> {
    let (mut stand_ins, originals): (Vec<_>, Vec<_>) =
        pods.iter().filter(|pod| pod.is_active()).partition(|pod| pod.stand_in_for.is_some());
    stand_ins.sort_by_key(|pod| pod.created());
    let mut by_name: BTreeMap<&str, Vec<&Pod<'_>>> = BTreeMap::new();
    for pod in stand_ins {
        by_name.entry(pod.replica_name()).or_default().push(pod);
    }
    let mut replicas = Vec::new();
    for first in originals {
        replicas.push(Replica { first, stand_ins: by_name.remove(first.replica_name()).unwrap_or_default() });
    }
    for mut stand_ins in by_name.into_values() {
        replicas.push(Replica { first: stand_ins.remove(0), stand_ins });
    }
    replicas
}

impl<'a> Replica<'a> {
    pub(super) fn pods(&self) -> impl Iterator<Item = &'a Pod<'a>> {
        std::iter::once(self.first).chain(self.stand_ins.iter().copied())
    }

    /// The pod by which the replica counts: the last that is ready, which has been so since before the others returned.
    pub(super) fn representative(&self) -> &'a Pod<'a> {
        self.pods().filter(|pod| pod.is_ready()).last().unwrap_or(self.first)
    }
}

/// Whether a pod's node is dead or cut off.
pub(super) fn is_unreachable(facts: &Facts<'_>, pod: &Pod<'_>) -> bool {
    facts.index.nodes().get(&pod.node_name).is_some_and(Health::is_unreachable)
}

/// Whether a pod is ready, and nothing suggests that its status is outdated.
pub(super) fn is_serving(facts: &Facts<'_>, pod: &Pod<'_>) -> bool {
    pod.is_ready() && !is_unreachable(facts, pod)
}
