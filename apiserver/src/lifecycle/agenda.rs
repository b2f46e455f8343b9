//! The agenda of the lifecycle loop: which subjects are due, derived from the store's history, and when Events expire.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use litek8s_store::{Command, Revision, View};

use super::decide::{Facts, decide};
use super::expiry::Expiries;
use super::subject::{self, Subject};
use crate::api::registry::Table;

/// How many changes are read from the history at a time.
const CHANGES: usize = 1000;

/// The subjects that are due, and the expiry times of Events.
#[derive(Default)]
pub(super) struct Agenda {
    /// The revision up to which changes were processed; `None` before the first full scan.
    cursor: Option<Revision>,
    due: BTreeSet<Subject>,
    expiries: Expiries,
}

impl Agenda {
    /// Processes all changes up to `view`.
    pub(super) fn follow(&mut self, view: &View, table: &Table, now: Timestamp) {
        let Some(mut cursor) = self.cursor else { return self.look_at_everything(view, now) };
        loop {
            match view.events_after(cursor, CHANGES) {
                // The history no longer reaches back to the cursor, so everything is scanned.
                Err(_) => return self.look_at_everything(view, now),
                Ok(events) => {
                    let Some(last) = events.last() else { break };
                    cursor = last.revision;
                    for event in &events {
                        subject::of_event(view, table, event, &mut self.due);
                        self.expiries.follow(event, now);
                    }
                }
            }
        }
        self.cursor = Some(cursor);
    }

    fn look_at_everything(&mut self, view: &View, now: Timestamp) {
        self.cursor = Some(view.revision());
        let resources: Vec<_> = view.resources().map(|(resource, _)| resource.clone()).collect();
        for object in resources.iter().flat_map(|resource| view.list(resource, None)) {
            subject::of_object(object, &mut self.due);
            self.expiries.note(object, now);
        }
    }

    /// Takes all due subjects and returns the commands they need, each with its subject, which is put back if the
    /// command fails.
    pub(super) fn take(&mut self, facts: &Facts<'_>) -> Vec<(Subject, Command)> {
        self.due.extend(self.expiries.take_due(facts.now).into_iter().map(Subject::Ended));
        let mut work = Vec::new();
        for subject in std::mem::take(&mut self.due) {
            let commands = decide(facts, &subject);
            work.extend(commands.into_iter().map(|command| (subject.clone(), command)));
        }
        work
    }

    /// Makes subjects due again.
    pub(super) fn put_back(&mut self, subjects: BTreeSet<Subject>, now: Timestamp) {
        for subject in subjects {
            if let Subject::Ended(key) = subject {
                self.expiries.put_back(key, now);
            } else {
                self.due.insert(subject);
            }
        }
    }

    /// The time until something becomes due without a change.
    pub(super) fn wait(&self, now: Timestamp) -> Option<Duration> {
        self.expiries.wait(now)
    }
}
