//! What lists and watches compute once for a revision of an object, and then share: its other encodings, its selectable
//! fields, and which watchers an event concerns. [`index`] finds objects by those fields.
//!
//! An entry is kept with its object and freed with it, so nothing here is ever out of date, and no encoding of a Secret
//! outlives the stored one. All entries of the process fit [`LARGE_BYTES`] and [`SMALL_BYTES`]. The oldest make room, and
//! are computed again when they are needed.

mod fields;
mod index;
mod subscriptions;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use litek8s_store::Object;

pub(crate) use fields::SelectableFields;
pub(crate) use index::{Index, IndexKey, Indices};
pub(crate) use subscriptions::{Subscription, Subscriptions, Term, Trigger};

/// The budget for encodings of whole objects.
const LARGE_BYTES: usize = 24 << 20;
/// The budget for fields, table rows and other small entries. It is separate, so that a long list does not evict them.
const SMALL_BYTES: usize = 24 << 20;
/// The most bytes of a small entry.
const SMALL_ENTRY: usize = 512;
/// What an entry occupies beside its bytes. That includes the allocation of its object, which a `Weak` keeps.
const OVERHEAD: usize = size_of::<Object>() + 128;

static LARGE: Budget = Budget::new(LARGE_BYTES);
static SMALL: Budget = Budget::new(SMALL_BYTES);

/// The entry of an object under `tag`.
pub(crate) fn get(object: &Object, tag: u64) -> Option<Bytes> {
    object.derived.read(tag, Bytes::clone)
}

/// Keeps an entry. It is either a slice of the object's JSON or an allocation of exactly its length.
pub(crate) fn insert(object: &Arc<Object>, tag: u64, bytes: &Bytes) {
    let own = if object.json.as_ptr_range().contains(&bytes.as_ptr()) { 0 } else { bytes.len() };
    let budget = if own <= SMALL_ENTRY { &SMALL } else { &LARGE };
    budget.insert(object, tag, bytes.clone(), own + OVERHEAD);
}

/// Removes the entries of objects that were freed. Each keeps a part of its object's memory.
pub(crate) fn remove_freed() {
    LARGE.remove_freed();
    SMALL.remove_freed();
}

/// A bound on the bytes of entries, which are evicted in the order in which they came.
struct Budget {
    limit: usize,
    queue: Mutex<Queue>,
}

struct Queue {
    /// An entry whose object was freed counts until its turn comes, or [`remove_freed`] is called.
    entries: VecDeque<Entry>,
    bytes: usize,
}

struct Entry {
    object: Weak<Object>,
    tag: u64,
    bytes: usize,
}

impl Budget {
    const fn new(limit: usize) -> Self {
        Self { limit, queue: Mutex::new(Queue { entries: VecDeque::new(), bytes: 0 }) }
    }

    fn remove_freed(&self) {
        let Queue { entries, bytes } = &mut *self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| entry.object.strong_count() > 0);
        entries.shrink_to(2 * entries.len());
        *bytes = entries.iter().map(|entry| entry.bytes).sum();
    }

    fn insert(&self, object: &Arc<Object>, tag: u64, value: Bytes, bytes: usize) {
        if !object.derived.insert(tag, value) {
            return;
        }
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        queue.entries.push_back(Entry { object: Arc::downgrade(object), tag, bytes });
        queue.bytes += bytes;
        while queue.bytes > self.limit
            && let Some(oldest) = queue.entries.pop_front()
        {
            queue.bytes -= oldest.bytes;
            if let Some(object) = oldest.object.upgrade() {
                object.derived.remove(oldest.tag);
            }
        }
    }
}

#[cfg(test)]
mod tests;
