//! Tries a changed repository, node or Secret name. The settings in force stay so until a node has opened the new
//! repository and written to it.
//!
//! # Reasons: Backups
//!
//! - `SettingsApplied`: Event for new settings that have come into force.

use std::collections::BTreeMap;

use litek8s_crds::backup::{ANNOTATION_REQUEST, BackupConfigStatus, Place, Task};
use litek8s_protocol::backup::{self as wire, Outcome};

use super::due::MAX_BACKOFF;
use super::reports::OPEN_BACKOFF;
use super::{Part, Pass, Report};
use crate::backups::cause::Cause;

impl Pass<'_> {
    /// The pass has the settings of the spec. Afterwards, the status names those that are in force.
    pub(super) fn follow_change(&mut self, reports: &BTreeMap<String, Report>) {
        let wanted = self.spec.place();
        // Settings that have never worked protect nothing, and 0.4.0 has not recorded which ones it used.
        let has_worked = !self.status.repository_id.is_empty();
        if self.status.in_force.as_ref().is_none_or(|place| *place == wanted || !has_worked) {
            return self.adopt(wanted);
        }
        if self.status.observed_generation != self.config.metadata.generation {
            self.status.change = Task::default();
        }
        if let Some(job) = self.status.change.job.take() {
            match reports.get(&job.id) {
                Some(Report::Ended(Ok(outcome))) => match self.duplicate_obstacle(&outcome.repository_id) {
                    None => return self.switch(wanted, job.node, outcome),
                    Some(cause) => self.trial_failed(cause),
                },
                Some(Report::Ended(Err(cause))) => self.trial_failed(cause.clone()),
                Some(Report::Running(_)) | None if self.node_obstacle(&job.node).is_none() => {
                    self.status.change.job = Some(job);
                    return;
                }
                Some(Report::Running(_)) | None => {}
            }
        }
        self.start_trial();
    }

    fn start_trial(&mut self) {
        let failure = self.status.change.failure.clone().unwrap_or_default();
        let nodes = self.trial_nodes();
        let turn = usize::try_from(failure.attempts).unwrap_or(0);
        let node = nodes.get(turn % nodes.len().max(1)).cloned().unwrap_or_default();
        let obstacle = self.settings.as_ref().err().cloned();
        if let Some(cause) = obstacle.or_else(|| self.server_obstacle()).or_else(|| self.node_obstacle(&node))
        {
            self.status.change.pending = false;
            return self.set_failure(&Part::Change, cause, None);
        }
        let is_requested = self.annotation(ANNOTATION_REQUEST).is_some_and(|it| *it != self.status.request);
        let is_early = failure.retry_time.is_some_and(|it| self.now < it.0 && it.0 <= self.now + MAX_BACKOFF);
        // Each node has its first turn at once. Maintenance may hold the exclusive lock of the same repository.
        let is_due = turn < nodes.len() || is_requested || !is_early;
        let is_locked =
            self.status.maintenance.job.is_some() && self.spec.repository == self.repository_in_force();
        self.status.change.pending |= is_due;
        if self.status.change.pending && !is_locked {
            self.start(&[Part::Change], &node, "Trying", wire::Task::Try);
        }
    }

    fn repository_in_force(&self) -> &str {
        self.status.in_force.as_ref().map_or("", |place| &place.repository)
    }

    fn trial_nodes(&self) -> Vec<String> {
        match &self.spec.node {
            Some(node) => vec![node.clone()],
            None => self.trusted_nodes().into_iter().cloned().collect(),
        }
    }

    fn trial_failed(&mut self, cause: Cause) {
        let earlier = self.status.change.failure.as_ref().map_or(0, |failure| failure.attempts);
        self.set_failure(&Part::Change, cause, Some(OPEN_BACKOFF.delay(earlier)));
    }

    /// Puts settings into force that `node` has tried.
    fn switch(&mut self, place: Place, node: String, tried: &Outcome) {
        let (before, location) = (self.status.in_force.clone(), place.location());
        let message = format!("backups now go to {location}, which {node} has opened");
        if self.status.location == location {
            self.adopt(place);
        } else if self.status.repository_id == tried.repository_id {
            // The owner has moved the repository's files, so it keeps the record of its backups.
            self.parts().iter().for_each(|part| self.cancel_job(part));
            (self.status.location, self.status.last_schedule_time) = (location, None);
            self.adopt(place);
            self.forget_verification();
            self.follow_listing(&self.own_snapshots(tried), true);
        } else {
            self.adopt(place);
            self.status.former.splice(..0, before);
            self.status.repository_id.clone_from(&tried.repository_id);
        }
        self.status.node = node;
        self.status.repository.pending = true;
        // The next step retries at once whatever has failed under the earlier settings.
        self.status.observed_generation = None;
        self.record(&Part::Change, "Normal", "SettingsApplied", message);
    }

    /// Nothing that is known of one repository holds for another. Damage is kept by ID, so it follows a repository that moves.
    fn adopt(&mut self, place: Place) {
        let location = place.location();
        if self.status.location != location {
            let before = std::mem::take(&mut self.status);
            self.status = BackupConfigStatus {
                location,
                request: before.request,
                damage: before.damage,
                damage_report: before.damage_report,
                former: before.former,
                ..BackupConfigStatus::default()
            };
            self.status.verification.check_report = before.verification.check_report;
        }
        (self.status.in_force, self.status.change) = (Some(place), Task::default());
    }
}
