//! A first-in, first-out queue in which an item is waiting at most once and in flight at most once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::Outcome;
use crate::action::backoff;

#[derive(Debug)]
pub(super) struct WorkQueue<T> {
    ready: VecDeque<T>,
    /// The items that need a decision. They are in `ready`, unless they are held.
    dirty: BTreeSet<T>,
    /// The items that are in flight or in `backoff`.
    held: BTreeSet<T>,
    backoff: BTreeSet<(Duration, T)>,
    failures: BTreeMap<T, u32>,
}

impl<T> Default for WorkQueue<T> {
    fn default() -> Self {
        Self {
            ready: VecDeque::new(),
            dirty: BTreeSet::new(),
            held: BTreeSet::new(),
            backoff: BTreeSet::new(),
            failures: BTreeMap::new(),
        }
    }
}

impl<T: Ord + Clone> WorkQueue<T> {
    pub(super) fn add(&mut self, item: T) {
        if self.dirty.insert(item.clone()) && !self.held.contains(&item) {
            self.ready.push_back(item);
        }
    }

    pub(super) fn extend(&mut self, items: impl IntoIterator<Item = T>) {
        items.into_iter().for_each(|item| self.add(item));
    }

    /// Takes the next item. It is in flight until [`WorkQueue::finish`].
    pub(super) fn pop(&mut self, now: Duration) -> Option<T> {
        while self.backoff.first().is_some_and(|(deadline, _)| *deadline <= now) {
            let (_, item) = self.backoff.pop_first()?;
            self.release(item);
        }
        let item = self.ready.pop_front()?;
        self.dirty.remove(&item);
        self.held.insert(item.clone());
        Some(item)
    }

    /// When [`WorkQueue::pop`] has an item, if none is added; zero if it has one now.
    pub(super) fn next_due(&self) -> Option<Duration> {
        if self.ready.is_empty() { self.backoff.first().map(|(at, _)| *at) } else { Some(Duration::ZERO) }
    }

    pub(super) fn finish(&mut self, item: T, outcome: Outcome, now: Duration) {
        if outcome == Outcome::Done {
            self.failures.remove(&item);
            return self.release(item);
        }
        let failures = self.failures.entry(item.clone()).or_default();
        self.backoff.insert((now + backoff(outcome, *failures), item.clone()));
        *failures = failures.saturating_add(1);
        self.dirty.insert(item);
    }

    fn release(&mut self, item: T) {
        self.held.remove(&item);
        if self.dirty.contains(&item) {
            self.ready.push_back(item);
        }
    }
}
