//! The entries of one pod, and the limits that bound their memory. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use litek8s_crds::policy::Id;

/// The most entries that are not retired. An expired one makes room first, and then the one with the oldest lookup.
pub(super) const MAX_CURRENT: usize = 1024;
/// After this many retirements, the pod's connections are read to find the entries that it no longer needs.
pub(super) const REVIEW_AFTER: usize = 512;
/// After this many, the pod's new entries have to wait for that review.
pub(super) const MAX_UNREVIEWED: usize = 2048;
/// The most retired entries that are kept for open connections. The oldest ones stay.
pub(super) const MAX_KEPT: usize = 8192;
/// How many retired names are kept for one address, beside one for each set of the policies that lacks any.
pub(super) const MAX_NAMES: usize = 8;

/// An address, and a name that has led to it.
pub(crate) type Pair = (IpAddr, Arc<str>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Retired,
    Expired,
    InForce,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    state: State,
    expires: u64,
    /// The book's generation in which it came into force, or was retired.
    since: u64,
    /// The number of its last lookup.
    lookup: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Entries {
    all: BTreeMap<Pair, Entry>,
    /// The entries that are not retired, by state and lookup, which is the order in which they make room.
    current: BTreeMap<(State, u64), Pair>,
    lookups: u64,
    unreviewed: usize,
}

impl Entries {
    /// If the entry is in force, returns since which generation, and whether it now expires later.
    pub(super) fn renew(&mut self, pair: &Pair, expires: u64) -> Option<(u64, bool)> {
        let known = *self.all.get(pair).filter(|known| known.state == State::InForce)?;
        self.lookups += 1;
        self.put(pair, Entry { expires: expires.max(known.expires), lookup: self.lookups, ..known });
        Some((known.since, expires > known.expires))
    }

    /// Puts an entry into force in `generation`. Returns the one that was retired to make room.
    pub(super) fn add(&mut self, pair: Pair, expires: u64, generation: u64) -> Option<Pair> {
        self.lookups += 1;
        self.put(&pair, Entry { state: State::InForce, expires, since: generation, lookup: self.lookups });
        let first = self.current.values().next().filter(|_| self.current.len() > MAX_CURRENT)?.clone();
        self.put(&first, Entry { state: State::Retired, since: generation, ..*self.all.get(&first)? });
        self.unreviewed += 1;
        Some(first)
    }

    /// The entries in force whose time is over.
    pub(super) fn due(&self, now: u64) -> Vec<Pair> {
        let due = self.all.iter().filter(|(_, entry)| entry.state == State::InForce && entry.expires <= now);
        due.map(|(pair, _)| pair.clone()).collect()
    }

    pub(super) fn expire(&mut self, due: &[Pair]) {
        for pair in due {
            if let Some(&entry) = self.all.get(pair) {
                self.put(pair, Entry { state: State::Expired, ..entry });
            }
        }
    }

    /// See [`Book::forget_unused`](super::Book::forget_unused).
    pub(super) fn forget_unused(
        &mut self,
        generation: u64,
        connected: &BTreeSet<IpAddr>,
        domain_sets: impl Fn(&str) -> Vec<Id>,
    ) {
        let is_due = |entry: &Entry| entry.state == State::Retired && entry.since <= generation;
        let mut reviewed: Vec<_> = self.all.extract_if(.., |_, entry| is_due(entry)).collect();
        self.unreviewed = self.all.len() - self.current.len();
        reviewed.retain(|((address, _), _)| connected.contains(address));
        reviewed.sort_unstable_by_key(|(_, entry)| entry.lookup);

        let mut kept = BTreeMap::<IpAddr, (usize, BTreeSet<Id>)>::new();
        let needed = reviewed.into_iter().filter(|((address, name), _)| {
            let (names, sets) = kept.entry(*address).or_default();
            let known_sets = sets.len();
            sets.extend(domain_sets(name));
            *names += 1;
            *names <= MAX_NAMES || sets.len() > known_sets
        });
        self.all.extend(needed.take(MAX_KEPT));
    }

    pub(super) fn is_crowded(&self) -> bool {
        self.unreviewed >= REVIEW_AFTER
    }

    pub(super) fn is_full(&self) -> bool {
        self.unreviewed >= MAX_UNREVIEWED
    }

    /// The names of an address, each with whether it is in force.
    pub(super) fn names(&self, address: IpAddr) -> impl Iterator<Item = (&Arc<str>, bool)> {
        let from = self.all.range((address, Arc::default())..);
        from.take_while(move |((found, _), _)| *found == address)
            .map(|((_, name), entry)| (name, entry.state == State::InForce))
    }

    pub(super) fn in_force(&self) -> impl Iterator<Item = &Pair> {
        self.current.range((State::InForce, 0)..).map(|(_, pair)| pair)
    }

    /// All entries with the time at which they expire, which is 0 for a retired one.
    pub(super) fn expiries(&self) -> impl Iterator<Item = (&Pair, u64)> {
        let expiry = |entry: &Entry| if entry.state == State::Retired { 0 } else { entry.expires };
        self.all.iter().map(move |(pair, entry)| (pair, expiry(entry)))
    }

    fn put(&mut self, pair: &Pair, entry: Entry) {
        if let Some(before) = self.all.insert(pair.clone(), entry) {
            self.current.remove(&(before.state, before.lookup));
        }
        if entry.state != State::Retired {
            self.current.insert((entry.state, entry.lookup), pair.clone());
        }
    }
}
