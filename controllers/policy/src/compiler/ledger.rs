//! The objects of one node: those it should have, those that are stored, and how far it has loaded them.
//!
//! One pod can change an object of every node, so a plan looks only at the objects that changed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use litek8s_crds::policy::{Id, NodePolicy, NodePolicySpec};

use super::parts::{self, Chunk, Items, Part};
use crate::objects;

/// How many changes are remembered until the node acknowledges one. A later one covers those before it.
const UNACKNOWLEDGED: usize = 256;
/// A node that has acknowledged none of this many changes has no agent that enforces policies.
const SILENT_AFTER: u64 = 4;

/// One request to the API server.
#[derive(Debug, Clone, PartialEq)]
pub enum Write {
    /// Creates the object, or replaces its spec if it has a `resourceVersion`.
    Put(Box<NodePolicy>),
    /// Deletes the object with this name.
    Delete(String),
}

#[derive(Debug)]
struct Stored {
    resource_version: Option<String>,
    revision: u64,
    part: String,
    /// `None` if somebody changed the content and left the digest.
    digest: Option<Id>,
    state: Id,
    serial: u64,
    error: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    desired: BTreeMap<String, Chunk>,
    /// The names of the desired objects of each part.
    names: BTreeMap<Part, BTreeSet<String>>,
    /// The sum of the desired digests.
    state: Id,
    stored: BTreeMap<String, Stored>,
    /// The names of the stored objects by their serials.
    by_serial: BTreeMap<u64, BTreeSet<String>>,
    /// The names of the objects whose stored content is not the desired one.
    differing: BTreeSet<String>,
    /// The highest serial that was planned or seen.
    serial: u64,
    acknowledged: u64,
    /// Serials that the node has yet to acknowledge, each with the compiler's clock when it was planned.
    issued: VecDeque<(u64, u64)>,
    /// The node has loaded everything that changed up to this value of the compiler's clock.
    loaded: u64,
}

impl Ledger {
    pub(super) fn loaded(&self) -> u64 {
        self.loaded
    }

    pub(super) fn is_empty(&self) -> bool {
        self.desired.is_empty() && self.stored.is_empty()
    }

    pub(super) fn is_silent(&self) -> bool {
        self.acknowledged == 0 && self.serial > SILENT_AFTER
    }

    /// Why the node failed to load the last change, if it says so.
    pub(super) fn error(&self) -> Option<&String> {
        if self.last_stored() <= self.acknowledged {
            return None;
        }
        self.of_last_change().find_map(|stored| stored.error.as_ref())
    }

    pub(super) fn set_desired(&mut self, node: &str, part: Part, items: Items) {
        let chunks: BTreeMap<String, Chunk> =
            items.into_iter().flat_map(|(shard, items)| Chunk::cut(node, &part, shard, items)).collect();
        let names: BTreeSet<String> = chunks.keys().cloned().collect();
        let before = if names.is_empty() { self.names.remove(&part) } else { self.names.insert(part, names) };
        for name in before.into_iter().flatten().filter(|name| !chunks.contains_key(name)) {
            self.replace_desired(&name, None);
        }
        for (name, chunk) in chunks {
            self.replace_desired(&name, Some(chunk));
        }
    }

    fn replace_desired(&mut self, name: &str, chunk: Option<Chunk>) {
        let digest = |chunk: Option<&Chunk>| chunk.map_or(0, |chunk| chunk.digest.0);
        let added = digest(chunk.as_ref());
        let before = match chunk {
            Some(chunk) => self.desired.insert(name.to_owned(), chunk),
            None => self.desired.remove(name),
        };
        self.state = Id(self.state.0.wrapping_add(added).wrapping_sub(digest(before.as_ref())));
        self.compare(name);
    }

    fn replace_stored(&mut self, name: &str, stored: Option<Stored>) {
        if let Some(before) = self.stored.remove(name)
            && let Some(names) = self.by_serial.get_mut(&before.serial)
        {
            names.remove(name);
            if names.is_empty() {
                self.by_serial.remove(&before.serial);
            }
        }
        if let Some(stored) = stored {
            self.by_serial.entry(stored.serial).or_default().insert(name.to_owned());
            self.stored.insert(name.to_owned(), stored);
        }
        self.compare(name);
    }

    /// Notes whether an object has to be written. One that is not desired may be absent or empty.
    fn compare(&mut self, name: &str) {
        let stored = self.stored.get(name).map(|stored| stored.digest);
        let differs = match self.desired.get(name) {
            Some(chunk) => stored.flatten() != Some(chunk.digest),
            None => stored.is_some_and(|digest| digest != Some(Id::EMPTY)),
        };
        if differs {
            self.differing.insert(name.to_owned());
        } else {
            self.differing.remove(name);
        }
    }

    /// Notes an object, unless this or a later version is known. Returns whether it did.
    pub(super) fn set_stored(&mut self, object: &NodePolicy) -> bool {
        let (name, revision, spec) =
            (objects::name(&object.metadata), objects::revision(&object.metadata), &object.spec);
        if revision != 0 && self.stored.get(name).is_some_and(|known| known.revision >= revision) {
            return false;
        }
        let is_intact = match self.desired.get(name) {
            Some(chunk) if chunk.digest == spec.digest => chunk.is_content_of(spec),
            _ => parts::digest_of(spec) == spec.digest,
        };
        let status = object.status.clone().unwrap_or_default();
        self.serial = self.serial.max(spec.serial);
        self.acknowledged =
            self.acknowledged.max(status.applied.filter(|&serial| serial <= spec.serial).unwrap_or(0));
        let stored = Stored {
            resource_version: object.metadata.resource_version.clone(),
            revision,
            part: spec.part.clone(),
            digest: is_intact.then_some(spec.digest),
            state: spec.state,
            serial: spec.serial,
            error: status.error,
        };
        self.replace_stored(name, Some(stored));
        self.advance();
        true
    }

    /// Forgets an object, unless it was created again after `revision`.
    pub(super) fn remove_stored(&mut self, name: &str, revision: u64) {
        if self.stored.get(name).is_some_and(|known| revision == 0 || known.revision <= revision) {
            self.replace_stored(name, None);
        }
    }

    /// The writes that turn the stored objects into the desired ones, which are as of `clock`.
    ///
    /// An object that is no longer needed is emptied like any other change, so that the node can acknowledge it. It is
    /// deleted after that, or at once if the node is not `awaited`.
    pub(super) fn plan(&mut self, node: &str, clock: u64, awaited: bool) -> Vec<Write> {
        let (state, outdated) = (self.state, self.outdated());
        if outdated.is_empty() {
            self.issue(self.last_stored(), clock);
            return self.deletions(awaited);
        }
        self.serial += 1;
        self.issue(self.serial, clock);
        let put = |name: String| {
            let stored = self.stored.get(&name);
            let content = self.desired.get(&name).map(Chunk::spec).unwrap_or_else(|| NodePolicySpec {
                part: stored.map(|stored| stored.part.clone()).unwrap_or_default(),
                ..NodePolicySpec::default()
            });
            let spec = NodePolicySpec { node: node.to_owned(), state, serial: self.serial, ..content };
            let mut object = NodePolicy::new(&name, spec);
            object.metadata.resource_version = stored.and_then(|stored| stored.resource_version.clone());
            Write::Put(Box::new(object))
        };
        outdated.into_iter().map(put).collect()
    }

    /// The names of the objects to write.
    fn outdated(&self) -> Vec<String> {
        // After a change that was abandoned half-way, the content can be right while no object says so.
        if self.differing.is_empty() && !self.of_last_change().any(|stored| stored.state == self.state) {
            return Vec::from_iter(self.stored.keys().next().cloned());
        }
        self.differing.iter().cloned().collect()
    }

    fn deletions(&self, awaited: bool) -> Vec<Write> {
        let last = self.last_stored();
        if awaited && self.acknowledged < last {
            return Vec::new();
        }
        // The objects of the last change say what the state is, so they stay while there is one.
        let is_spare = |stored: &Stored| {
            stored.digest == Some(Id::EMPTY) && (stored.serial < last || self.desired.is_empty())
        };
        let spare = self.stored.iter().filter(|(_, stored)| is_spare(stored));
        spare.map(|(name, _)| Write::Delete(name.clone())).collect()
    }

    fn last_stored(&self) -> u64 {
        self.by_serial.last_key_value().map_or(0, |(serial, _)| *serial)
    }

    /// The stored objects with the highest serial.
    fn of_last_change(&self) -> impl Iterator<Item = &Stored> {
        let names = self.by_serial.last_key_value().into_iter().flat_map(|(_, names)| names);
        names.filter_map(|name| self.stored.get(name))
    }

    fn issue(&mut self, serial: u64, clock: u64) {
        self.issued.retain(|&(earlier, _)| earlier < serial);
        if self.issued.len() == UNACKNOWLEDGED {
            self.issued.pop_front();
        }
        self.issued.push_back((serial, clock));
        self.advance();
    }

    fn advance(&mut self) {
        while let Some(&(_, clock)) = self.issued.front().filter(|(serial, _)| *serial <= self.acknowledged) {
            self.loaded = clock;
            self.issued.pop_front();
        }
    }
}
