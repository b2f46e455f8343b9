//! The objects of one revision and the indices over them, in persistent maps that share their unchanged parts.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::command::Claim;
use crate::key::{GroupResource, Name, ObjectKey, Revision};
use crate::object::Object;

/// What a snapshot needs for an object beside its JSON, at most, in bytes: key, revision and claims.
const OBJECT_OVERHEAD: usize = 256;

pub(crate) type Table = OrdMap<Name, Arc<Object>>;

/// The whole state at one revision. A clone costs a few reference counts.
#[derive(Clone, Default)]
pub(crate) struct Frame {
    pub(crate) revision: Revision,
    /// Tables are never empty.
    pub(crate) tables: OrdMap<GroupResource, Table>,
    /// The dependents of each owner by its uid. Sets are never empty.
    pub(crate) dependents: OrdMap<Arc<str>, OrdSet<ObjectKey>>,
    pub(crate) claims: OrdMap<Claim, ObjectKey>,
    /// The size of all objects in bytes, with [`OBJECT_OVERHEAD`] for each.
    pub(crate) size: usize,
}

impl Frame {
    pub(crate) fn get(&self, key: &ObjectKey) -> Option<&Arc<Object>> {
        self.tables.get(&key.resource)?.get(&Name::from(key))
    }

    /// The stored copy of a resource name, so that its objects share one allocation.
    pub(crate) fn interned(&self, resource: &GroupResource) -> GroupResource {
        self.tables.get_key_value(resource).map_or(resource, |(known, _)| known).clone()
    }

    /// The first of `claims` that an object other than `key` holds, and that object.
    pub(crate) fn conflict(&self, key: &ObjectKey, claims: &[Claim]) -> Option<(Claim, ObjectKey)> {
        claims.iter().find_map(|claim| {
            let by = self.claims.get(claim)?;
            (by != key).then(|| (claim.clone(), by.clone()))
        })
    }

    /// Stores an object and returns the previous one with the same key.
    pub(crate) fn put(&mut self, object: Arc<Object>) -> Option<Arc<Object>> {
        let table = self.tables.entry(object.key.resource.clone()).or_default();
        let previous = table.insert(Name::from(&object.key), object.clone());
        self.size += size(&object);
        self.size -= previous.as_deref().map_or(0, size);
        // A change of an index copies the nodes that views share, so most updates must not touch them.
        let is_indexed_alike =
            |it: &Object| it.meta.owners == object.meta.owners && it.claims == object.claims;
        if !previous.as_deref().is_some_and(is_indexed_alike) {
            if let Some(previous) = &previous {
                self.unindex(previous);
            }
            self.index(&object);
        }
        previous
    }

    /// Removes the object with this key.
    pub(crate) fn remove(&mut self, key: &ObjectKey) -> Option<Arc<Object>> {
        let table = self.tables.get_mut(&key.resource)?;
        let removed = table.remove(&Name::from(key))?;
        if table.is_empty() {
            self.tables.remove(&key.resource);
        }
        self.size -= size(&removed);
        self.unindex(&removed);
        Some(removed)
    }

    fn index(&mut self, object: &Object) {
        for uid in owners(object) {
            self.dependents.entry(uid).or_default().insert(object.key.clone());
        }
        for claim in object.claims.iter() {
            self.claims.insert(claim.clone(), object.key.clone());
        }
    }

    fn unindex(&mut self, object: &Object) {
        for uid in owners(object) {
            if let Some(set) = self.dependents.get_mut(&uid) {
                set.remove(&object.key);
                if set.is_empty() {
                    self.dependents.remove(&uid);
                }
            }
        }
        for claim in object.claims.iter() {
            self.claims.remove(claim);
        }
    }
}

fn size(object: &Object) -> usize {
    object.json.len() + OBJECT_OVERHEAD
}

fn owners(object: &Object) -> impl Iterator<Item = Arc<str>> {
    object.meta.owners.iter().map(|owner| owner.uid.as_str().into())
}
