//! The keys that one controller has to sync, first in, first out. As in client-go's workqueue, a key is queued at most
//! once and never synced twice at a time. Time is an argument.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;

/// The room that an empty queue keeps.
const MIN_CAPACITY: usize = 64;

/// Follows the length of a queue, for metrics.
pub trait Observer: Debug + Send + Sync {
    /// A key was queued.
    fn pushed(&mut self);
    /// The oldest key was taken.
    fn popped(&mut self);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Queued,
    /// Being synced; `dirty` if it was added again meanwhile.
    Processing {
        dirty: bool,
    },
    /// Queued by its timer, and by nothing else.
    BackingOff,
}

/// A queue of keys `K`, with timers on a clock whose readings are `T`.
#[derive(Debug)]
pub struct WorkQueue<K, T> {
    queue: VecDeque<K>,
    states: BTreeMap<K, State>,
    timers: BTreeMap<K, T>,
    by_time: BTreeSet<(T, K)>,
    failures: BTreeMap<K, u32>,
    observer: Option<Box<dyn Observer>>,
}

impl<K, T> Default for WorkQueue<K, T> {
    fn default() -> Self {
        Self {
            queue: VecDeque::new(),
            states: BTreeMap::new(),
            timers: BTreeMap::new(),
            by_time: BTreeSet::new(),
            failures: BTreeMap::new(),
            observer: None,
        }
    }
}

impl<K: Ord + Clone, T: Ord + Copy> WorkQueue<K, T> {
    /// An empty queue that reports to `observer`.
    pub fn with_observer(observer: impl Observer + 'static) -> Self {
        Self { observer: Some(Box::new(observer)), ..Self::default() }
    }

    /// Whether [`pop`](Self::pop) has no key.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Queues a key, unless it is queued. One that is being synced is queued when that ends.
    pub fn add(&mut self, key: K) {
        match self.states.entry(key) {
            Entry::Vacant(entry) => {
                self.queue.push_back(entry.key().clone());
                entry.insert(State::Queued);
                self.observer.iter_mut().for_each(|observer| observer.pushed());
            }
            Entry::Occupied(mut entry) => {
                if let State::Processing { dirty } = entry.get_mut() {
                    *dirty = true;
                }
            }
        }
    }

    /// Queues a key at a time, instead of any other time that it had.
    pub fn add_at(&mut self, key: K, at: T, now: T) {
        self.cancel_timer(&key);
        if at <= now {
            self.add(key);
        } else if !self.is_backing_off(&key) {
            self.set_timer(key, at);
        }
    }

    /// Undoes [`add_at`](Self::add_at).
    pub fn cancel_timer(&mut self, key: &K) {
        if !self.is_backing_off(key) {
            self.remove_timer(key);
        }
    }

    /// The earliest timer.
    pub fn next_timer(&self) -> Option<T> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Queues the keys whose time has come.
    pub fn fire_timers(&mut self, now: T) {
        while self.next_timer().is_some_and(|at| at <= now)
            && let Some((_, key)) = self.by_time.pop_first()
        {
            self.timers.remove(&key);
            if self.is_backing_off(&key) {
                self.states.remove(&key);
            }
            self.add(key);
        }
    }

    /// Takes the oldest key and drops its timer. It is being synced until [`done`](Self::done),
    /// [`retry`](Self::retry) or [`back_off`](Self::back_off).
    pub fn pop(&mut self) -> Option<K> {
        let key = self.queue.pop_front()?;
        self.observer.iter_mut().for_each(|observer| observer.popped());
        if self.queue.is_empty() {
            self.queue.shrink_to(MIN_CAPACITY);
        }
        self.states.insert(key.clone(), State::Processing { dirty: false });
        self.remove_timer(&key);
        Some(key)
    }

    /// How many syncs of this key have failed since one succeeded.
    pub fn failures(&self, key: &K) -> u32 {
        self.failures.get(key).copied().unwrap_or(0)
    }

    /// Ends a sync that has succeeded.
    pub fn done(&mut self, key: K, requeue_at: Option<T>, now: T) {
        self.failures.remove(&key);
        self.finish(key, requeue_at, now);
    }

    /// Ends a sync that has failed. The key is queued at `at`, or sooner if it is added.
    pub fn retry(&mut self, key: K, at: T, now: T) {
        self.record_failure(&key);
        self.finish(key, Some(at), now);
    }

    /// Ends a sync that has failed. The key is queued at `until`, and no sooner even if it is added.
    pub fn back_off(&mut self, key: K, until: T) {
        self.record_failure(&key);
        self.remove_timer(&key);
        self.states.insert(key.clone(), State::BackingOff);
        self.set_timer(key, until);
    }

    fn finish(&mut self, key: K, requeue_at: Option<T>, now: T) {
        if self.states.remove(&key) == Some(State::Processing { dirty: true }) {
            self.add(key);
        } else if let Some(at) = requeue_at.filter(|at| self.timers.get(&key).is_none_or(|set| at < set)) {
            self.add_at(key, at, now);
        }
    }

    fn record_failure(&mut self, key: &K) {
        self.failures.insert(key.clone(), self.failures(key).saturating_add(1));
    }

    fn is_backing_off(&self, key: &K) -> bool {
        self.states.get(key) == Some(&State::BackingOff)
    }

    fn set_timer(&mut self, key: K, at: T) {
        self.by_time.insert((at, key.clone()));
        self.timers.insert(key, at);
    }

    fn remove_timer(&mut self, key: &K) {
        if let Some((key, at)) = self.timers.remove_entry(key) {
            self.by_time.remove(&(at, key));
        }
    }
}

impl<K: Ord + Clone, T: Ord + Copy> Extend<K> for WorkQueue<K, T> {
    fn extend<Keys: IntoIterator<Item = K>>(&mut self, keys: Keys) {
        keys.into_iter().for_each(|key| self.add(key));
    }
}

#[cfg(test)]
mod tests {
    type WorkQueue = super::WorkQueue<&'static str, u32>;

    fn syncing(key: &'static str) -> WorkQueue {
        let mut queue = WorkQueue::default();
        queue.add(key);
        queue.pop();
        queue
    }

    #[test]
    fn keys_come_once_and_in_the_order_of_their_arrival() {
        let mut queue = WorkQueue::default();
        queue.extend(["z", "a", "z", "m"]);
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), ["z", "a", "m"]);
    }

    #[test]
    fn a_key_that_changes_during_its_sync_goes_to_the_end_afterwards() {
        let mut queue = syncing("a");
        queue.add("a");
        assert_eq!(queue.pop(), None);
        queue.add("b");
        queue.done("a", None, 0);
        assert_eq!([queue.pop(), queue.pop(), queue.pop()], [Some("b"), Some("a"), None]);
    }

    #[test]
    fn a_change_brings_a_retry_forward() {
        let mut queue = syncing("a");
        queue.retry("a", 10, 0);
        assert!(queue.is_empty());
        queue.add("a");
        assert_eq!((queue.pop(), queue.next_timer(), queue.failures(&"a")), (Some("a"), None, 1));
    }

    #[test]
    fn only_time_ends_a_backoff() {
        let mut queue = syncing("a");
        queue.add("a");
        queue.back_off("a", 10);
        queue.add("a");
        queue.add_at("a", 5, 0);
        queue.cancel_timer(&"a");
        queue.fire_timers(9);
        assert_eq!(queue.pop(), None);
        queue.fire_timers(10);
        assert_eq!([queue.pop(), queue.pop()], [Some("a"), None]);
        assert_eq!(queue.failures(&"a"), 1);
        queue.done("a", None, 10);
        assert_eq!((queue.pop(), queue.failures(&"a")), (None, 0));
    }
}
