//! The pods that wait for a node. The highest priority goes first, then the oldest. A pod that did not fit is tried
//! again only after a change that could help it; nothing is polled.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::action::{MAX_BACKOFF, backoff};
use crate::pod::PodInfo;
use crate::{Key, Outcome};

/// After a round of up to this many woken pods, the next round may follow at once.
const SMALL_ROUND: u32 = 32;
/// Each further pod adds this to the pause before the next round. So a long queue costs about 1,000 attempts a second,
/// however often the cluster changes. All pods share the pause, which keeps their order.
const PAUSE_PER_POD: Duration = Duration::from_millis(1);

/// A kind of change that can make a pod fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// A node came, went or changed.
    NodeChanged,
    /// A pod left a node, became smaller or gave up its nomination.
    RoomFreed,
    /// A pod came to a node, or selectors match it differently now.
    PodsChanged,
    /// A claim, a volume, a class or an object of a CSI driver changed.
    StorageChanged,
}

/// Identifies the task for one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    pub(crate) key: Key,
    /// Tells the pod from a later one of the same name.
    arrival: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// In `active`.
    Active,
    /// In `backoff`.
    Backoff,
    /// Waits for one of its causes.
    Parked,
    /// A cycle or its task is running; `woken` if one of its causes occurred meanwhile.
    InFlight { woken: bool },
}

#[derive(Debug)]
struct Entry {
    pod: Arc<PodInfo>,
    rank: Rank,
    state: State,
    not_before: Duration,
    failures: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    priority: Reverse<i32>,
    creation_time: i64,
    arrival: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    entries: BTreeMap<Key, Entry>,
    active: BTreeMap<Rank, Key>,
    backoff: BTreeSet<(Duration, Key)>,
    subscribers: BTreeMap<Cause, BTreeSet<Key>>,
    arrivals: u64,
    /// No pod that is woken now is tried before this time.
    next_round: Duration,
}

impl Queue {
    pub(crate) fn get(&self, key: &Key) -> Option<&Arc<PodInfo>> {
        self.entries.get(key).map(|entry| &entry.pod)
    }

    pub(crate) fn is_in_flight(&self, key: &Key) -> bool {
        self.entries.get(key).is_some_and(|entry| matches!(entry.state, State::InFlight { .. }))
    }

    /// Adds a pod, or replaces it by a newer revision.
    pub(crate) fn put(&mut self, pod: Arc<PodInfo>, creation_time: i64) {
        if let Some(entry) = self.entries.get_mut(pod.key()) {
            entry.pod = pod;
            return;
        }
        self.arrivals += 1;
        let rank = Rank { priority: Reverse(pod.priority), creation_time, arrival: self.arrivals };
        self.active.insert(rank, pod.key().clone());
        let entry = Entry { pod, rank, state: State::Active, not_before: Duration::ZERO, failures: 0 };
        self.entries.insert(entry.pod.key().clone(), entry);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        if let Some(entry) = self.entries.remove(key) {
            self.active.remove(&entry.rank);
            self.backoff.remove(&(entry.not_before, key.clone()));
            self.unsubscribe(key);
        }
    }

    /// Takes the next pod. It is in flight until [`Queue::finish`].
    pub(crate) fn pop(&mut self, now: Duration) -> Option<(Attempt, Arc<PodInfo>)> {
        self.start_round(now);
        let (rank, key) = self.active.pop_first()?;
        self.unsubscribe(&key);
        let entry = self.entries.get_mut(&key)?;
        entry.state = State::InFlight { woken: false };
        Some((Attempt { key, arrival: rank.arrival }, entry.pod.clone()))
    }

    /// Activates the woken pods whose time has come.
    fn start_round(&mut self, now: Duration) {
        let mut size = 0_u32;
        while self.deadline().is_some_and(|deadline| deadline <= now)
            && let Some((_, key)) = self.backoff.pop_first()
            && let Some(entry) = self.entries.get_mut(&key)
        {
            entry.state = State::Active;
            self.active.insert(entry.rank, key);
            size += 1;
        }
        if size > SMALL_ROUND {
            self.next_round =
                self.next_round.max(now + (PAUSE_PER_POD * (size - SMALL_ROUND)).min(MAX_BACKOFF));
        }
    }

    /// When [`Queue::pop`] has a pod, if nothing changes; zero if it has one now.
    pub(crate) fn next_due(&self) -> Option<Duration> {
        if self.active.is_empty() { self.deadline() } else { Some(Duration::ZERO) }
    }

    fn deadline(&self) -> Option<Duration> {
        self.backoff.first().map(|(deadline, _)| *deadline)
    }

    /// Has a pod tried again after the next change of this kind.
    pub(crate) fn subscribe(&mut self, key: &Key, cause: Cause) {
        self.subscribers.entry(cause).or_default().insert(key.clone());
    }

    fn unsubscribe(&mut self, key: &Key) {
        for subscribers in self.subscribers.values_mut() {
            subscribers.remove(key);
        }
    }

    /// Ends the flight of a pod. Returns false if that pod has left the queue.
    pub(crate) fn finish(&mut self, attempt: &Attempt, outcome: Outcome, now: Duration) -> bool {
        let entry = self.entries.get_mut(&attempt.key).filter(|it| it.rank.arrival == attempt.arrival);
        let Some(entry) = entry else { return false };
        let woken = std::mem::replace(&mut entry.state, State::Parked) == State::InFlight { woken: true };
        if outcome == Outcome::Done {
            entry.failures = 0;
        } else {
            entry.not_before = now + backoff(outcome, entry.failures);
            entry.failures = entry.failures.saturating_add(1);
        }
        if woken || outcome != Outcome::Done {
            self.wake(&attempt.key);
        }
        true
    }

    /// Wakes the pods that wait for a change of this kind.
    pub(crate) fn notify(&mut self, cause: Cause) {
        for key in self.subscribers.remove(&cause).unwrap_or_default() {
            self.wake(&key);
        }
    }

    /// Has a pod that is in flight tried again at a time, and not before.
    pub(crate) fn retry_at(&mut self, key: &Key, at: Duration) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.not_before = at;
            self.wake(key);
        }
    }

    pub(crate) fn wake(&mut self, key: &Key) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        match entry.state {
            State::Parked => {
                entry.state = State::Backoff;
                entry.not_before = entry.not_before.max(self.next_round);
                self.backoff.insert((entry.not_before, key.clone()));
            }
            State::InFlight { .. } => entry.state = State::InFlight { woken: true },
            State::Active | State::Backoff => {}
        }
    }
}
