//! Counts what is in use, in all and for each key, so that no client or forwarder can take everything.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Debug)]
pub(crate) struct Limiter<K> {
    total: usize,
    each: usize,
    used: Arc<Mutex<Used<K>>>,
}

#[derive(Debug)]
struct Used<K> {
    total: usize,
    by_key: BTreeMap<K, usize>,
}

/// Counts until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit<K: Ord> {
    key: K,
    used: Arc<Mutex<Used<K>>>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<K: Ord + Clone> Limiter<K> {
    pub(crate) fn new(total: usize, each: usize) -> Self {
        Self { total, each, used: Arc::new(Mutex::new(Used { total: 0, by_key: BTreeMap::new() })) }
    }

    /// `None` if the key has reached its limit, or has as many as are still free. The keys that ask for all they can get
    /// therefore leave as much for others as each of them has.
    pub(crate) fn acquire(&self, key: K) -> Option<Permit<K>> {
        self.acquire_share(key, usize::MAX)
    }

    /// The same for a share of something else, of which `free` are left.
    pub(crate) fn acquire_share(&self, key: K, free: usize) -> Option<Permit<K>> {
        let mut used = lock(&self.used);
        if used.by_key.get(&key).copied().unwrap_or(0) >= self.each.min(self.total - used.total).min(free) {
            return None;
        }
        used.total += 1;
        *used.by_key.entry(key.clone()).or_default() += 1;
        Some(Permit { key, used: self.used.clone() })
    }

    /// How far a key is from its own limit.
    pub(crate) fn free(&self, key: &K) -> usize {
        self.each - lock(&self.used).by_key.get(key).copied().unwrap_or(0)
    }
}

impl<K: Ord> Drop for Permit<K> {
    fn drop(&mut self) {
        let mut used = lock(&self.used);
        used.total -= 1;
        match used.by_key.get_mut(&self.key) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(used.by_key.remove(&self.key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_greedy_keys_leave_room_too() {
        let limiter = Limiter::new(100, 25);
        let permits: Vec<_> = (0..400).filter_map(|turn| limiter.acquire(turn % 4)).collect();
        assert_eq!(permits.len(), 80);
        assert!(limiter.acquire(4).is_some());
    }

    #[test]
    fn one_key_leaves_room_for_others_and_nothing_stays_behind() {
        let limiter = Limiter::new(3, 2);
        let permits = ["a", "a", "a", "b", "c"].map(|key| limiter.acquire(key));
        assert_eq!(permits.each_ref().map(Option::is_some), [true, true, false, true, false]);
        drop(permits);
        let used = lock(&limiter.used);
        assert_eq!((used.total, used.by_key.len()), (0, 0));
    }
}
