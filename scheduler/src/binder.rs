//! The volume binder: binds claims to volumes, keeps the phases of both, reclaims released volumes, makes the claims
//! of generic ephemeral volumes, and provisions the class `local-path`.
//!
//! Each decision makes at most one write, and that write's change brings the next decision. So a new leader continues
//! from any point. A binding is written in this order: the volume's `claimRef`, the claim's `volumeName`, the volume's
//! phase, the claim's phase.

mod claim;
mod ephemeral;
pub(crate) mod local_path;
mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use litek8s_reconcile::work_queue::WorkQueue;

use crate::action::backoff;
use crate::cluster::replace;
use crate::node::NodeInfo;
use crate::object::Object;
use crate::pod::PodInfo;
use crate::storage::{Claim, Storage, Volume};
use crate::{Action, Change, Event, Key, Kind, LocalPath, Outcome, Task};

/// What a task of the binder is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// A PersistentVolumeClaim.
    Claim(Key),
    /// A PersistentVolume.
    Volume(Arc<str>),
    /// The ephemeral volumes of a pod.
    Pod(Key),
    /// The directories that a node is to delete or restore.
    Node(Arc<str>),
    /// The class `local-path`.
    DefaultClass,
}

/// Binds claims to volumes.
#[derive(Debug, Default)]
pub struct Binder {
    storage: Storage,
    nodes: BTreeMap<Arc<str>, Arc<NodeInfo>>,
    /// The pods that need ephemeral volumes.
    pods: BTreeMap<Key, Arc<PodInfo>>,
    /// Whether the class `local-path` has existed. If it is deleted, this binder does not make it again.
    has_seen_default_class: bool,
    /// Claims that exist, but cannot be read. Taking one for deleted would destroy its data.
    unreadable_claims: BTreeSet<Key>,
    /// The volumes that this binder has created, until they are bound. They hold no data.
    provisioned: BTreeSet<String>,
    /// The `local-path` volumes that a container has mounted, until they say so.
    mounted: BTreeSet<String>,
    holds: local_path::Holds,
    queue: WorkQueue<Item, Duration>,
    /// The last message about each item that waits, so that it is recorded once.
    messages: BTreeMap<Item, String>,
}

impl Binder {
    /// A binder that knows no object yet.
    pub fn new(local_path: LocalPath) -> Self {
        Self { storage: Storage { local_path, ..Storage::default() }, ..Self::default() }
    }

    /// Takes note of a change, and queues the items that depend on it.
    pub fn apply(&mut self, Change { key, object }: &Change) {
        let name = key.name.clone();
        match object {
            Object::Claim(claim) => self.apply_claim(key, claim.as_ref()),
            Object::Volume(volume) => self.apply_volume(name, volume.as_ref()),
            Object::Node(node) => self.apply_node(name, node.as_ref()),
            Object::Class(class) => {
                self.has_seen_default_class |= *name == *litek8s_protocol::local_path::CLASS;
                replace(&mut self.storage.classes, name, class.as_ref());
                self.queue.add(Item::DefaultClass);
                self.queue_claims(|claim| claim.volume.is_none());
            }
            Object::LocalPathConfig(config) => {
                replace(&mut self.storage.local_path_configs, key.namespace.clone(), config.as_ref());
                self.queue_claims(|claim| claim.volume.is_none());
            }
            Object::Pod(pod) => {
                for volume in pod.as_ref().map(|pod| local_path::mounted_by(self, pod)).unwrap_or_default() {
                    self.queue.add(Item::Volume(volume.as_str().into()));
                    self.mounted.insert(volume);
                }
                let pod = pod.as_ref().filter(|pod| ephemeral::is_needed(pod));
                if replace(&mut self.pods, key.clone(), pod).is_some() || pod.is_some() {
                    self.queue.add(Item::Pod(key.clone()));
                }
            }
            Object::Unreadable(Kind::PersistentVolumeClaim) => {
                self.unreadable_claims.insert(key.clone());
            }
            Object::Unreadable(_)
            | Object::Namespace(_)
            | Object::Budget(_)
            | Object::Selector(..)
            | Object::Csi(_) => {}
        }
    }

    fn apply_claim(&mut self, key: &Key, claim: Option<&Arc<Claim>>) {
        replace(&mut self.storage.claims, key.clone(), claim);
        self.unreadable_claims.remove(key);
        self.queue.add(Item::Claim(key.clone()));
        self.queue.extend(self.storage.naming(key).map(|volume| Item::Volume(volume.name().into())));
        for pod in self.pods.values().filter(|pod| pod.claims.iter().any(|used| used.key == *key)) {
            self.queue.add(Item::Pod(pod.key().clone()));
        }
    }

    fn apply_volume(&mut self, name: Arc<str>, volume: Option<&Arc<Volume>>) {
        let old = self.storage.set_volume(name.clone(), volume);
        if !volume.is_some_and(|volume| local_path::is_new(volume)) {
            self.mounted.remove(&*name);
        }
        if volume.is_none_or(|volume| volume.phase == "Bound") {
            self.provisioned.remove(&*name);
        }
        // The path of a volume that is gone is free too.
        let is_free = volume.is_none_or(|volume| volume.claim.is_none());
        self.queue_claims(|claim| claim.volume.as_deref().map_or(is_free, |named| *named == *name));
        for volume in old.iter().chain(volume) {
            self.queue.extend(volume.claim.clone().map(Item::Claim));
            self.queue.extend(local_path::nodes_of(volume).map(|node| Item::Node(node.into())));
        }
        let with_copy = self.nodes.iter().filter(|(_, node)| local_path::has_copy(node, &name));
        self.queue.extend(with_copy.map(|(node, _)| Item::Node(node.clone())));
        self.queue.add(Item::Volume(name));
    }

    fn apply_node(&mut self, name: Arc<str>, node: Option<&Arc<NodeInfo>>) {
        let old = replace(&mut self.nodes, name.clone(), node);
        if old.zip(node).is_some_and(|(old, new)| old.local_path == new.local_path) {
            return;
        }
        self.queue_claims(|claim| claim.volume.is_none() && claim.selected_node().is_some());
        self.queue_volumes(|volume| local_path::nodes_of(volume).any(|node| *node == *name));
        self.queue.extend([Item::Node(name), Item::DefaultClass]);
    }

    fn queue_claims(&mut self, wanted: impl Fn(&Claim) -> bool) {
        let claims = self.storage.claims.iter().filter(|(_, claim)| wanted(claim));
        self.queue.extend(claims.map(|(key, _)| Item::Claim(key.clone())));
    }

    fn queue_volumes(&mut self, wanted: impl Fn(&Volume) -> bool) {
        let volumes = self.storage.volumes.iter().filter(|(_, volume)| wanted(volume));
        self.queue.extend(volumes.map(|(name, _)| Item::Volume(name.clone())));
    }

    /// The time from which [`Binder::next_task`] has an item to examine, unless something changes before.
    pub fn next_due(&self) -> Option<Duration> {
        let queued = if self.queue.is_empty() { self.queue.next_timer() } else { Some(Duration::ZERO) };
        queued.into_iter().chain(self.holds.next_due()).min()
    }

    /// Examines one item, if one is due. `None` also if it needs no write.
    pub fn next_task(&mut self, now: Duration) -> Option<Task<Item>> {
        self.queue.extend(self.holds.expire(now).map(Item::Volume));
        self.queue.fire_timers(now);
        let id = self.queue.pop()?;
        if let Item::Volume(name) = &id {
            self.holds.observe(name, self.storage.volumes.get(name).map(Arc::as_ref), now);
        }
        let (actions, on_failure) = self.decide(&id).unwrap_or_default();
        if let Some(Action::Create(Kind::PersistentVolume, volume)) = actions.first() {
            self.provisioned.extend(volume["metadata"]["name"].as_str().map(str::to_owned));
        }
        let is_repeated = match actions.as_slice() {
            [Action::Record(event)] => {
                self.messages.insert(id.clone(), event.message.clone()).as_ref() == Some(&event.message)
            }
            _ => {
                self.messages.remove(&id);
                false
            }
        };
        if actions.is_empty() || is_repeated {
            self.queue.done(id, None, now);
            return None;
        }
        Some(Task { id, actions, on_failure })
    }

    /// The actions for an item and the Event for their failure; `None` if its object is gone.
    fn decide(&self, item: &Item) -> Option<(Vec<Action>, Option<Event>)> {
        let failure = |reference, reason, message| Some(Event::warning(reference, reason, message));
        Some(match item {
            Item::Claim(key) => {
                let claim = self.storage.claims.get(key)?;
                (
                    claim::decide(self, claim),
                    failure(&claim.reference, "FailedBinding", "failed to bind the claim"),
                )
            }
            Item::Volume(name) => {
                let volume = self.storage.volumes.get(name)?;
                let failure = failure(&volume.reference, "FailedUpdate", "failed to update the volume");
                (volume::decide(self, volume), failure)
            }
            Item::Pod(key) => {
                let pod = self.pods.get(key)?;
                let failure =
                    failure(&pod.reference, "FailedBinding", "failed to create an ephemeral volume's claim");
                (ephemeral::decide(&self.storage, pod), failure)
            }
            Item::Node(name) => (local_path::update_requests(self, self.nodes.get(name)?), None),
            Item::DefaultClass => (local_path::create_class(self), None),
        })
    }

    /// Takes the outcome of a task. After a failure the item is examined again.
    pub fn finish(&mut self, item: Item, outcome: Outcome, now: Duration) {
        if outcome == Outcome::Done {
            return self.queue.done(item, None, now);
        }
        let until = now + backoff(outcome, self.queue.failures(&item));
        self.queue.back_off(item, until);
    }
}
