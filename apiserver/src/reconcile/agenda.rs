//! The agenda of the controllers: subjects that are due, subjects that are being worked on, and timers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use litek8s_store::{Revision, View};

use super::index::Index;
use super::subject::{self, Subject};

/// How many changes are read from the history at a time.
const CHANGES: usize = 1000;
/// Delay before a subject is retried after its first failure; it doubles with each further one.
const FIRST_RETRY: SignedDuration = SignedDuration::from_millis(100);
/// How often the delay doubles: up to about a minute.
const DOUBLINGS: u32 = 9;
/// A timer that fires this late shows that the process did not run: the machine was suspended, or its clock was
/// changed.
const LATE: SignedDuration = SignedDuration::from_secs(5);

/// The agenda of all controllers.
#[derive(Default)]
pub(super) struct Agenda {
    /// The revision up to which changes were processed; `None` before the first full scan.
    cursor: Option<Revision>,
    /// Which objects select which others.
    pub(super) index: Index,
    due: BTreeSet<Subject>,
    busy: BTreeSet<Subject>,
    by_time: BTreeSet<(Timestamp, Subject)>,
    timers: BTreeMap<Subject, Timestamp>,
    failures: BTreeMap<Subject, u32>,
}

impl Agenda {
    /// Processes all changes up to `view`.
    pub(super) fn follow(&mut self, view: &View, now: Timestamp) {
        if self.by_time.first().is_some_and(|(at, _)| now.duration_since(*at) > LATE) {
            self.index.listen_anew(now);
        }
        let Some(mut cursor) = self.cursor else { return self.look_at_everything(view, now) };
        loop {
            match view.events_after(cursor, CHANGES) {
                // The history no longer reaches back to the cursor, so everything is scanned.
                Err(_) => return self.look_at_everything(view, now),
                Ok(events) => {
                    let Some(last) = events.last() else { break };
                    cursor = last.revision;
                    for event in &events {
                        if self.index.follow(event, now) {
                            subject::of_all_nodes(&self.index, &mut self.due);
                        }
                        subject::of_event(view, &self.index, event, &mut self.due);
                    }
                }
            }
        }
        self.cursor = Some(cursor);
    }

    pub(super) fn look_at_everything(&mut self, view: &View, now: Timestamp) {
        self.cursor = Some(view.revision());
        self.index = Index::default();
        let resources: Vec<_> = view.resources().map(|(resource, _)| resource.clone()).collect();
        for object in resources.iter().flat_map(|resource| view.list(resource, None)) {
            self.index.note(object, now);
            subject::of_object(object, &mut self.due);
        }
    }

    /// Takes the next due subject that is not being worked on. It counts as busy until [`Agenda::done`].
    pub(super) fn take(&mut self, now: Timestamp) -> Option<Subject> {
        while let Some((at, _)) = self.by_time.first()
            && *at <= now
            && let Some((_, subject)) = self.by_time.pop_first()
        {
            self.timers.remove(&subject);
            self.due.insert(subject);
        }
        let next = self.due.iter().find(|subject| !self.busy.contains(*subject))?.clone();
        self.due.remove(&next);
        self.busy.insert(next.clone());
        Some(next)
    }

    /// Ends the work on a subject. It becomes due again at `again` and, if the round failed, after a delay.
    pub(super) fn done(&mut self, subject: Subject, again: Option<Timestamp>, failed: bool, now: Timestamp) {
        self.busy.remove(&subject);
        let mut wake = again;
        if failed {
            let failures = self.failures.entry(subject.clone()).or_default();
            let retry = now + FIRST_RETRY * 2_i32.pow((*failures).min(DOUBLINGS));
            *failures += 1;
            wake = Some(wake.map_or(retry, |at| at.min(retry)));
        } else {
            self.failures.remove(&subject);
        }
        if let Some(before) = self.timers.remove(&subject) {
            self.by_time.remove(&(before, subject.clone()));
        }
        if let Some(at) = wake {
            self.by_time.insert((at, subject.clone()));
            self.timers.insert(subject, at);
        }
    }

    /// The time until the next timer fires.
    pub(super) fn wait(&self, now: Timestamp) -> Option<Duration> {
        let (at, _) = self.by_time.first()?;
        Some(Duration::try_from(at.duration_since(now)).unwrap_or(Duration::ZERO))
    }
}
