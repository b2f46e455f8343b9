//! Watches that subscribers share. One task fills a cache and a queue for each subscriber, and never waits for any of
//! them: a subscriber that falls too far behind gets the whole list in place of the changes it missed.

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use kube::runtime::watcher::Event;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::decode::{collection, typed};
use super::list_watch::ListWatch;
use super::{Object, Selector, Unreadable};
use crate::first_contact::FirstContact;
use crate::session::{Session, Sessions};

/// The changes that may wait for one subscriber.
const MAX_QUEUED: usize = 1024;

/// A change of the watched objects.
#[derive(Debug, Clone, PartialEq)]
pub enum Change<K> {
    /// All objects there are; any other has been deleted. It comes first, and may come again at any time.
    Listed(Vec<Arc<K>>),
    /// An object was added or modified.
    Applied(Arc<K>),
    /// An object was deleted, or is no longer selected.
    Deleted(Arc<K>),
}

type AnyWatch = dyn Any + Send + Sync;

/// The running watches, by kind and selector.
pub(crate) struct Watches {
    /// Made by the first complete list.
    pub(crate) first_contact: FirstContact,
    sessions: Sessions,
    running: Mutex<BTreeMap<(TypeId, Selector), Weak<AnyWatch>>>,
}

/// One watch; it ends when its last subscription is dropped.
struct Watch<K> {
    shared: Arc<Shared<K>>,
    _task: AbortOnDropHandle<()>,
}

struct Shared<K> {
    state: Mutex<State<K>>,
    changed: Notify,
    first_contact: FirstContact,
}

/// Namespace and name.
type Key = (Option<String>, String);
type Objects<K> = BTreeMap<Key, Arc<K>>;

struct State<K> {
    objects: Objects<K>,
    /// The end of the session in which `objects` were listed or brought up to date.
    listed_in: Option<CancellationToken>,
    /// The UIDs of the objects of which a version could not be decoded.
    unreadable: BTreeSet<String>,
    /// The changes for each subscriber that has had the list.
    queues: BTreeMap<u64, VecDeque<Change<K>>>,
    subscribers: u64,
}

/// A subscriber's view of a shared watch. It costs no memory until it is read.
pub struct Subscription<K> {
    watch: Arc<Watch<K>>,
    id: u64,
}

impl Watches {
    pub(crate) fn new(sessions: Sessions) -> Self {
        Self { first_contact: FirstContact::new(), sessions, running: Mutex::default() }
    }

    pub(crate) fn subscribe<K: Object>(&self, selector: Selector) -> Subscription<K> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (TypeId::of::<K>(), selector.clone());
        if let Some(watch) = running.get(&key).and_then(Weak::upgrade).and_then(|watch| watch.downcast().ok())
        {
            return Subscription::new(watch);
        }
        running.retain(|_, watch| watch.strong_count() > 0);
        let state = State {
            objects: BTreeMap::new(),
            listed_in: None,
            unreadable: BTreeSet::new(),
            queues: BTreeMap::new(),
            subscribers: 0,
        };
        let shared = Arc::new(Shared::<K> {
            state: Mutex::new(state),
            changed: Notify::new(),
            first_contact: self.first_contact.clone(),
        });
        let task = tokio::spawn(shared.clone().run(self.sessions.clone(), selector));
        let watch = Arc::new(Watch { shared, _task: AbortOnDropHandle::new(task) });
        let any: Arc<AnyWatch> = watch.clone();
        running.insert(key, Arc::downgrade(&any));
        Subscription::new(watch)
    }
}

impl<K> Shared<K> {
    fn state(&self) -> MutexGuard<'_, State<K>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Object> Shared<K> {
    async fn run(self: Arc<Self>, sessions: Sessions, selector: Selector) {
        let mut session = sessions.current().await;
        let mut events = ListWatch::new(collection::<K>(session.kube(), selector));
        let mut pending = None;
        loop {
            session.run(self.follow(&session, &mut events, &mut pending)).await;
            session = sessions.current().await;
            events.resume(session.kube());
            pending.get_or_insert_with(|| self.state().objects.clone());
        }
    }

    /// `pending` has the objects while they are listed or brought up to date. Subscribers get them only after that, so
    /// they never act on the outdated states in a backlog.
    async fn follow(&self, session: &Session, events: &mut ListWatch, pending: &mut Option<Objects<K>>) {
        loop {
            let event = events.next().await;
            let Some(event) = typed(event, |object| self.last_readable(object, pending.as_ref())) else {
                continue;
            };
            let mut state = self.state();
            match (event, pending.as_mut()) {
                (Event::Init, _) => *pending = Some(BTreeMap::new()),
                (Event::InitApply(object) | Event::Apply(object), Some(objects)) => {
                    objects.insert(key(&object), Arc::new(object));
                }
                (Event::Delete(object), Some(objects)) => drop(objects.remove(&key(&object))),
                (Event::InitDone, _) => {
                    self.first_contact.record();
                    state.objects = pending.take().unwrap_or_default();
                    state.listed_in = Some(session.ended());
                    // Without a queue, a subscriber gets the list.
                    state.queues.clear();
                }
                (Event::InitApply(object) | Event::Apply(object), None) => {
                    let object = Arc::new(object);
                    state.objects.insert(key(&*object), object.clone());
                    state.publish(&Change::Applied(object));
                }
                (Event::Delete(object), None) => {
                    state.objects.remove(&key(&object));
                    state.publish(&Change::Deleted(Arc::new(object)));
                }
            }
            drop(state);
            self.changed.notify_waiters();
        }
    }

    fn last_readable(&self, object: &Unreadable, pending: Option<&Objects<K>>) -> Option<K> {
        let mut state = self.state();
        let uid = object.uid.clone().unwrap_or_default();
        if object.deleted {
            state.unreadable.remove(&uid);
        } else {
            state.unreadable.insert(uid);
        }
        let key = (object.namespace.clone(), object.name.clone());
        let known = pending.and_then(|objects| objects.get(&key)).or_else(|| state.objects.get(&key));
        known.map(|known| K::clone(known))
    }
}

impl<K: Object> State<K> {
    fn publish(&mut self, change: &Change<K>) {
        self.queues.retain(|_, queue| {
            queue.push_back(change.clone());
            queue.len() <= MAX_QUEUED
        });
    }
}

impl<K> Subscription<K> {
    fn new(watch: Arc<Watch<K>>) -> Self {
        let mut state = watch.shared.state();
        state.subscribers += 1;
        let id = state.subscribers;
        drop(state);
        Self { watch, id }
    }

    /// Another subscription to the same watch. It begins with [`Change::Listed`].
    #[must_use]
    pub fn resubscribe(&self) -> Self {
        Self::new(self.watch.clone())
    }

    /// Waits for the next change. Cancel-safe.
    pub async fn next(&mut self) -> Change<K> {
        let shared = self.watch.shared.clone();
        loop {
            let changed = shared.changed.notified();
            if let Some(change) = self.try_next() {
                return change;
            }
            changed.await;
        }
    }

    /// The next change, if there is one now. A list is never from a session that has ended.
    pub fn try_next(&mut self) -> Option<Change<K>> {
        let mut state = self.watch.shared.state();
        if let Some(queue) = state.queues.get_mut(&self.id) {
            return queue.pop_front();
        }
        if state.listed_in.as_ref().is_none_or(CancellationToken::is_cancelled) {
            return None;
        }
        state.queues.insert(self.id, VecDeque::new());
        Some(Change::Listed(state.objects.values().cloned().collect()))
    }

    /// The objects as they are now, which may be ahead of the changes read so far. Empty before the first list.
    pub fn objects(&self) -> Vec<Arc<K>> {
        self.watch.shared.state().objects.values().cloned().collect()
    }

    /// Whether a version of the object with this UID could not be decoded. If a list lacks it, it may still exist.
    pub fn is_unreadable(&self, uid: &str) -> bool {
        self.watch.shared.state().unreadable.contains(uid)
    }
}

impl<K> Drop for Subscription<K> {
    fn drop(&mut self) {
        self.watch.shared.state().queues.remove(&self.id);
    }
}

impl<K> std::fmt::Debug for Subscription<K> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Subscription").finish_non_exhaustive()
    }
}

fn key<K: Object>(object: &K) -> Key {
    let metadata = object.meta();
    (metadata.namespace.clone(), metadata.name.clone().unwrap_or_default())
}
