//! Bytes that readers compute from an object and keep with it, such as its other encodings. They are not part of the
//! replicated state: they are never written, compared or cloned.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

/// The most entries of an object. Entries under tags that nobody uses any more are pushed out by new ones.
const MAX_ENTRIES: usize = 12;

/// What was computed from one object, by tags that the readers choose. It is freed with the object.
#[derive(Default)]
pub struct Derived {
    entries: Mutex<Vec<(u64, Bytes)>>,
    /// The reader that last found the object's JSON to be fit to send as it is; 0 for none.
    verbatim_for: AtomicU64,
}

impl Derived {
    /// Calls `read` with the entry under `tag`, if there is one. The entries are locked meanwhile.
    pub fn read<T>(&self, tag: u64, read: impl FnOnce(&Bytes) -> T) -> Option<T> {
        self.entries().iter().find(|(known, _)| *known == tag).map(|(_, bytes)| read(bytes))
    }

    /// Adds an entry. Returns false, and changes nothing, if there is one under `tag` already.
    pub fn insert(&self, tag: u64, bytes: Bytes) -> bool {
        let mut entries = self.entries();
        if entries.iter().any(|(known, _)| *known == tag) {
            return false;
        }
        if entries.len() == MAX_ENTRIES {
            entries.remove(0);
        }
        entries.reserve_exact(1);
        entries.push((tag, bytes));
        true
    }

    /// Removes the entry under `tag`.
    pub fn remove(&self, tag: u64) {
        let mut entries = self.entries();
        entries.retain(|(known, _)| *known != tag);
        entries.shrink_to_fit();
    }

    /// Notes that `reader`, which is not 0, sends the object's JSON unchanged. One reader is remembered.
    pub fn set_verbatim(&self, reader: u64) {
        self.verbatim_for.store(reader, Ordering::Relaxed);
    }

    /// Whether [`Self::set_verbatim`] was last called with this reader.
    pub fn is_verbatim(&self, reader: u64) -> bool {
        self.verbatim_for.load(Ordering::Relaxed) == reader
    }

    fn entries(&self) -> MutexGuard<'_, Vec<(u64, Bytes)>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A copy of an object may get another revision, so it starts without entries.
impl Clone for Derived {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for Derived {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Derived {}

impl fmt::Debug for Derived {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Derived").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_entry_of_a_tag_stays_until_newer_tags_push_it_out() {
        let derived = Derived::default();
        assert!(derived.insert(0, "first".into()) && !derived.insert(0, "second".into()));
        assert_eq!(derived.read(0, Bytes::clone), Some("first".into()));
        assert_eq!(derived.clone().read(0, Bytes::len), None);
        assert!((1..=MAX_ENTRIES as u64).all(|tag| derived.insert(tag, Bytes::new())));
        assert_eq!([0, 1].map(|tag| derived.read(tag, Bytes::len)), [None, Some(0)]);
    }
}
