//! The server's side of standby copies: chooses their nodes, says how far they are, and makes one the volume after a drain
//! or a failure. It copies nothing. [`litek8s_protocol::local_path::standby`] has what it reads and writes.
//!
//! ```text
//! annotations, pods ─► group ─► the PersistentVolumes' status ─┬► the assignments on both Nodes
//!                        ▲                                     └► the claims' conditions
//!                        └─ the report in the target's Lease
//! ```
//!
//! All that matters is stored in the PersistentVolumes, and the rest follows from them, so a new leader continues from
//! any write. Only timeouts start again.

mod assignments;
mod choice;
mod condition;
mod facts;
mod fit;
mod group;
mod leftovers;
mod plan;
mod status;
mod switch;
mod trigger;
mod wish;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::local_path::standby::node::{Report, Step};
use litek8s_protocol::local_path::standby::{ANNOTATION, DIVERGED, MAX_LOSS, REQUEST, STATUS};
use litek8s_reconcile::work_queue::WorkQueue;

use crate::action::backoff;
use crate::cluster::replace;
use crate::object::Object;
use crate::pod::PodInfo;
use crate::{Action, Change, Event, Key, Outcome, Task};
use facts::Facts;
use group::Group;

/// How often a group is examined without a change of its own, for timeouts and for room on other nodes.
const RESYNC: Duration = Duration::from_secs(10);

/// What a task of [`Standbys`] is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum StandbyItem {
    /// The volumes that share a standby node and a moment.
    Group(String),
    /// The assignments of a node.
    Node(String),
    /// The condition of a PersistentVolumeClaim.
    Claim(Key),
    /// The annotations that a PersistentVolume no longer needs.
    Volume(String),
}

/// Keeps the standby copies of `local-path` volumes. A cluster needs one only after [`Standbys::is_needed_for`] a change.
#[derive(Debug, Default)]
pub struct Standbys {
    facts: Facts,
    groups: BTreeMap<String, Arc<Group>>,
    /// Whether `groups` is older than `facts`.
    is_stale: bool,
    /// By group: what its switch had reached, if it has one, and since when this leader has seen that.
    progress: BTreeMap<String, (Option<Progress>, Duration)>,
    queue: WorkQueue<StandbyItem, Duration>,
}

/// A switch's step, the target's report, and the number of pods that have the volumes.
type Progress = (Step, Option<Report>, usize);

impl Standbys {
    /// Whether an object asks for a standby, or has traces of one.
    pub fn is_needed_for(change: &Change) -> bool {
        let has = |all: &litek8s_podspec::Labels, keys: &[&str]| keys.iter().any(|it| all.contains_key(*it));
        match &change.object {
            Object::Namespace(namespace) => namespace.as_ref().is_some_and(|it| it.standby.is_some()),
            Object::Class(class) => class.as_ref().is_some_and(|it| it.standby.is_some()),
            Object::Claim(claim) => claim
                .as_ref()
                .is_some_and(|it| has(&it.annotations, &[ANNOTATION, MAX_LOSS]) || condition::has(it)),
            Object::Volume(volume) => {
                volume.as_ref().is_some_and(|it| has(&it.annotations, &[STATUS, REQUEST, DIVERGED]))
            }
            Object::Node(node) => node.as_ref().is_some_and(|it| !it.assignments.is_empty()),
            Object::LocalPathConfig(_)
            | Object::Budget(_)
            | Object::Selector(..)
            | Object::Pod(_)
            | Object::Csi(_)
            | Object::Unreadable(_) => false,
        }
    }

    /// Takes note of a change, and queues the items that depend on it.
    pub fn apply(&mut self, Change { key, object }: &Change) {
        let (facts, name) = (&mut self.facts, key.name.clone());
        let storage = &mut facts.cluster.storage;
        match object {
            Object::Pod(pod) => return self.apply_pod(key, pod.as_ref()),
            Object::Namespace(namespace) => {
                replace(&mut facts.cluster.namespaces, name.clone(), namespace.as_ref().map(|it| &it.labels));
                replace(&mut facts.namespaces, name, namespace.as_ref().and_then(|it| it.standby.as_ref()));
            }
            Object::Class(class) => drop(replace(&mut storage.classes, name, class.as_ref())),
            Object::LocalPathConfig(config) => {
                replace(&mut storage.local_path_configs, key.namespace.clone(), config.as_ref());
            }
            Object::Claim(claim) => {
                replace(&mut storage.claims, key.clone(), claim.as_ref());
                self.queue.add(StandbyItem::Claim(key.clone()));
            }
            Object::Volume(volume) => {
                self.queue.add(StandbyItem::Volume(name.to_string()));
                self.queue.extend(volume.as_ref().and_then(|it| it.claim.clone()).map(StandbyItem::Claim));
                storage.set_volume(name, volume.as_ref());
            }
            Object::Node(node) => {
                let diverged = storage.volumes.values().filter(|it| it.annotations.contains_key(DIVERGED));
                self.queue.extend(diverged.map(|it| StandbyItem::Volume(it.name().to_owned())));
                facts.cluster.set_node(name, node.as_ref());
                self.queue_node(&key.name);
            }
            Object::Csi(_) | Object::Budget(_) | Object::Selector(..) | Object::Unreadable(_) => return,
        }
        self.is_stale = true;
    }

    fn apply_pod(&mut self, key: &Key, pod: Option<&Arc<PodInfo>>) {
        match pod.filter(|pod| !pod.terminal).and_then(|pod| Some((pod, pod.node.as_ref()?))) {
            Some((pod, node)) => self.facts.cluster.place(pod.clone(), node),
            None => drop(self.facts.cluster.remove(key)),
        }
        let pod = pod.filter(|pod| !pod.claims.is_empty());
        self.is_stale |= replace(&mut self.facts.pods, key.clone(), pod).is_some() || pod.is_some();
    }

    /// Takes the Lease of a node in `kube-node-lease`; `json` is `None` if it was deleted.
    pub fn apply_node_lease(&mut self, node: &str, json: Option<&[u8]>) {
        if self.facts.set_node_lease(node, json) {
            self.queue_node(node);
        }
    }

    /// Likewise the Lease of its agent.
    pub fn apply_agent_lease(&mut self, node: &str, json: Option<&[u8]>) {
        self.facts.set_agent_lease(node, json);
    }

    fn queue_node(&mut self, node: &str) {
        let concerned = self
            .groups
            .values()
            .filter(|group| group.source() == node || group.standby().is_none_or(|standby| standby == node));
        self.queue.extend(concerned.map(|group| StandbyItem::Group(group.name.clone())));
        self.queue.add(StandbyItem::Node(node.to_owned()));
    }

    /// Finds the groups again, and queues all that depends on those which have changed.
    fn regroup(&mut self) {
        let old = std::mem::replace(&mut self.groups, group::find(&self.facts));
        for group in old.values().chain(self.groups.values()) {
            if old.get(&group.name) == self.groups.get(&group.name) {
                continue;
            }
            let nodes = group.standby().into_iter().chain([group.source()]);
            self.queue.add(StandbyItem::Group(group.name.clone()));
            self.queue.extend(nodes.map(|node| StandbyItem::Node(node.to_owned())));
            for member in &group.members {
                self.queue.add(StandbyItem::Volume(member.name().to_owned()));
                self.queue.add(StandbyItem::Claim(member.key.clone()));
            }
        }
        self.progress.retain(|name, _| self.groups.contains_key(name));
    }

    /// The time from which [`Standbys::next_task`] has an item to examine, unless something changes before.
    pub fn next_due(&self) -> Option<Duration> {
        if self.is_stale || !self.queue.is_empty() { Some(Duration::ZERO) } else { self.queue.next_timer() }
    }

    /// Examines one item, if one is due. `None` also if it needs no write. `time` is the date that goes with `now`.
    pub fn next_task(&mut self, now: Duration, time: Timestamp) -> Option<Task<StandbyItem>> {
        if std::mem::take(&mut self.is_stale) {
            self.regroup();
        }
        self.queue.fire_timers(now);
        let id = self.queue.pop()?;
        let (actions, on_failure) = self.decide(&id, now, time).unwrap_or_default();
        if actions.is_empty() {
            self.finish(id, Outcome::Done, now);
            return None;
        }
        Some(Task { id, actions, on_failure })
    }

    /// The actions for an item and the Event for their failure; `None` if its object is gone.
    fn decide(
        &mut self,
        item: &StandbyItem,
        now: Duration,
        time: Timestamp,
    ) -> Option<(Vec<Action>, Option<Event>)> {
        let failure = |reference: &_| {
            Some(Event::warning(reference, "FailedUpdate", "failed to set up a standby copy"))
        };
        let storage = &self.facts.cluster.storage;
        Some(match item {
            StandbyItem::Group(name) => {
                let group = self.groups.get(name)?.clone();
                let unchanged_for = self.observe(&group, now);
                let decide = |facts: &Facts| plan::decide(facts, &group, time, unchanged_for);
                (self.facts.without(&group.pods, decide), failure(group.members.first()?.subject()))
            }
            StandbyItem::Node(name) => {
                let node = self.facts.node(name)?;
                (assignments::decide(&self.facts, &self.groups, node), failure(&node.reference))
            }
            StandbyItem::Claim(key) => (condition::decide(&self.facts, storage.claims.get(key)?, time), None),
            StandbyItem::Volume(name) => {
                let is_member = self.groups.values().flat_map(|it| &it.members).any(|it| it.name() == name);
                (leftovers::decide(&self.facts, storage.volumes.get(name.as_str())?, is_member), None)
            }
        })
    }

    /// For how long a group's switch has stood still, or for how long it has had none.
    fn observe(&mut self, group: &Group, now: Duration) -> Duration {
        let report = group.standby().and_then(|node| self.facts.report(node, &group.name));
        // Rounds go on while a pod runs, and bring the switch no nearer.
        let report = report.filter(|_| group.writers().next().is_none());
        let progress = group.switch().map(|it| (it.step.clone(), report.cloned(), group.writers().count()));
        let known = self.progress.entry(group.name.clone()).or_insert((None, now));
        if known.0 != progress {
            *known = (progress, now);
        }
        now.saturating_sub(known.1)
    }

    /// Takes the outcome of a task. After a failure the item is examined again.
    pub fn finish(&mut self, item: StandbyItem, outcome: Outcome, now: Duration) {
        if outcome != Outcome::Done {
            let until = now + backoff(outcome, self.queue.failures(&item));
            return self.queue.back_off(item, until);
        }
        let recurs = match &item {
            StandbyItem::Group(name) => self.groups.contains_key(name),
            StandbyItem::Node(name) => self.facts.node(name).is_some_and(|it| !it.assignments.is_empty()),
            StandbyItem::Claim(_) | StandbyItem::Volume(_) => false,
        };
        self.queue.done(item, recurs.then_some(now + RESYNC), now);
    }
}
