//! Wakes only the watchers that an event can concern.
//!
//! A watcher subscribes with a [`Trigger`]: one equality that every object it selects has, such as its node. One task per
//! resource reads the events and looks up the triggers of each. Watchers stay cursors into the history: a subscription
//! only tells how far its cursor may jump.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use litek8s_raft::{Listener, Replica, Signal};
use litek8s_store::{Event, GroupResource, Object, Revision, View};
use tokio::task::AbortHandle;

use super::SelectableFields;

/// How many events are dispatched before other tasks get their turn.
const BATCH: usize = 128;

/// An equality in a selector.
#[derive(Debug, Clone, Copy, Hash)]
pub(crate) enum Term<'a> {
    /// Holds for every object.
    Any,
    /// `metadata.name` has this value.
    Name(&'a str),
    /// The label has the value.
    Label(&'a str, &'a str),
    /// The selectable field with this index has the value.
    Field(usize, &'a [u8]),
}

/// A term within a namespace, as a hash. A collision only wakes a watcher in vain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Trigger {
    hash: u64,
    is_field: bool,
}

impl Trigger {
    /// The trigger of a term; `None` stands for all namespaces.
    pub(crate) fn new(namespace: Option<&str>, term: Term<'_>) -> Self {
        let mut hasher = DefaultHasher::new();
        (namespace, term).hash(&mut hasher);
        Self { hash: hasher.finish(), is_field: matches!(term, Term::Field(..)) }
    }
}

/// The subscriptions to one resource.
pub(crate) struct Subscriptions {
    resource: GroupResource,
    fields: Arc<SelectableFields>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// All events up to this revision were dispatched.
    position: Revision,
    /// Groups are never empty.
    groups: HashMap<Trigger, Group>,
    /// Whether a trigger has been a field. Until then no object's fields are read.
    has_fields: bool,
    next_id: u64,
    /// Runs while there are subscriptions.
    dispatcher: Option<AbortHandle>,
}

/// The subscriptions with one trigger.
#[derive(Default)]
struct Group {
    signal: Signal,
    /// For each subscription, the first event that concerned it since it last asked.
    pending: BTreeMap<u64, Option<Revision>>,
}

impl Group {
    fn mark(&mut self, revision: Revision) {
        self.pending.values_mut().for_each(|first| *first = first.or(Some(revision)));
    }
}

impl Subscriptions {
    /// No subscriptions yet.
    pub(crate) fn new(resource: GroupResource, fields: Arc<SelectableFields>) -> Self {
        Self { resource, fields, state: Mutex::default() }
    }

    /// Subscribes to the events whose object has the trigger, or had it before. The listener is woken by them.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        replica: &Replica,
        trigger: Trigger,
    ) -> (Subscription, Listener) {
        let subscribed = self.register(&replica.view(), trigger);
        let run = || tokio::spawn(self.clone().run(replica.clone())).abort_handle();
        self.state().dispatcher.get_or_insert_with(run);
        subscribed
    }

    pub(super) fn register(self: &Arc<Self>, view: &View, trigger: Trigger) -> (Subscription, Listener) {
        let mut state = self.state();
        if state.groups.is_empty() {
            state.position = view.revision();
        }
        let (id, scan_until) = (state.next_id, state.position);
        state.next_id += 1;
        state.has_fields |= trigger.is_field;
        let group = state.groups.entry(trigger).or_default();
        group.pending.insert(id, None);
        (Subscription { of: self.clone(), trigger, id, scan_until }, group.signal.listen())
    }

    async fn run(self: Arc<Self>, replica: Replica) {
        let mut changes = replica.listen(&self.resource);
        loop {
            let is_behind = self.dispatch(&replica.view());
            if is_behind { tokio::task::yield_now().await } else { changes.next().await }
        }
    }

    /// Dispatches the next events. Returns true if more may be waiting.
    pub(super) fn dispatch(&self, view: &View) -> bool {
        let mut state = self.state();
        let mut woken: HashMap<Trigger, Signal> = HashMap::new();
        let from = state.position;
        let events = view.events_of(&self.resource, from, BATCH);
        for event in events.iter().flatten() {
            for trigger in self.triggers(event, state.has_fields) {
                if let Some(group) = state.groups.get_mut(&trigger) {
                    group.mark(event.revision);
                    woken.entry(trigger).or_insert_with(|| group.signal.clone());
                }
            }
        }
        if events.is_err() {
            // The events that the history has lost may concern anybody. The watchers find out that they are gone.
            for (trigger, group) in &mut state.groups {
                group.mark(from + 1);
                woken.insert(*trigger, group.signal.clone());
            }
        }
        let last_of_batch = events.ok().and_then(|events| events.get(BATCH - 1).map(|event| event.revision));
        state.position = last_of_batch.unwrap_or(view.revision()).max(from);
        drop(state);
        woken.values().for_each(Signal::raise);
        last_of_batch.is_some()
    }

    /// The triggers of the object after and before an event.
    fn triggers(&self, event: &Event, with_fields: bool) -> Vec<Trigger> {
        let mut triggers = Vec::new();
        let Object { key, .. } = &*event.object;
        let mut add = |term: Term<'_>| {
            triggers.extend([None, Some(&*key.namespace)].map(|namespace| Trigger::new(namespace, term)));
        };
        add(Term::Any);
        add(Term::Name(&key.name));
        for object in event.previous.iter().chain([&event.object]) {
            object.meta.labels.iter().for_each(|(label, value)| add(Term::Label(label, value)));
            if with_fields {
                self.fields.read(object, |values| {
                    values.iter().enumerate().for_each(|(index, value)| add(Term::Field(index, value)));
                });
            }
        }
        triggers
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One watcher's subscription, which ends when it is dropped.
pub(crate) struct Subscription {
    of: Arc<Subscriptions>,
    trigger: Trigger,
    id: u64,
    /// Up to this revision the watcher has to read every event: they were dispatched before it subscribed, or they
    /// follow one that concerns it.
    scan_until: Revision,
}

impl Subscription {
    /// Moves the watcher's cursor past events that do not concern it. A watcher that nothing concerns thus never falls
    /// behind the history.
    pub(crate) fn skip(&mut self, cursor: Revision) -> Revision {
        if cursor < self.scan_until {
            return cursor;
        }
        let mut state = self.of.state();
        let pending = state.groups.get_mut(&self.trigger).and_then(|group| group.pending.get_mut(&self.id));
        match pending.and_then(Option::take) {
            None => cursor.max(state.position),
            Some(first) => {
                self.scan_until = state.position;
                cursor.max(first - 1)
            }
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.of.state();
        let Some(group) = state.groups.get_mut(&self.trigger) else { return };
        group.pending.remove(&self.id);
        if group.pending.is_empty() {
            state.groups.remove(&self.trigger);
        }
        if state.groups.is_empty() {
            state.has_fields = false;
            state.dispatcher.take().iter().for_each(AbortHandle::abort);
        }
    }
}
