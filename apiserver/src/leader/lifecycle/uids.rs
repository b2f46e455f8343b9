//! Which UIDs exist. With it, the garbage collector knows that an owner is gone without searching all objects for it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::BuildHasher;

use litek8s_store::{Event, EventKind, View};

/// The number of objects for each hash of a UID.
#[derive(Debug, Default)]
pub(in crate::leader) struct Uids(HashMap<u64, u32>);

impl Uids {
    pub(in crate::leader) fn new(view: &View) -> Self {
        let mut uids = Self::default();
        for object in view.resources().flat_map(|(resource, _)| view.list(resource, None)) {
            uids.insert(&object.meta.uid);
        }
        uids
    }

    /// Takes the next event of the store's history.
    pub(in crate::leader) fn apply(&mut self, event: &Event) {
        let before = event.previous.as_ref().map(|object| &object.meta.uid);
        let after = (event.kind != EventKind::Deleted).then_some(&event.object.meta.uid);
        if before == after {
            return;
        }
        if let Some(uid) = before {
            self.remove(uid);
        }
        if let Some(uid) = after {
            self.insert(uid);
        }
    }

    /// False if no object has this UID.
    pub(super) fn may_exist(&self, uid: &str) -> bool {
        self.0.contains_key(&self.hash(uid))
    }

    fn insert(&mut self, uid: &str) {
        let hash = self.hash(uid);
        *self.0.entry(hash).or_default() += 1;
    }

    fn remove(&mut self, uid: &str) {
        let hash = self.hash(uid);
        if let Entry::Occupied(mut count) = self.0.entry(hash) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    fn hash(&self, uid: &str) -> u64 {
        self.0.hasher().hash_one(uid)
    }
}
