//! The state machine that all servers run.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::command::{Command, Entry, Precondition};
use crate::event::{Event, EventKind};
use crate::frame::Frame;
use crate::history::{History, Limits};
use crate::key::{GroupResource, ObjectKey, Revision};
use crate::object::Object;
use crate::outcome::{Outcome, Rejection};
use crate::session::{Recall, Sessions};
use crate::view::View;

/// All objects, their history and the sessions. A clone is cheap and independent of the original.
#[derive(Clone)]
pub struct Store {
    pub(crate) frame: Frame,
    pub(crate) history: History,
    pub(crate) sessions: Sessions,
}

impl Default for Store {
    fn default() -> Self {
        Self::new(Limits::default())
    }
}

impl Store {
    /// An empty store with these limits on its history.
    pub fn new(limits: Limits) -> Self {
        Self { frame: Frame::default(), history: History::new(limits, 0), sessions: Sessions::default() }
    }

    /// The revision of the last mutation. Each mutation adds one.
    pub fn revision(&self) -> Revision {
        self.frame.revision
    }

    /// An immutable view of the current state, taken in constant time.
    pub fn view(&self) -> View {
        View::new(self.frame.clone(), self.history.clone())
    }

    /// Continues at `revision` without a history, so that every earlier revision has expired. Objects keep theirs.
    ///
    /// This is for a state that was put back, whose clients may have seen later revisions that no longer exist. A
    /// `revision` that is not ahead of the current one only expires the history.
    pub fn skip_to(&mut self, revision: Revision) {
        self.frame.revision = self.frame.revision.max(revision);
        self.history = History::new(self.history.limits(), self.frame.revision);
    }

    /// Drops at most `max` of the history's events up to `revision`, oldest first, and returns their number.
    ///
    /// The newest 256 KiB stay however old they are, so that a quiet cluster keeps a longer history. A watch of a resource
    /// expires only if an event of that resource is dropped that it has not read.
    pub fn expire_history(&mut self, revision: Revision, max: usize) -> usize {
        // The objects of a burst lie all over the heap, and each that stays keeps a page of the allocator in use.
        const MIN_BYTES: usize = 256 << 10;
        self.history.expire(revision, max, MIN_BYTES)
    }

    /// Frees what the history remembers of other resources than these, once they have no objects and no events.
    pub fn forget_resources_except(&mut self, served: &BTreeSet<GroupResource>) {
        self.history.forget_resources_except(served, &self.frame);
    }

    /// Applies one entry of the Raft log, which the leader appended in `term`.
    ///
    /// If the proposal was applied before, this changes nothing and returns the same outcome again.
    pub fn apply(&mut self, term: u64, entry: Entry) -> Outcome {
        match self.sessions.recall(entry.session, entry.sequence) {
            Recall::New => {}
            Recall::Known(outcome) => return outcome,
            Recall::Forgotten => return Outcome::Rejected(Rejection::Fenced),
        }
        let outcome = if entry.bound_term.is_some_and(|bound| bound != term) {
            Outcome::Rejected(Rejection::Fenced)
        } else {
            self.execute(entry.command)
        };
        self.sessions.remember(entry.session, entry.sequence, entry.acknowledged, &outcome);
        outcome
    }

    fn execute(&mut self, command: Command) -> Outcome {
        let done = match command {
            Command::Batch(commands) => self.batch(commands),
            Command::Create { .. } | Command::Update { .. } | Command::Delete { .. } => self.change(command),
        };
        done.unwrap_or_else(Outcome::Rejected)
    }

    fn batch(&mut self, commands: Vec<Command>) -> Result<Outcome, Rejection> {
        let before = (self.frame.clone(), self.history.clone());
        let outcomes: Result<Vec<_>, _> = commands.into_iter().map(|command| self.change(command)).collect();
        if outcomes.is_err() {
            (self.frame, self.history) = before;
        }
        outcomes.map(Outcome::Batch)
    }

    fn change(&mut self, command: Command) -> Result<Outcome, Rejection> {
        let next = self.frame.revision + 1;
        match command {
            Command::Create { key, object, claims } => {
                if self.frame.get(&key).is_some() {
                    return Err(Rejection::AlreadyExists);
                }
                let object = self.build(key, next, &object, claims)?;
                Ok(Outcome::Created(self.commit(EventKind::Added, object)))
            }
            Command::Update { key, object, precondition, claims } => {
                self.current(&key, &precondition)?;
                let object = self.build(key, next, &object, claims)?;
                Ok(Outcome::Updated(self.commit(EventKind::Modified, object)))
            }
            Command::Delete { key, precondition } => {
                let last = self.current(&key, &precondition)?.at_revision(next);
                Ok(Outcome::Deleted(self.commit(EventKind::Deleted, last)))
            }
            Command::Batch(_) => Err(Rejection::Malformed("a batch holds no batch".to_owned())),
        }
    }

    fn current(&self, key: &ObjectKey, must: &Precondition) -> Result<&Arc<Object>, Rejection> {
        let current = self.frame.get(key).ok_or(Rejection::NotFound)?;
        if let Some(uid) = &must.uid
            && **uid != *current.meta.uid
        {
            return Err(Rejection::UidMismatch { current: current.meta.uid.as_str().into() });
        }
        if must.revision.is_some_and(|revision| revision != current.revision) {
            return Err(Rejection::RevisionMismatch { current: current.revision });
        }
        Ok(current)
    }

    fn build(
        &self,
        mut key: ObjectKey,
        revision: Revision,
        json: &[u8],
        claims: Vec<crate::command::Claim>,
    ) -> Result<Object, Rejection> {
        if let Some((claim, by)) = self.frame.conflict(&key, &claims) {
            return Err(Rejection::Claimed { claim, by });
        }
        key.resource = self.frame.interned(&key.resource);
        Object::build(key, revision, json, claims).map_err(Rejection::Malformed)
    }

    fn commit(&mut self, kind: EventKind, object: Object) -> Arc<Object> {
        let object = Arc::new(object);
        let revision = object.revision;
        let previous = match kind {
            EventKind::Added | EventKind::Modified => self.frame.put(object.clone()),
            EventKind::Deleted => self.frame.remove(&object.key),
        };
        self.frame.revision = revision;
        let event = Event { revision, kind, object: object.clone(), previous };
        self.history.push(event, &self.frame);
        object
    }
}

#[cfg(test)]
mod tests;
