//! What the controllers keep between decisions. It follows the store's history, parses each revision of a pod or a node
//! once, and answers by label, node and reference, so that a change of one pod costs nothing for all the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use litek8s_liveness::heartbeat::Heartbeat;
use litek8s_machinery::selector::{LabelSelector, Operator, Requirement};
use litek8s_store::{Event, EventKind, Object, ObjectKey, Revision, View};
use serde::Deserialize;
use serde_json::Value;

use crate::controllers::{has_selector, is_adoptable};
use crate::kind::Kind;
use crate::labels::{ByLabel, Selectors};
use crate::nodes::{self, NodeChange, Nodes};
use crate::pod::{Pod, Summary};
use crate::pod_garbage::{self, Ended};
use crate::related::{self, Related, Relation};
use crate::{failover, job, quota};

/// A timer that fires this late shows that the machine was suspended, or that its clock was set.
const LATE: SignedDuration = SignedDuration::from_secs(5);

/// The index over all objects that controllers care about.
#[derive(Debug, Default)]
pub struct Index {
    /// By the pod's revision, which no other object has.
    pods: BTreeMap<Revision, Arc<Summary>>,
    pods_by_label: ByLabel,
    /// The objects without a controller.
    orphans: BTreeMap<Kind, ByLabel>,
    selectors: BTreeMap<Kind, Selectors>,
    related: Related,
    nodes: Nodes,
    ended: Ended,
    jobs: job::History,
    pub(crate) quota_usage: quota::Counter,
    pub(crate) failover: failover::Settings,
}

/// An event of the store, with what the index has learned from it.
#[derive(Debug)]
pub struct Change<'a> {
    /// The event.
    pub event: &'a Event,
    pub(crate) kind: Option<Kind>,
    pub(crate) pod_before: Option<Arc<Summary>>,
    pub(crate) pod_after: Option<Arc<Summary>>,
    pub(crate) node: NodeChange,
    /// The nodes about which an agent's Lease says something new.
    pub(crate) reported_nodes: Vec<Arc<str>>,
}

impl Change<'_> {
    /// The object before and after the change; only one of them if labels and owners are the same.
    pub(crate) fn states(&self) -> impl Iterator<Item = &Object> {
        let after = &*self.event.object;
        let differs = |before: &&Object| {
            before.meta.labels != after.meta.labels || before.meta.owners != after.meta.owners
        };
        self.event.previous.as_deref().filter(differs).into_iter().chain([after])
    }
}

impl Index {
    /// The index of all objects in a view.
    pub fn new(view: &View, now: Timestamp) -> Self {
        let mut index = Self::default();
        // Nodes come before their pods and their Leases, by the order of resources.
        let indexed = view.resources().filter(|(resource, _)| Kind::of_resource(resource).is_some());
        for object in indexed.flat_map(|(resource, _)| view.list(resource, None)) {
            let (revision, object) = (object.revision, object.clone());
            index.apply(&Event { revision, kind: EventKind::Added, object, previous: None }, now);
        }
        index
    }

    /// Replaces the default settings for failed nodes. Call it before the first decision.
    pub fn set_failover(&mut self, settings: failover::Settings) {
        self.failover = settings;
    }

    /// Takes the next event of the store's history.
    pub fn apply<'a>(&mut self, event: &'a Event, now: Timestamp) -> Change<'a> {
        let kind = Kind::of_resource(&event.object.key.resource);
        let mut change = Change {
            event,
            kind,
            pod_before: None,
            pod_after: None,
            node: NodeChange::default(),
            reported_nodes: Vec::new(),
        };
        let Some(kind) = kind else { return change };
        let key = &event.object.key;
        let before = event.previous.as_deref();
        let after = (event.kind != EventKind::Deleted).then_some(&*event.object);
        if kind == Kind::Pod {
            self.apply_pod(&mut change, after, now);
        } else {
            let references = |object: Option<&Object>| object.map(|it| related::of_object(kind, it));
            self.related.update(
                key,
                references(before).unwrap_or_default(),
                references(after).unwrap_or_default(),
            );
        }
        if kind == Kind::Node {
            change.node = match after {
                Some(node) => self.nodes.update(node, now),
                None => self.nodes.remove(&key.name, self.has_pods(&key.name), now),
            };
        }
        if let Some(lease) = after.filter(|_| kind == Kind::Lease && *key.namespace == *nodes::LEASES) {
            self.nodes.hear(lease, now);
        }
        if let Some(node) = nodes::node_of_lease(key).filter(|_| kind == Kind::Lease) {
            change.reported_nodes = self.nodes.receive_report(node, after, now);
        }
        if kind == Kind::Job {
            self.jobs.apply_job(event);
        }
        if is_adoptable(kind) {
            let is_orphan = |object: &&Object| object.meta.controller().is_none();
            self.orphans.entry(kind).or_default().update(before.filter(is_orphan), after.filter(is_orphan));
        }
        // Most changes are those of a status. Not every kind has a generation.
        let generation = |object: Option<&Object>| object.map(|it| it.meta.generation).filter(|it| *it > 0);
        let has_same_spec = generation(before).is_some() && generation(before) == generation(after);
        if has_selector(kind) && !has_same_spec {
            self.selectors.entry(kind).or_default().set(key, after.map(|object| selector_of(kind, object)));
        }
        change
    }

    fn apply_pod(&mut self, change: &mut Change<'_>, after: Option<&Object>, now: Timestamp) {
        let event = change.event;
        let (key, before) = (&event.object.key, event.previous.as_ref());
        let old = before.and_then(|pod| self.pods.remove(&pod.revision));
        let new = after.map(|pod| Arc::new(Summary::parse(pod)));
        self.pods.extend(after.map(|pod| pod.revision).zip(new.clone()));
        self.pods_by_label.update(event.previous.as_deref(), after);
        let references = |pod: &Option<Arc<Summary>>| pod.as_ref().map(|pod| related::of_pod(key, pod));
        self.related.update(key, references(&old).unwrap_or_default(), references(&new).unwrap_or_default());
        if let Some((before, old)) = before.zip(old.as_ref()) {
            if old.is_finished() {
                self.ended.remove(&pod_garbage::line(before));
            }
            if let Some(node) = old.node().filter(|node| !self.has_pods(node)) {
                self.nodes.unused(node);
            }
            self.jobs.apply_pod(&Pod::new(before, old.clone()), after);
        }
        if let Some((after, new)) = after.zip(new.as_ref()) {
            if new.is_finished() {
                self.ended.insert(pod_garbage::line(after));
            }
            if let Some(node) = new.node() {
                self.nodes.used(node, now);
            }
        }
        (change.pod_before, change.pod_after) = (old, new);
    }

    fn has_pods(&self, node: &str) -> bool {
        self.related.to(Relation::PodOnNode, "", node).next().is_some()
    }

    /// Takes the caller's earliest timer, before any is fired. If it is long overdue, this process did not run for a
    /// while and may have missed heartbeats, so the grace periods of all nodes begin again.
    pub fn check_timer(&mut self, earliest: Option<Timestamp>, now: Timestamp) {
        if earliest.is_some_and(|at| now.duration_since(at) > LATE) {
            self.nodes.restart_grace_periods(now);
        }
    }

    /// Takes an agent's heartbeat. If the node's verdict may follow, returns an event of its Lease that changes nothing.
    /// Pass that on like one of the store.
    pub fn record_heartbeat(&mut self, view: &View, heartbeat: &Heartbeat, now: Timestamp) -> Option<Event> {
        let is_awaited = self.nodes.receive_heartbeat(heartbeat, now);
        let object = is_awaited.then(|| view.get(&nodes::lease_of_agent(&heartbeat.node)))??.clone();
        Some(Event {
            revision: object.revision,
            kind: EventKind::Modified,
            previous: Some(object.clone()),
            object,
        })
    }

    /// Whether a node would be judged by missing heartbeats. If so, the caller watches for stalls of its own.
    pub fn expects_heartbeats(&self) -> bool {
        self.nodes.any_ready()
    }

    /// Takes a time up to `now` in which the store accepted no write. It counts against no node.
    pub fn record_stall(&mut self, stall: SignedDuration, now: Timestamp) {
        self.nodes.discount(stall, now);
    }

    /// The EndpointSlices of a Service, whoever manages them.
    pub fn endpoint_slices(&self, service: &ObjectKey) -> impl Iterator<Item = &ObjectKey> + use<'_> {
        self.related.to(Relation::SliceOfService, &service.namespace, &service.name)
    }

    /// A pod with its parsed fields.
    pub(crate) fn pod<'a>(&self, object: &'a Arc<Object>) -> Pod<'a> {
        let summary = self.pods.get(&object.revision).cloned();
        Pod::new(object, summary.unwrap_or_else(|| Arc::new(Summary::parse(object))))
    }

    /// The pods of a namespace that a selector matches, by name.
    pub(crate) fn selected_pods<'a>(
        &self,
        view: &'a View,
        namespace: &Arc<str>,
        selector: &LabelSelector,
    ) -> Vec<Pod<'a>> {
        let pods = self.pods_by_label.candidates(namespace, selector);
        let pods = pods.filter_map(|name| view.get(&Kind::Pod.shared_key(namespace, name)));
        pods.filter(|pod| selector.matches(&pod.meta.labels)).map(|pod| self.pod(pod)).collect()
    }

    /// The keys of the objects of `kind` whose selector matches `object`.
    pub(crate) fn selecting(&self, kind: Kind, object: &Object) -> Vec<ObjectKey> {
        self.selectors.get(&kind).map(|selectors| selectors.matching(object)).unwrap_or_default()
    }

    /// The names of at least those objects without a controller that a selector matches.
    pub(crate) fn orphans(
        &self,
        kind: Kind,
        namespace: &str,
        selector: &LabelSelector,
    ) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        self.orphans.get(&kind).map(|orphans| orphans.candidates(namespace, selector)).into_iter().flatten()
    }

    /// The objects that refer to the object of this name.
    pub(crate) fn related(
        &self,
        relation: Relation,
        namespace: &str,
        name: &str,
    ) -> impl Iterator<Item = &ObjectKey> + use<'_> {
        self.related.to(relation, namespace, name)
    }

    /// The state of all nodes.
    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// When the counted pods of Jobs ended.
    pub(crate) fn jobs(&self) -> &job::History {
        &self.jobs
    }

    /// The oldest finished pods beyond the limit, at most as many as are deleted in one round.
    pub(crate) fn surplus(&self) -> impl Iterator<Item = &ObjectKey> + use<'_> {
        let surplus = self.ended.len().saturating_sub(pod_garbage::MOST_ENDED);
        self.ended.iter().take(surplus.min(pod_garbage::IN_A_ROW)).map(|(_, key)| key)
    }
}

fn selector_of(kind: Kind, object: &Object) -> LabelSelector {
    #[derive(Deserialize)]
    struct Selecting {
        spec: Spec,
    }
    #[derive(Deserialize)]
    struct Spec {
        selector: Value,
    }
    let parsed = serde_json::from_slice::<Selecting>(&object.json);
    parsed.map_or_else(|_| LabelSelector::nothing(), |parsed| selector(kind, &parsed.spec.selector))
}

/// The selector of an object: a plain label map for the older kinds, a LabelSelector for all others. An invalid one
/// selects nothing. An empty one selects nothing either, so that no controller takes over all pods of a namespace; only
/// a PodDisruptionBudget may select everything.
pub(crate) fn selector(kind: Kind, value: &Value) -> LabelSelector {
    let plainly = matches!(kind, Kind::ReplicationController | Kind::Service);
    let selector = if plainly { plain(value) } else { LabelSelector::from_json(value).ok() };
    let takes_all = kind == Kind::PodDisruptionBudget;
    selector.filter(|selector| takes_all || !selector.is_everything()).unwrap_or_else(LabelSelector::nothing)
}

fn plain(value: &Value) -> Option<LabelSelector> {
    let labels = value.as_object()?.iter();
    let requirements = labels.map(|(key, value)| {
        Requirement::new(key, Operator::Equals, vec![value.as_str().unwrap_or_default().to_owned()])
    });
    Some(LabelSelector::new(requirements.collect::<Result<_, _>>().ok()?))
}

#[cfg(test)]
mod tests;
