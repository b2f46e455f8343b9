//! The scheduler's state, and how changes, decisions and the outcomes of writes move it.
//!
//! A chosen pod is *assumed*: it counts on its node before the binding is written, so any number of bindings can be in
//! flight without overcommitting a node. A pod that waits for its volumes stays assumed.

mod cycle;
mod reschedule;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::{Cluster, replace};
use crate::object::Object;
use crate::pod::{Pending, PodInfo};
use crate::queue::{Attempt, Cause, Queue};
use crate::{Action, Change, Event, Key, Kind, LocalPath, Outcome, Task};
use cycle::{Decision, Unschedulable};

/// The `schedulerName` of the pods that this scheduler places.
pub const SCHEDULER_NAME: &str = "default-scheduler";

/// Assigns pods to nodes.
#[derive(Debug)]
pub struct Scheduler {
    cluster: Cluster,
    queue: Queue,
    /// The assumed pods that have to give up their node, each with the claim whose provisioner has failed there.
    to_reschedule: BTreeMap<Key, Key>,
}

impl Scheduler {
    /// A scheduler that knows no object yet.
    pub fn new(local_path: LocalPath) -> Self {
        let mut cluster = Cluster::default();
        cluster.storage.local_path = local_path;
        Self { cluster, queue: Queue::default(), to_reschedule: BTreeMap::new() }
    }

    /// Takes note of a change, and wakes the pods that it could help.
    pub fn apply(&mut self, Change { key, object }: &Change) {
        let (cluster, name) = (&mut self.cluster, key.name.clone());
        match object {
            Object::Pod(pod) => self.apply_pod(key, pod.as_ref()),
            Object::Node(node) => {
                let old = cluster.set_node(name, node.as_ref());
                if !old.zip(node.as_ref()).is_some_and(|(old, new)| old.filters_alike(new)) {
                    self.queue.notify(Cause::NodeChanged);
                }
            }
            Object::Namespace(namespace) => {
                let labels = namespace.as_ref().map(|namespace| &namespace.labels);
                if replace(&mut cluster.namespaces, name, labels).as_ref() != labels {
                    self.queue.notify(Cause::PodsChanged);
                }
            }
            Object::Class(class) => {
                replace(&mut cluster.storage.classes, name, class.as_ref());
                self.queue.notify(Cause::StorageChanged);
            }
            Object::LocalPathConfig(config) => {
                replace(&mut cluster.storage.local_path_configs, key.namespace.clone(), config.as_ref());
                self.queue.notify(Cause::StorageChanged);
            }
            Object::Volume(volume) => {
                cluster.storage.set_volume(name, volume.as_ref());
                self.queue.notify(Cause::StorageChanged);
            }
            Object::Claim(claim) => {
                let old = replace(&mut cluster.storage.claims, key.clone(), claim.as_ref());
                self.track_provisioning(key, old.as_deref(), claim.as_deref());
                self.queue.notify(Cause::StorageChanged);
            }
            Object::Csi(object) => {
                if cluster.storage.csi.apply(&key.namespace, name, object) {
                    self.queue.notify(Cause::StorageChanged);
                }
            }
            Object::Budget(budget) => {
                replace(&mut cluster.budgets, key.clone(), budget.as_ref());
            }
            Object::Selector(Kind::Service, selector) => cluster.services.set(key, selector.as_ref()),
            Object::Selector(kind, selector) => {
                replace(&mut cluster.selectors, (*kind, key.clone()), selector.as_ref());
            }
            Object::Unreadable(_) => {}
        }
    }

    fn apply_pod(&mut self, key: &Key, pod: Option<&Arc<PodInfo>>) {
        if let Some(pod) = pod
            && let Some(pending) = &pod.pending
        {
            return self.enqueue(pod, pending);
        }
        self.queue.remove(key);
        self.to_reschedule.remove(key);
        self.cluster.storage.assumed.retain(|_, (_, assumed_for)| assumed_for != key);
        self.withdraw_nomination(key);
        match pod.filter(|pod| !pod.terminal).and_then(|pod| Some((pod, pod.node.as_ref()?))) {
            Some((pod, node)) => self.place(pod, node),
            None => self.release(key),
        }
    }

    fn enqueue(&mut self, pod: &Arc<PodInfo>, pending: &Pending) {
        let old = self.queue.get(pod.key()).cloned();
        self.queue.put(pod.clone(), pending.creation_time);
        match old {
            // A nomination in the status of a pod that is new to us was made by an earlier leader.
            None => self.nominate(pod, pending.nominated_node.as_deref()),
            Some(old) => {
                if old.labels != pod.labels || old.pending.as_ref().is_none_or(|it| it.spec != pending.spec) {
                    self.queue.wake(pod.key());
                }
            }
        }
    }

    /// Counts a pod on a node.
    fn place(&mut self, pod: &Arc<PodInfo>, node: &str) {
        let old = self.cluster.placement(pod.key());
        let frees_room = old.is_some_and(|(old_node, old)| {
            old_node != node || old.requests.iter().any(|(name, amount)| amount > pod.requests.get(name))
        });
        let is_selected_alike = old.is_some_and(|(old_node, old)| {
            old_node == node && old.labels == pod.labels && old.terminating == pod.terminating
        });
        self.cluster.place(pod.clone(), node);
        if frees_room {
            self.queue.notify(Cause::RoomFreed);
        }
        if !is_selected_alike {
            self.queue.notify(Cause::PodsChanged);
        }
    }

    /// Stops counting a pod.
    fn release(&mut self, key: &Key) {
        if self.cluster.remove(key).is_some() {
            self.queue.notify(Cause::RoomFreed);
        }
    }

    fn nominate(&mut self, pod: &Arc<PodInfo>, node: Option<&str>) {
        if self.cluster.nominated.get(pod.key()).map(|(old, _)| old.as_str()) != node {
            self.withdraw_nomination(pod.key());
        }
        if let Some(node) = node {
            self.cluster.nominated.insert(pod.key().clone(), (node.to_owned(), pod.clone()));
        }
    }

    fn withdraw_nomination(&mut self, key: &Key) {
        if self.cluster.nominated.remove(key).is_some() {
            self.queue.notify(Cause::RoomFreed);
        }
    }

    /// The time from which [`Scheduler::next_task`] has a pod to examine, unless something changes before.
    pub fn next_due(&self) -> Option<Duration> {
        self.queue.next_due()
    }

    /// Runs one scheduling cycle, if a pod is due. `None` also if the cycle found nothing to write.
    pub fn next_task(&mut self, now: Duration) -> Option<Task<Attempt>> {
        let (id, pod) = self.queue.pop(now)?;
        let pending = pod.pending.as_ref()?;
        if let Some(claim) = self.to_reschedule.remove(pod.key()) {
            return Some(Task { id, actions: vec![self.reschedule(&pod, &claim, now)], on_failure: None });
        }
        let assumed_on = self.cluster.remove(pod.key());
        let nominated_on = self.cluster.nominated.get(pod.key()).map(|(node, _)| node);
        let preferred = assumed_on.as_ref().or(nominated_on).map(String::as_str);
        let decision = cycle::decide(&self.cluster, &pod, &pending.spec, preferred);
        // The pod did not compete with itself in the cycle. For all others it has not moved yet.
        if let Some(node) = &assumed_on {
            self.cluster.place(pod.clone(), node);
        }
        let (actions, doing) = match decision {
            Decision::Bind(node) => (self.bind(&pod, node), "Binding rejected"),
            Decision::AwaitVolumes { node, actions, taken } => {
                self.assume(&pod, &node);
                let taken = taken.into_iter().map(|(volume, claim)| (volume, (claim, pod.key().clone())));
                self.cluster.storage.assumed.extend(taken);
                self.queue.subscribe(pod.key(), Cause::NodeChanged);
                self.queue.subscribe(pod.key(), Cause::StorageChanged);
                (actions, "failed to bind volumes")
            }
            Decision::Unschedulable(result) if result.victims.is_empty() => {
                (self.park(&pod, pending, result), "failed to update the pod's status")
            }
            Decision::Unschedulable(result) => (self.park(&pod, pending, result), "failed to preempt pods"),
        };
        if actions.is_empty() {
            self.queue.finish(&id, Outcome::Done, now);
            return None;
        }
        Some(Task {
            id,
            actions,
            on_failure: Some(Event::warning(&pod.reference, "FailedScheduling", doing)),
        })
    }

    fn assume(&mut self, pod: &Arc<PodInfo>, node: &str) {
        self.withdraw_nomination(pod.key());
        self.place(pod, node);
    }

    fn bind(&mut self, pod: &Arc<PodInfo>, node: String) -> Vec<Action> {
        self.assume(pod, &node);
        let message = format!("Successfully assigned {} to {node}", pod.key());
        let event = Event::normal(&pod.reference, "Scheduled", message);
        vec![Action::Bind { pod: pod.reference.clone(), node }, Action::Record(event)]
    }

    fn park(&mut self, pod: &Arc<PodInfo>, pending: &Pending, result: Unschedulable) -> Vec<Action> {
        let Unschedulable { message, retry_on, nominated_node, victims } = result;
        self.release(pod.key());
        self.nominate(pod, nominated_node.as_deref());
        for cause in retry_on {
            self.queue.subscribe(pod.key(), cause);
        }
        let mut actions = Vec::new();
        if pending.message.as_ref() != Some(&message) || pending.nominated_node != nominated_node {
            let event = Event::warning(&pod.reference, "FailedScheduling", message.clone());
            let (pod, nominated_node) = (pod.reference.clone(), nominated_node.clone());
            actions
                .extend([Action::MarkUnschedulable { pod, message, nominated_node }, Action::Record(event)]);
        }
        if let Some(node) = nominated_node.filter(|_| !victims.is_empty()) {
            actions.extend(self.preempt(pod, &node, &victims));
        }
        actions
    }

    fn preempt(&mut self, pod: &PodInfo, node: &str, victims: &[Key]) -> Vec<Action> {
        // Less important pods that were promised room on this node have to look again.
        let nominated = self.cluster.nominated.values();
        let outranked = nominated.filter(|(on, other)| on == node && other.priority < pod.priority);
        for key in outranked.map(|(_, other)| other.key().clone()).collect::<Vec<_>>() {
            self.cluster.nominated.remove(&key);
            self.queue.wake(&key);
        }
        let mut actions = Vec::new();
        for key in victims {
            let Some((_, victim)) = self.cluster.placement(key).filter(|(_, it)| !it.terminating) else {
                continue;
            };
            if victim.node.is_none() && !self.queue.is_in_flight(key) {
                // It only waits for its volumes, so it can go back to the queue instead of being deleted.
                self.release(key);
                self.queue.wake(key);
                continue;
            }
            let message = format!("Preempted by pod {} on node {node}", pod.reference.uid);
            actions.extend([
                Action::MarkPreempted(victim.reference.clone()),
                Action::Record(Event::normal(&victim.reference, "Preempted", message)),
                Action::Delete(victim.reference.clone()),
            ]);
        }
        actions
    }

    /// Takes the outcome of a task. After a failure the pod gives up its node and is tried again.
    pub fn finish(&mut self, attempt: &Attempt, outcome: Outcome, now: Duration) {
        if !self.queue.finish(attempt, outcome, now) {
            return;
        }
        let assumed = &mut self.cluster.storage.assumed;
        let before = assumed.len();
        assumed.retain(|_, (_, pod)| *pod != attempt.key);
        if assumed.len() < before {
            self.queue.notify(Cause::StorageChanged);
        }
        if outcome != Outcome::Done {
            self.release(&attempt.key);
        }
    }
}
