//! Creates and ends stand-ins: further pods for a replica whose node is dead or cut off. The node's return cancels a
//! stand-in. The original is deleted for it only when it is ready, and the node has been dead for the grace period.
//! One with an `emptyDir` is left to the taint's eviction.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use litek8s_liveness::{RETURN_GRACE, Verdict};
use litek8s_machinery::object::metadata;
use litek8s_machinery::time::after;
use litek8s_protocol::failover::ANNOTATION_STAND_IN_FOR;
use serde_json::Value;

use super::replacement::stand_in_time;
use super::replica::{Replica, is_serving, is_unreachable};
use crate::action::{Action, Decision, Event};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::nodes::Health;
use crate::pod::Pod;
use crate::{placement, read};

/// For how long a ready stand-in outlasts the return of a node, which may be brief.
const OVERLAP: SignedDuration = SignedDuration::from_secs(10);
/// The same while neither pod is ready. After a reboot the stand-in may be ready first.
const STARTUP_OVERLAP: SignedDuration = SignedDuration::from_mins(5);

/// Deletes the pods of a replica that are no longer needed.
pub(super) fn remove(facts: &Facts<'_>, replica: &Replica<'_>, new_pod: &Value, decision: &mut Decision) {
    let delete = |pod: &Pod<'_>, message: &'static str| {
        Action::delete(Kind::Pod, pod.object).with_event(Event::new("SuccessfulDelete", message))
    };
    let cancel = |pod: &Pod<'_>| delete(pod, "Deleted stand-in pod: {}");
    let mut pods = replica.pods().skip_while(|pod| is_unreachable(facts, pod));
    let Some(kept) = pods.next() else { return };
    if kept.stand_in_for.is_some() && kept.node().is_none() && is_outdated(facts, replica, kept, new_pod) {
        decision.actions.push(cancel(kept));
    }
    if kept.is_ready() {
        let unreachable = replica.pods().take_while(|pod| is_unreachable(facts, pod));
        let lost = unreachable.filter(|pod| {
            !pod.has_empty_dir && facts.index.nodes().get(&pod.node_name).is_some_and(Health::is_lost)
        });
        let message = "Deleted pod {}, whose node is dead and whose stand-in is ready";
        decision.actions.extend(lost.map(|pod| delete(pod, message)));
    }
    for stand_in in pods {
        let overlap = match (kept.is_ready(), is_serving(facts, stand_in)) {
            (true, true) => OVERLAP,
            (true, false) => SignedDuration::ZERO,
            (false, false) => STARTUP_OVERLAP,
            (false, true) => continue,
        };
        match overlap_end(facts, kept, overlap) {
            Some(end) if end > facts.now && stand_in.node().is_some() => decision.requeue(end),
            Some(_) => decision.actions.push(cancel(stand_in)),
            None => {}
        }
    }
}

/// Creates a stand-in from the set's `new_pod` if each pod of the replica needs one, and another node admits it.
pub(super) fn add(facts: &Facts<'_>, replica: &Replica<'_>, new_pod: &Value, decision: &mut Decision) {
    if !replica.pods().all(|pod| is_unreachable(facts, pod)) {
        return;
    }
    let due = replica.pods().try_fold(Timestamp::MIN, |due, pod| Some(due.max(stand_in_time(facts, pod)?)));
    let Some(due) = due else { return };
    if due > facts.now {
        return decision.requeue(due);
    }
    let excluded = failed_nodes(facts, replica);
    if !is_admitted(facts, new_pod, |node| !excluded.contains(node)) {
        return;
    }
    let (first, mut pod) = (replica.first, new_pod.clone());
    metadata::object(&mut pod["metadata"], "annotations")[ANNOTATION_STAND_IN_FOR] =
        first.replica_name().into();
    // If it finds no room, it must not start beside the original when that returns.
    placement::exclude(&mut pod["spec"], &excluded);
    let (name, node) = (&first.object.key.name, &first.node_name);
    let state = if facts.index.nodes().verdict(node) == Some(Verdict::Dead) { "dead" } else { "cut off" };
    let message = format!("Created pod {{}} as a stand-in for {name}, whose node {node} is {state}");
    decision.actions.push(Action::create(Kind::Pod, pod).with_event(Event::new("SuccessfulCreate", message)));
}

/// Makes an ordinary pod of a stand-in that is all that is left of its replica.
pub(super) fn promote(replica: &Replica<'_>) -> Option<Action> {
    let pod = replica.first;
    if pod.stand_in_for.is_none() || pod.node().is_none() || replica.pods().count() > 1 {
        return None;
    }
    let mut value = read::value(pod.object)?;
    value["metadata"]["annotations"].as_object_mut()?.remove(ANNOTATION_STAND_IN_FOR)?;
    Some(Action::update(Kind::Pod, value))
}

/// The dead nodes and the cut-off sites that have a pod of the replica.
fn failed_nodes<'a>(facts: &Facts<'a>, replica: &Replica<'a>) -> BTreeSet<&'a str> {
    let evidence = replica.pods().filter_map(|pod| facts.evidence(&pod.node_name));
    evidence.flat_map(|evidence| evidence.failure_domain()).collect()
}

/// Whether the selectors and tolerations of a pod fit one of the reachable nodes that are `wanted`.
fn is_admitted(facts: &Facts<'_>, pod: &Value, wanted: impl Fn(&str) -> bool) -> bool {
    let Some(spec) = placement::constraints(&pod["spec"]) else { return false };
    let nodes = facts.index.nodes();
    nodes.placements().any(|node| {
        wanted(node.name())
            && !nodes.verdict(node.name()).is_some_and(Verdict::is_unreachable)
            && node.is_selected(&spec)
            && !node.repels(&spec, &["NoSchedule", "NoExecute"])
    })
}

/// Whether a pending stand-in avoids nodes without need: its original is gone, or a site is back but for a dead node.
fn is_outdated(facts: &Facts<'_>, replica: &Replica<'_>, stand_in: &Pod<'_>, new_pod: &Value) -> bool {
    let (failed, value) = (failed_nodes(facts, replica), read::value(stand_in.object).unwrap_or_default());
    let avoided = &placement::excluded(&value["spec"]) - &placement::excluded(&new_pod["spec"]);
    failed.is_empty() || is_admitted(facts, new_pod, |node| avoided.contains(node) && !failed.contains(node))
}

/// Until when a pod needs a stand-in; `None` while its node is not back.
fn overlap_end(facts: &Facts<'_>, pod: &Pod<'_>, overlap: SignedDuration) -> Option<Timestamp> {
    let node = facts.index.nodes().get(pod.node()?).filter(|node| node.is_ready())?;
    if node.verdict.is_none() {
        return Some(facts.now);
    }
    let since = node.verdict_since(Verdict::Reachable)?;
    if facts.evidence(pod.node()?)?.is_reached_by_all() {
        return Some(after(since, overlap));
    }
    // The mesh may take longer to return than the connection to the server.
    Some(after(facts.now, OVERLAP).min(after(since, RETURN_GRACE.max(overlap))))
}
