//! The DaemonSet controller: keeps one pod on each eligible node, as kube-controller-manager does. Each pod is bound to
//! its node by node affinity; placing it there is up to the scheduler.

mod node;
mod rollout;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodSpec;
use litek8s_machinery::object::metadata;
use litek8s_store::Object;
use serde_json::{Value, json};

use crate::action::{Action, Decision, Event};
use crate::claim::claim;
use crate::facts::Facts;
use crate::index::selector;
use crate::kind::Kind;
use crate::nodes::Nodes;
use crate::placement::{self, Node};
use crate::pod::Pod;
use crate::revision::{self, Revision};
use crate::{read, template};

/// The annotation that upstream calls `DeprecatedTemplateGeneration`.
pub const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
/// The label of pods and ControllerRevisions that holds the hash of the template.
const HASH: &str = "controller-revision-hash";
/// The label of pods that holds the generation of the template.
const GENERATION: &str = "pod-template-generation";
/// How many pods are created or deleted at most in one round.
const BURST: usize = 250;

/// A DaemonSet with its pods.
struct Daemons<'a> {
    object: &'a Arc<Object>,
    value: Value,
    /// The spec of a pod on any node.
    pod_spec: Value,
    /// The fields of `pod_spec` that say where it may run.
    constraints: PodSpec,
    nodes: &'a Nodes,
    /// The pods of each node, without terminating ones that have already ended.
    pods: BTreeMap<String, Vec<Pod<'a>>>,
    /// The hash of the template.
    hash: String,
}

impl<'a> Daemons<'a> {
    fn spec(&self) -> &Value {
        &self.value["spec"]
    }

    fn on(&self, node: &str) -> &[Pod<'a>] {
        self.pods.get(node).map_or(&[], Vec::as_slice)
    }

    fn is_available(&self, pod: &Pod<'_>, now: Timestamp) -> bool {
        let seconds = self.spec()["minReadySeconds"].as_i64().unwrap_or(0);
        pod.available_from(seconds).is_some_and(|from| from <= now)
    }

    fn is_updated(&self, pod: &Pod<'_>) -> bool {
        pod.object.meta.labels.get(HASH) == Some(&self.hash)
    }

    /// `maxSurge` or `maxUnavailable` of the rolling update, as a number of nodes.
    fn bound(&self, name: &str, nodes: i64) -> i64 {
        let strategy = &self.spec()["updateStrategy"];
        if strategy["type"] == "OnDelete" {
            return 0;
        }
        read::share(&strategy["rollingUpdate"][name], nodes, true, 0)
    }

    fn surges(&self) -> bool {
        self.bound("maxSurge", 1) > 0
    }

    /// Whether the node should have a pod, and whether an existing pod may stay there.
    fn fits(&self, node: &Node) -> (bool, bool) {
        if !node.is_selected(&self.constraints) {
            return (false, false);
        }
        let tolerates = |effects: &[&str]| !node.repels(&self.constraints, effects);
        (tolerates(&["NoSchedule", "NoExecute"]), tolerates(&["NoExecute"]))
    }

    fn create(&self, node: &str) -> Action {
        let mut pod = template::pod(&self.spec()["template"], Kind::DaemonSet, self.object);
        pod["metadata"]["generateName"] = json!(template::prefix(self.object));
        let labels = metadata::object(&mut pod["metadata"], "labels");
        labels[HASH] = json!(self.hash);
        if let Some(generation) = self.value["metadata"]["annotations"][TEMPLATE_GENERATION].as_str() {
            labels[GENERATION] = json!(generation);
        }
        pod["spec"] = self.pod_spec.clone();
        placement::pin(&mut pod["spec"], node);
        Action::create(Kind::Pod, pod).with_event(Event::new("SuccessfulCreate", "Created pod: {}"))
    }
}

fn delete(pod: &Pod<'_>) -> Action {
    Action::delete(Kind::Pod, pod.object).with_event(Event::new("SuccessfulDelete", "Deleted pod: {}"))
}

/// Adds the tolerations that every DaemonSet pod has: for problems of its node.
fn tolerant(mut spec: Value) -> Value {
    for trouble in ["not-ready", "unreachable"] {
        placement::tolerate(&mut spec, &format!("node.kubernetes.io/{trouble}"), "NoExecute");
    }
    let mut troubles = vec!["disk-pressure", "memory-pressure", "pid-pressure", "unschedulable"];
    if spec["hostNetwork"] == true {
        troubles.push("network-unavailable");
    }
    for trouble in troubles {
        placement::tolerate(&mut spec, &format!("node.kubernetes.io/{trouble}"), "NoSchedule");
    }
    spec
}

/// The writes that a DaemonSet needs.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    if object.meta.is_terminating() {
        return Decision::nothing();
    }
    let Some(value) = read::value(object) else { return Decision::nothing() };
    let selector = selector(Kind::DaemonSet, &value["spec"]["selector"]);
    let me = (Kind::DaemonSet, object);
    let pods = claim(facts, me, Kind::Pod, &selector);
    let kept = claim(facts, me, Kind::ControllerRevision, &selector);
    let acting = facts.failed.is_none();
    if acting {
        let claims: Vec<_> = kept.actions.into_iter().chain(pods.actions).collect();
        if !claims.is_empty() {
            return claims.into();
        }
    }
    let revisions = revision::sorted(kept.owned);
    let newest = match revision::current(facts, (Kind::DaemonSet, object, &value), &revisions, HASH) {
        Ok(at) => &revisions[at],
        Err(decision) if acting => return decision,
        Err(_) => return Decision::nothing(),
    };
    let hash = hash_of(newest);
    let pods: Vec<Pod<'_>> = pods.owned.into_iter().map(|pod| facts.index.pod(pod)).collect();
    let mut used: BTreeSet<String> =
        pods.iter().filter_map(|pod| pod.object.meta.labels.get(HASH).cloned()).collect();
    used.insert(hash.clone());
    let pod_spec = tolerant(value["spec"]["template"]["spec"].clone());
    let Some(constraints) = placement::constraints(&pod_spec) else { return Decision::nothing() };
    let nodes = facts.index.nodes();
    let daemons = Daemons { object, value, pod_spec, constraints, nodes, pods: by_node(pods), hash };
    if acting {
        let step = next(facts, &daemons, &revisions, &used);
        if !step.actions.is_empty() {
            return step;
        }
        let mut decision = status::decide(facts, &daemons);
        if let Some(again) = step.requeue_at {
            decision.requeue(again);
        }
        return decision;
    }
    status::decide(facts, &daemons)
}

/// The hash of a revision; its name, if it has no hash label.
fn hash_of(revision: &Revision<'_>) -> String {
    revision.object.meta.labels.get(HASH).cloned().unwrap_or_else(|| revision.name().to_owned())
}

/// The next step: correct the number of pods on each node, then update pods to the new template, then delete old
/// revisions.
fn next(
    facts: &Facts<'_>,
    daemons: &Daemons<'_>,
    revisions: &[Revision<'_>],
    used: &BTreeSet<String>,
) -> Decision {
    let mut step = node::settle(facts, daemons);
    if step.actions.is_empty() && daemons.spec()["updateStrategy"]["type"] != "OnDelete" {
        step.actions = rollout::next(facts, daemons);
    }
    if step.actions.is_empty() {
        let names: BTreeSet<String> = revisions
            .iter()
            .filter(|revision| used.contains(&hash_of(revision)))
            .map(|revision| revision.name().to_owned())
            .collect();
        let limit = daemons.spec()["revisionHistoryLimit"].as_i64().unwrap_or(10);
        step.actions = revision::clean_up(revisions, &names, limit);
    }
    step
}

/// Pods by the node they run on or are bound to, in the order in which they are kept.
fn by_node(pods: Vec<Pod<'_>>) -> BTreeMap<String, Vec<Pod<'_>>> {
    let mut nodes: BTreeMap<String, Vec<Pod<'_>>> = BTreeMap::new();
    for pod in pods {
        if pod.is_finished() && pod.object.meta.is_terminating() {
            continue;
        }
        if let Some(node) = pod.node().or(pod.pinned_to.as_deref()).map(str::to_owned) {
            nodes.entry(node).or_default().push(pod);
        }
    }
    for pods in nodes.values_mut() {
        pods.sort_by_cached_key(|pod| {
            let meta = &pod.object.meta;
            (pod.node_name.is_empty(), meta.creation_timestamp.clone(), pod.object.key.name.clone())
        });
    }
    nodes
}

#[cfg(test)]
mod tests;
