//! Indices of a resource's objects by the value of a label or a selectable field, for lists that select by an equality.
//!
//! An index is derived from the store's events when it is read, so writes pay nothing for it. It answers only if that is
//! exact for the view that it is asked with.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use litek8s_store::{Event, EventKind, GroupResource, Object, ObjectKey, Revision, View};

use super::SelectableFields;

/// Up to this many events are applied one by one even for a resource with fewer objects.
const MIN_EVENTS: usize = 256;
/// Fewer objects are scanned.
const MIN_OBJECTS: usize = 256;
/// The most indices of a resource. Selectors by further labels and fields scan.
const MAX_INDICES: usize = 8;
/// To look an object up takes as long as to scan this many.
const LOOKUP_COST: usize = 4;

/// What an index is ordered by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IndexKey {
    Label(String),
    /// By its [`SelectableFields::index`].
    Field(usize),
}

/// The objects of one resource by one value. Those for which it is empty are left out.
#[derive(Debug)]
pub(crate) struct Index {
    resource: GroupResource,
    fields: Arc<SelectableFields>,
    key: IndexKey,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The revision up to which events were applied; `None` before the first read.
    revision: Option<Revision>,
    /// `by_value` is the same for all revisions from this one to `revision`.
    unchanged_since: Revision,
    /// Sets are never empty.
    by_value: BTreeMap<String, BTreeSet<ObjectKey>>,
}

impl Index {
    pub(crate) fn new(resource: GroupResource, fields: Arc<SelectableFields>, key: IndexKey) -> Self {
        Self { resource, fields, key, state: Mutex::default() }
    }

    /// The objects of `view` with this value, ordered by namespace and name. `None` if there are more than `max`, or if
    /// the index has changed after that view.
    pub(crate) fn get<'a>(&self, view: &'a View, value: &str, max: usize) -> Option<Vec<&'a Arc<Object>>> {
        let mut state = lock(&self.state);
        self.catch_up(&mut state, view);
        let keys = state.by_value.get(value);
        (state.unchanged_since <= view.revision() && keys.map_or(0, BTreeSet::len) <= max)
            .then(|| keys.into_iter().flatten().filter_map(|key| view.get(key)).collect())
    }

    /// The value of an object, unless it is empty.
    pub(crate) fn value_of(&self, object: &Arc<Object>) -> Option<String> {
        let value = match &self.key {
            IndexKey::Label(name) => object.meta.labels.get(name)?.clone(),
            IndexKey::Field(index) => {
                self.fields.read(object, |values| String::from_utf8_lossy(values.get(*index)).into_owned())
            }
        };
        (!value.is_empty()).then_some(value)
    }

    fn catch_up(&self, state: &mut State, view: &View) {
        if state.revision.is_some_and(|at| at >= view.revision()) {
            return;
        }
        // With more events than objects, reading all objects is less work.
        let max = view.count(&self.resource).max(MIN_EVENTS);
        let events = state.revision.and_then(|at| view.events_of(&self.resource, at, max).ok());
        match events.filter(|events| events.len() < max) {
            Some(events) => events.iter().for_each(|event| self.apply(state, event)),
            None => self.rebuild(state, view),
        }
        state.revision = Some(view.revision());
    }

    fn rebuild(&self, state: &mut State, view: &View) {
        let mut by_value = BTreeMap::<_, Vec<_>>::new();
        for object in view.list(&self.resource, None) {
            if let Some(value) = self.value_of(object) {
                by_value.entry(value).or_default().push(object.key.clone());
            }
        }
        state.by_value =
            by_value.into_iter().map(|(value, keys)| (value, BTreeSet::from_iter(keys))).collect();
        state.unchanged_since = view.revision();
    }

    fn apply(&self, state: &mut State, event: &Event) {
        let value = self.value_of(&event.object);
        let (before, after) = match event.kind {
            EventKind::Added => (None, value),
            EventKind::Modified => (event.previous.as_ref().and_then(|old| self.value_of(old)), value),
            EventKind::Deleted => (value, None),
        };
        if before == after {
            return;
        }
        state.unchanged_since = event.revision;
        if let Some(value) = before
            && let Some(keys) = state.by_value.get_mut(&value)
        {
            keys.remove(&event.object.key);
            if keys.is_empty() {
                state.by_value.remove(&value);
            }
        }
        if let Some(value) = after {
            state.by_value.entry(value).or_default().insert(event.object.key.clone());
        }
    }
}

/// The indices that the lists of one resource have asked for lately.
pub(crate) struct Indices {
    resource: GroupResource,
    fields: Arc<SelectableFields>,
    /// Each with whether it was used since the last [`Self::remove_unused`].
    entries: Mutex<Vec<(Arc<Index>, bool)>>,
}

impl Indices {
    pub(crate) fn new(resource: GroupResource, fields: Arc<SelectableFields>) -> Self {
        Self { resource, fields, entries: Mutex::default() }
    }

    /// Like [`Index::get`]; `None` wherever a scan is cheaper. So it is for the first list by a key.
    pub(crate) fn get<'a>(&self, view: &'a View, key: IndexKey, value: &str) -> Option<Vec<&'a Arc<Object>>> {
        let count = view.count(&self.resource);
        if count < MIN_OBJECTS || value.is_empty() {
            return None;
        }
        self.find_or_add(key)?.get(view, value, count / LOOKUP_COST)
    }

    fn find_or_add(&self, key: IndexKey) -> Option<Arc<Index>> {
        let mut entries = lock(&self.entries);
        if let Some((index, is_used)) = entries.iter_mut().find(|(index, _)| index.key == key) {
            *is_used = true;
            return Some(index.clone());
        }
        if entries.len() < MAX_INDICES {
            entries.push((Arc::new(Index::new(self.resource.clone(), self.fields.clone(), key)), true));
        }
        None
    }

    /// Frees the indices that no list has used since the last call.
    pub(crate) fn remove_unused(&self) {
        lock(&self.entries).retain_mut(|(_, is_used)| std::mem::take(is_used));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
