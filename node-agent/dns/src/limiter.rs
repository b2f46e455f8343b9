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

    /// `None` if either limit is reached.
    pub(crate) fn acquire(&self, key: K) -> Option<Permit<K>> {
        let mut used = lock(&self.used);
        if used.total >= self.total || used.by_key.get(&key).is_some_and(|count| *count >= self.each) {
            return None;
        }
        used.total += 1;
        *used.by_key.entry(key.clone()).or_default() += 1;
        Some(Permit { key, used: self.used.clone() })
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
    fn one_key_leaves_room_for_others_and_nothing_stays_behind() {
        let limiter = Limiter::new(3, 2);
        let permits = ["a", "a", "a", "b", "c"].map(|key| limiter.acquire(key));
        assert_eq!(permits.each_ref().map(Option::is_some), [true, true, false, true, false]);
        drop(permits);
        let used = lock(&limiter.used);
        assert_eq!((used.total, used.by_key.len()), (0, 0));
    }
}
