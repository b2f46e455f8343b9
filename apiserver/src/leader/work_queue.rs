//! The keys that one controller has to sync, first in, first out. As in client-go's workqueue, a key is queued at most
//! once and never synced twice at a time. Time is an argument.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use jiff::Timestamp;
use litek8s_daemon::backoff::Exponential;
use litek8s_store::ObjectKey;

use crate::metrics::QueueMetrics;

/// The delays before a key whose syncs fail is synced again.
const BACKOFF: Exponential = Exponential::new(Duration::from_millis(100), Duration::from_secs(30));
/// The room that an empty queue keeps.
const MIN_CAPACITY: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Queued,
    /// Being synced; `dirty` if it was added again meanwhile.
    Processing {
        dirty: bool,
    },
}

#[derive(Debug, Default)]
pub(super) struct WorkQueue {
    queue: VecDeque<ObjectKey>,
    states: BTreeMap<ObjectKey, State>,
    timers: BTreeMap<ObjectKey, Timestamp>,
    by_time: BTreeSet<(Timestamp, ObjectKey)>,
    /// Failed syncs in a row.
    failures: BTreeMap<ObjectKey, u32>,
    metrics: Option<QueueMetrics>,
}

impl WorkQueue {
    pub(super) fn new(metrics: QueueMetrics) -> Self {
        Self { metrics: Some(metrics), ..Self::default() }
    }

    /// Queues a key, unless it is queued. One that is being synced is queued when that ends.
    pub(super) fn add(&mut self, key: ObjectKey) {
        match self.states.entry(key) {
            Entry::Vacant(entry) => {
                self.queue.push_back(entry.key().clone());
                entry.insert(State::Queued);
                self.metrics.iter_mut().for_each(QueueMetrics::pushed);
            }
            Entry::Occupied(mut entry) => {
                if let State::Processing { dirty } = entry.get_mut() {
                    *dirty = true;
                }
            }
        }
    }

    /// Queues a key at a time, instead of any other time that it had.
    pub(super) fn add_at(&mut self, key: ObjectKey, at: Timestamp, now: Timestamp) {
        self.cancel_timer(&key);
        if at <= now {
            return self.add(key);
        }
        self.by_time.insert((at, key.clone()));
        self.timers.insert(key, at);
    }

    pub(super) fn cancel_timer(&mut self, key: &ObjectKey) {
        if let Some((key, at)) = self.timers.remove_entry(key) {
            self.by_time.remove(&(at, key));
        }
    }

    /// The earliest timer. It lay in the future when it was set.
    pub(super) fn next_timer(&self) -> Option<Timestamp> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Queues the keys whose time has come.
    pub(super) fn fire_timers(&mut self, now: Timestamp) {
        while self.next_timer().is_some_and(|at| at <= now)
            && let Some((_, key)) = self.by_time.pop_first()
        {
            self.timers.remove(&key);
            self.add(key);
        }
    }

    /// Takes the oldest key and drops its timer. It is being synced until [`done`](Self::done) or
    /// [`retry`](Self::retry).
    pub(super) fn pop(&mut self) -> Option<ObjectKey> {
        let key = self.queue.pop_front()?;
        self.metrics.iter_mut().for_each(QueueMetrics::popped);
        if self.queue.is_empty() {
            self.queue.shrink_to(MIN_CAPACITY);
        }
        self.states.insert(key.clone(), State::Processing { dirty: false });
        self.cancel_timer(&key);
        Some(key)
    }

    /// Ends a sync that has succeeded.
    pub(super) fn done(&mut self, key: ObjectKey, requeue_at: Option<Timestamp>, now: Timestamp) {
        self.failures.remove(&key);
        self.finish(key, requeue_at, now);
    }

    /// Ends a sync that has failed. The key is queued after its backoff at the latest.
    pub(super) fn retry(&mut self, key: ObjectKey, requeue_at: Option<Timestamp>, now: Timestamp) {
        let failures = self.failures.entry(key.clone()).or_default();
        let retry = now.checked_add(BACKOFF.delay(*failures)).unwrap_or(Timestamp::MAX);
        *failures = failures.saturating_add(1);
        self.finish(key, Some(requeue_at.map_or(retry, |at| at.min(retry))), now);
    }

    fn finish(&mut self, key: ObjectKey, requeue_at: Option<Timestamp>, now: Timestamp) {
        if self.states.remove(&key) == Some(State::Processing { dirty: true }) {
            self.add(key);
        } else if let Some(at) = requeue_at.filter(|at| self.timers.get(&key).is_none_or(|set| at < set)) {
            self.add_at(key, at, now);
        }
    }
}

impl Extend<ObjectKey> for WorkQueue {
    fn extend<Keys: IntoIterator<Item = ObjectKey>>(&mut self, keys: Keys) {
        keys.into_iter().for_each(|key| self.add(key));
    }
}

#[cfg(test)]
mod tests {
    use litek8s_store::GroupResource;

    use super::*;

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new(GroupResource::new("", "pods"), "default", name)
    }

    fn at(milliseconds: i64) -> Timestamp {
        Timestamp::from_millisecond(milliseconds).unwrap()
    }

    #[test]
    fn keys_come_once_and_in_the_order_of_their_arrival() {
        let mut queue = WorkQueue::default();
        queue.extend(["z", "a", "z", "m"].map(key));
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), ["z", "a", "m"].map(key));
    }

    #[test]
    fn a_key_that_changes_during_its_sync_goes_to_the_end_afterwards() {
        let mut queue = WorkQueue::default();
        queue.add(key("a"));
        queue.pop();
        queue.add(key("a"));
        assert_eq!(queue.pop(), None);
        queue.add(key("b"));
        queue.done(key("a"), None, at(0));
        assert_eq!([queue.pop(), queue.pop(), queue.pop()], [Some(key("b")), Some(key("a")), None]);
    }

    #[test]
    fn each_key_has_its_own_backoff_until_it_succeeds() {
        let (mut queue, mut now) = (WorkQueue::default(), 0);
        queue.add(key("a"));
        for delay in [100, 200, 400] {
            let failing = queue.pop().unwrap();
            queue.retry(failing, None, at(now));
            queue.fire_timers(at(now + delay - 1));
            assert_eq!(queue.pop(), None);
            now += delay;
            queue.fire_timers(at(now));
        }
        queue.add(key("b"));
        let (a, b) = (queue.pop().unwrap(), queue.pop().unwrap());
        queue.retry(b, None, at(now));
        assert_eq!(queue.next_timer(), Some(at(now + 100)));
        queue.cancel_timer(&key("b"));
        queue.done(a, Some(at(now)), at(now));
        let a = queue.pop().unwrap();
        queue.retry(a, None, at(now));
        assert_eq!(queue.next_timer(), Some(at(now + 100)));
    }
}
