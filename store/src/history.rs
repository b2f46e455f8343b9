//! The history of past mutations, which all watchers share, and from which older views are reconstructed.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use crate::event::{Event, EventKind, Expired};
use crate::frame::Frame;
use crate::key::{GroupResource, Revision};

/// How much history is kept.
///
/// The limits may differ between servers: they bound what clients can request, never what is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most events.
    pub events: usize,
    /// The most bytes of objects that only the history still holds, because they were replaced or deleted.
    pub bytes: usize,
    /// The interval of revisions at which a whole view is kept, from which older views are reconstructed.
    pub frame_interval: Revision,
    /// The most kept views. Each holds on to maps that would be freed otherwise.
    pub frames: usize,
}

impl Default for Limits {
    /// At 600 mutations a second, 50,000 events are 83 seconds, more than the 75 seconds of kube-apiserver.
    fn default() -> Self {
        Self { events: 50_000, bytes: 48 << 20, frame_interval: 512, frames: 16 }
    }
}

/// The memory that an event takes beside its JSON, in bytes: the parsed metadata, keys and map nodes.
const EVENT_OVERHEAD: usize = 512;

/// The history of the store. A clone costs a few reference counts, because the nodes of its maps are shared.
#[derive(Clone)]
pub(crate) struct History {
    limits: Limits,
    /// A resource without a line has had no event after this revision.
    since: Revision,
    /// All events by revision. Revisions are consecutive, because every mutation has one event.
    events: OrdMap<Revision, Arc<Event>>,
    /// The same events by resource, so that a watcher of one resource does not read those of all others.
    lines: OrdMap<GroupResource, Line>,
    bytes: usize,
    frames: OrdMap<Revision, Frame>,
}

/// The events of one resource.
#[derive(Clone)]
struct Line {
    events: OrdMap<Revision, Arc<Event>>,
    /// Every event of the resource after this revision is held.
    gone: Revision,
}

impl History {
    /// A history that begins after `since`.
    pub(crate) fn new(limits: Limits, since: Revision) -> Self {
        Self { limits, since, events: OrdMap::new(), lines: OrdMap::new(), bytes: 0, frames: OrdMap::new() }
    }

    pub(crate) fn limits(&self) -> Limits {
        self.limits
    }

    /// An upper bound of the bytes that all events take in a snapshot, if the current objects have `current` bytes.
    pub(crate) fn encoded_size(&self, current: usize) -> usize {
        2 * self.bytes + current
    }

    /// Adds the event that led to the state `after`.
    pub(crate) fn push(&mut self, event: Event, after: &Frame) {
        if event.revision.is_multiple_of(self.limits.frame_interval.max(1)) {
            self.frames.insert(event.revision, after.clone());
        }
        self.push_past(event);
    }

    /// Adds an event whose resulting state is not available any more.
    pub(crate) fn push_past(&mut self, event: Event) {
        self.bytes += cost(&event);
        let event = Arc::new(event);
        self.line(&event.object.key.resource).events.insert(event.revision, event.clone());
        self.events.insert(event.revision, event);
        self.trim();
    }

    fn trim(&mut self) {
        while self.events.len() > self.limits.events.max(1)
            || (self.bytes > self.limits.bytes && self.events.len() > 1)
        {
            self.drop_oldest();
        }
        self.trim_frames();
    }

    /// Drops at most `max` of the events up to `revision`, and only while the history without them has `min_bytes`.
    /// Returns their number.
    pub(crate) fn expire(&mut self, revision: Revision, max: usize, min_bytes: usize) -> usize {
        let mut dropped = 0;
        while dropped < max
            && let Some((oldest, event)) = self.events.get_min()
            && *oldest <= revision
            && self.bytes >= min_bytes + cost(event)
        {
            self.drop_oldest();
            dropped += 1;
        }
        self.trim_frames();
        dropped
    }

    /// Removes the lines of resources that are not `served`, and have neither events nor objects in `current`.
    pub(crate) fn forget_resources_except(&mut self, served: &BTreeSet<GroupResource>, current: &Frame) {
        let is_unused = |resource: &GroupResource, line: &Line| {
            line.events.is_empty() && !served.contains(resource) && !current.tables.contains_key(resource)
        };
        let unused = self.lines.iter().filter(|(resource, line)| is_unused(resource, line));
        let unused: Vec<_> = unused.map(|(resource, line)| (resource.clone(), line.gone)).collect();
        if unused.is_empty() {
            return;
        }
        // `since` is raised below. That must not expire the watches of a resource that has never changed.
        for resource in served {
            self.line(resource);
        }
        for (resource, gone) in unused {
            self.lines.remove(&resource);
            self.since = self.since.max(gone);
        }
    }

    fn line(&mut self, resource: &GroupResource) -> &mut Line {
        self.lines.entry(resource.clone()).or_insert_with(|| Line { events: OrdMap::new(), gone: self.since })
    }

    fn drop_oldest(&mut self) {
        let Some((revision, event)) = self.events.get_min().cloned() else { return };
        self.bytes = self.bytes.saturating_sub(cost(&event));
        self.events.remove(&revision);
        if let Some(line) = self.lines.get_mut(&event.object.key.resource) {
            line.events.remove(&revision);
            line.gone = revision;
            if line.events.is_empty() {
                // An emptied map keeps its root node.
                line.events = OrdMap::new();
            }
        }
    }

    fn trim_frames(&mut self) {
        while let Some((revision, _)) = self.frames.get_min() {
            let revision = *revision;
            let unreachable = self.oldest().is_none_or(|oldest| revision < oldest);
            if !unreachable && self.frames.len() <= self.limits.frames {
                break;
            }
            self.frames.remove(&revision);
        }
    }

    /// The revision of the oldest event.
    pub(crate) fn oldest(&self) -> Option<Revision> {
        self.events.get_min().map(|(revision, _)| *revision)
    }

    /// The events in `(after, upto]`, at most `max` of them. The caller has checked that the history reaches back to
    /// `after`.
    pub(crate) fn range(
        &self,
        after: Revision,
        upto: Revision,
        max: usize,
    ) -> impl Iterator<Item = &Arc<Event>> {
        between(&self.events, after, upto).take(max)
    }

    /// Like [`History::range`], for one resource. If `after` is older than the history of the resource, fails with
    /// the revision after which all its events are held.
    pub(crate) fn range_of(
        &self,
        resource: &GroupResource,
        after: Revision,
        upto: Revision,
        max: usize,
    ) -> Result<impl Iterator<Item = &Arc<Event>>, Revision> {
        let line = self.lines.get(resource);
        let gone = line.map_or(self.since, |line| line.gone);
        if after < gone {
            return Err(gone);
        }
        Ok(line.into_iter().flat_map(move |line| between(&line.events, after, upto)).take(max))
    }

    /// The newest events in order: at most `count` of them, and at most `bytes` when each is written with both of its
    /// objects.
    pub(crate) fn tail(&self, count: usize, bytes: usize) -> Vec<Arc<Event>> {
        let mut room = bytes;
        let mut tail: Vec<_> = self
            .events
            .iter()
            .rev()
            .take(count)
            .map_while(|(_, event)| {
                let objects = event.previous.iter().chain([&event.object]);
                let written: usize = objects.map(|object| object.json.len()).sum();
                room = room.checked_sub(written + EVENT_OVERHEAD)?;
                Some(event.clone())
            })
            .collect();
        tail.reverse();
        tail
    }

    /// The state at `revision`, reconstructed by undoing events from the next kept view.
    pub(crate) fn frame_at(&self, current: &Frame, revision: Revision) -> Result<Frame, Expired> {
        let oldest = self.oldest().unwrap_or(current.revision + 1);
        if revision > current.revision || revision + 1 < oldest {
            return Err(Expired {
                requested: revision,
                oldest: oldest.saturating_sub(1),
                current: current.revision,
            });
        }
        let start = self.frames.get_next(&revision).map(|(_, frame)| frame);
        let mut frame = start.unwrap_or(current).clone();
        let undone: Vec<_> = self.range(revision, frame.revision, usize::MAX).cloned().collect();
        for event in undone.iter().rev() {
            match (&event.previous, event.kind) {
                (Some(previous), EventKind::Modified | EventKind::Deleted) => {
                    frame.put(previous.clone());
                }
                _ => {
                    frame.remove(&event.object.key);
                }
            }
        }
        frame.revision = revision;
        Ok(frame)
    }
}

/// The events in `(after, upto]`.
fn between(
    events: &OrdMap<Revision, Arc<Event>>,
    after: Revision,
    upto: Revision,
) -> impl Iterator<Item = &Arc<Event>> {
    let range = (Bound::Excluded(after), Bound::Included(upto.max(after)));
    events.range(range).take(if upto > after { usize::MAX } else { 0 }).map(|(_, event)| event)
}

/// The memory that only the history holds for an event. The object after the mutation is either the current one or the
/// `previous` of a later event.
fn cost(event: &Event) -> usize {
    let deleted = (event.kind == EventKind::Deleted).then_some(&event.object);
    let held = event.previous.iter().chain(deleted).map(|object| object.json.len());
    held.sum::<usize>() + EVENT_OVERHEAD
}
