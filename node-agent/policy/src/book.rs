//! The names and addresses that each pod has looked up. Pure; times are in seconds since 1970.
//!
//! ```text
//! lookup ─► in force ─► expired ─► retired ─► forgotten, unless a connection to the address is open
//! ```
//!
//! Only an entry in force admits new connections. The others are kept because they are the reason why the connections
//! that are still open are allowed. The cost of a lookup does not depend on how many entries there are.

mod entries;
mod file;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use litek8s_crds::policy::Id;

use entries::Entries;
pub(crate) use entries::Pair;
pub(crate) use file::SavedBook;

/// Entries expire this long after their TTL or later, at a multiple of it. Some runtimes cache answers for 30 s whatever
/// their TTL is, and a pod that repeats a lookup then changes the book at most that often.
pub(crate) const PERIOD: u64 = 30;
/// The longest TTL that is honoured.
const MAX_TTL: u32 = 86_400;

/// The entries of all pods at one moment, by the pod's UID. A copy shares them until they change.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot(BTreeMap<Arc<str>, Arc<Entries>>);

/// The entries that have come into force or ceased to be, by the pod's UID.
pub(crate) type Changes = BTreeMap<Arc<str>, BTreeSet<Pair>>;

#[derive(Debug, Default)]
pub(crate) struct Book {
    pub(crate) pods: Snapshot,
    /// Counts the changes that the kernel has to learn.
    pub(crate) generation: u64,
    /// Whether the checkpoint lacks something.
    pub(crate) is_unsaved: bool,
    changes: Changes,
}

impl Book {
    /// Adds or renews an entry, and returns the generation that has it. `None` if the pod has no room for a new entry
    /// until [`forget_unused`](Self::forget_unused) has run.
    pub(crate) fn insert(&mut self, pod: &Arc<str>, pair: Pair, now: u64, ttl: u32) -> Option<u64> {
        let expires = (now + u64::from(ttl.min(MAX_TTL)) + PERIOD).next_multiple_of(PERIOD);
        let entries = Arc::make_mut(self.pods.0.entry(pod.clone()).or_default());
        if let Some((since, is_extended)) = entries.renew(&pair, expires) {
            self.is_unsaved |= is_extended;
            return Some(since);
        }
        if entries.is_full() {
            return None;
        }
        (self.generation, self.is_unsaved) = (self.generation + 1, true);
        let retired = entries.add(pair.clone(), expires, self.generation);
        self.changes.entry(pod.clone()).or_default().extend(retired.into_iter().chain([pair]));
        Some(self.generation)
    }

    /// Ends the entries whose time is over, and returns whether any other is still in force.
    pub(crate) fn expire(&mut self, now: u64) -> bool {
        let mut is_any_left = false;
        for (pod, entries) in &mut self.pods.0 {
            let due = entries.due(now);
            if !due.is_empty() {
                Arc::make_mut(entries).expire(&due);
                self.changes.entry(pod.clone()).or_default().extend(due);
            }
            is_any_left |= entries.in_force().next().is_some();
        }
        is_any_left
    }

    pub(crate) fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    /// Forgets the pods that are not chosen.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        let before = self.pods.0.len();
        self.pods.0.retain(|pod, _| is_kept(pod));
        self.is_unsaved |= self.pods.0.len() < before;
    }

    /// Forgets the entries that a pod has retired up to `generation`, except those that justify a connection to one of
    /// the `connected` addresses. `domain_sets` gives the sets of the pod's policies that list a name.
    pub(crate) fn forget_unused(
        &mut self,
        pod: &str,
        generation: u64,
        connected: &BTreeSet<IpAddr>,
        domain_sets: impl Fn(&str) -> Vec<Id>,
    ) {
        if let Some(entries) = self.pods.0.get_mut(pod) {
            Arc::make_mut(entries).forget_unused(generation, connected, domain_sets);
            self.is_unsaved = true;
        }
    }
}

impl Snapshot {
    /// The names for which a pod was given an address, each with whether it is in force.
    pub(crate) fn names(&self, pod: &str, address: IpAddr) -> impl Iterator<Item = (&Arc<str>, bool)> {
        self.0.get(pod).into_iter().flat_map(move |entries| entries.names(address))
    }

    pub(crate) fn in_force(&self, pod: &str) -> impl Iterator<Item = &Pair> {
        self.0.get(pod).into_iter().flat_map(|entries| entries.in_force())
    }

    /// The pods that have retired so many entries that it is time to forget the unused ones.
    pub(crate) fn crowded(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.iter().filter(|(_, entries)| entries.is_crowded()).map(|(pod, _)| pod)
    }
}
