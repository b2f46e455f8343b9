//! One replica of a set: a pod and, while its node is cut off, its stand-ins in other sites. Scaling and the status
//! count replicas, so a stand-in is never a surplus that the original could be deleted for.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use litek8s_machinery::object::metadata;
use litek8s_machinery::time::after;
use litek8s_podspec::failover::ANNOTATION_STAND_IN_FOR;
use serde_json::Value;

use super::replacement::replaceable_from;
use crate::action::{Action, Decision, Event};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::nodes::{RETURN_GRACE, Verdict};
use crate::placement;
use crate::pod::Pod;

/// For how long a stand-in outlasts the return of a node, so that a line that flaps does not start a new one each time.
const OVERLAP: SignedDuration = SignedDuration::from_secs(10);

/// The active pods of one replica.
pub(super) struct Replica<'a> {
    /// The original or, once that is gone, its oldest stand-in.
    pub(super) first: &'a Pod<'a>,
    /// The oldest first. There are several only if a stand-in was cut off too.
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

    /// Deletes the stand-ins that are no longer needed.
    pub(super) fn remove_stand_ins(&self, facts: &Facts<'_>, decision: &mut Decision) {
        let delete = |pod: &Pod<'_>| {
            Action::delete(Kind::Pod, pod.object)
                .with_event(Event::new("SuccessfulDelete", "Deleted stand-in pod: {}"))
        };
        // Its affinity excludes a site for the sake of a pod that is gone. An ordinary pod takes its place.
        if self.first.stand_in_for.is_some() && self.first.node().is_none() {
            decision.actions.push(delete(self.first));
        }
        let mut pods = self.pods().skip_while(|pod| cut_off_since(facts, pod).is_some());
        let Some(kept) = pods.next() else { return };
        for stand_in in pods {
            let is_useful = stand_in.is_ready() && !kept.is_ready();
            match overlap_end(facts, kept).filter(|_| !is_useful) {
                Some(end) if end > facts.now && stand_in.node().is_some() => decision.requeue(end),
                Some(_) => decision.actions.push(delete(stand_in)),
                None => {}
            }
        }
    }

    /// Creates a stand-in from the set's `new_pod` if all its pods are cut off, and a node of another site admits it.
    pub(super) fn add_stand_in(&self, facts: &Facts<'_>, new_pod: &Value, decision: &mut Decision) {
        let since =
            self.pods().try_fold(Timestamp::MIN, |last, pod| Some(last.max(cut_off_since(facts, pod)?)));
        let Some(due) = since.and_then(|since| replaceable_from(facts, self.first.object, since)) else {
            return;
        };
        if due > facts.now {
            return decision.requeue(due);
        }
        let sites = self.pods().filter_map(|pod| facts.evidence(&pod.node_name));
        let excluded: BTreeSet<&str> = sites.flat_map(|evidence| evidence.site()).collect();
        let Some(spec) = placement::constraints(&new_pod["spec"]) else { return };
        let nodes = facts.index.nodes();
        let has_node = nodes.placements().any(|node| {
            !excluded.contains(node.name())
                && !nodes.verdict(node.name()).is_some_and(Verdict::is_unreachable)
                && node.is_selected(&spec)
                && !node.repels(&spec, &["NoSchedule", "NoExecute"])
        });
        if !has_node {
            return;
        }
        let mut pod = new_pod.clone();
        metadata::object(&mut pod["metadata"], "annotations")[ANNOTATION_STAND_IN_FOR] =
            self.first.replica_name().into();
        // If it finds no room, it must not start beside the original when the site returns.
        placement::exclude(&mut pod["spec"], &excluded);
        let (name, node) = (&self.first.object.key.name, &self.first.node_name);
        let message = format!("Created pod {{}} as a stand-in for {name}, whose node {node} is cut off");
        decision
            .actions
            .push(Action::create(Kind::Pod, pod).with_event(Event::new("SuccessfulCreate", message)));
    }
}

/// Since when a pod's node has been cut off.
pub(super) fn cut_off_since(facts: &Facts<'_>, pod: &Pod<'_>) -> Option<Timestamp> {
    facts.index.nodes().get(pod.node()?)?.verdict_since(Verdict::CutOff)
}

/// Until when a pod needs its stand-ins; `None` while its node is not back.
fn overlap_end(facts: &Facts<'_>, pod: &Pod<'_>) -> Option<Timestamp> {
    let node = facts.index.nodes().get(pod.node()?).filter(|node| node.is_ready())?;
    match node.verdict {
        None => Some(facts.now),
        // The mesh may take longer to return than the connection to the server.
        Some((Verdict::Reachable, since)) if !facts.evidence(pod.node()?)?.is_reached_by_all() => {
            Some(after(facts.now, OVERLAP).min(after(since, RETURN_GRACE)))
        }
        Some((Verdict::Reachable, since)) => Some(after(since, OVERLAP)),
        Some((Verdict::Dead | Verdict::CutOff | Verdict::Unknown, _)) => None,
    }
}
