//! The objects of one node: those it should have, those that are stored, and how far it has loaded them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use litek8s_crds::policy::{Id, NodePolicy, NodePolicySpec};

use super::parts::{self, Chunk, Item, Part};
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
    names: BTreeMap<Part, Vec<String>>,
    stored: BTreeMap<String, Stored>,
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
        let last = self.last_stored();
        let of_last = self.stored.values().filter(|stored| stored.serial == last && last > self.acknowledged);
        of_last.filter_map(|stored| stored.error.as_ref()).next()
    }

    pub(super) fn set_desired(&mut self, node: &str, part: Part, items: Vec<Arc<Item>>) {
        for name in self.names.remove(&part).unwrap_or_default() {
            self.desired.remove(&name);
        }
        let chunks = Chunk::cut(node, &part, items);
        if !chunks.is_empty() {
            self.names.insert(part, chunks.iter().map(|(name, _)| name.clone()).collect());
            self.desired.extend(chunks);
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
        self.stored.insert(name.to_owned(), stored);
        self.advance();
        true
    }

    /// Forgets an object, unless it was created again after `revision`.
    pub(super) fn remove_stored(&mut self, name: &str, revision: u64) {
        if self.stored.get(name).is_some_and(|known| revision == 0 || known.revision <= revision) {
            self.stored.remove(name);
        }
    }

    /// The writes that turn the stored objects into the desired ones, which are as of `clock`.
    ///
    /// An object that is no longer needed is emptied like any other change, so that the node can acknowledge it. It is
    /// deleted after that, or at once if the node is not `awaited`.
    pub(super) fn plan(&mut self, node: &str, clock: u64, awaited: bool) -> Vec<Write> {
        let state: Id = self.desired.values().map(|chunk| chunk.digest).sum();
        let outdated = self.outdated(state);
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
    fn outdated(&self, state: Id) -> Vec<String> {
        let mut names = Vec::new();
        // Both maps are sorted by name, so one pass over each compares them.
        let mut stored = self.stored.iter().peekable();
        let has_content = |(_, stored): &(&String, &Stored)| stored.digest != Some(Id::EMPTY);
        for (name, chunk) in &self.desired {
            let surplus = std::iter::from_fn(|| stored.next_if(|(other, _)| *other < name));
            names.extend(surplus.filter(has_content).map(|(other, _)| other.clone()));
            let found = stored.next_if(|(other, _)| *other == name);
            if found.and_then(|(_, found)| found.digest) != Some(chunk.digest) {
                names.push(name.clone());
            }
        }
        names.extend(stored.filter(has_content).map(|(other, _)| other.clone()));

        // After a change that was abandoned half-way, the content can be right while no object says so.
        let last = self.last_stored();
        let is_sealed = self.stored.values().any(|stored| stored.serial == last && stored.state == state);
        if names.is_empty() && !is_sealed {
            names.extend(self.stored.keys().next().cloned());
        }
        names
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
        self.stored.values().map(|stored| stored.serial).max().unwrap_or(0)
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
