//! What makes a task pending: the schedule, a request, changed settings, and the end of a backoff or of an obstacle.
//!
//! # Reasons: Backups
//!
//! - `UnknownClaim`: Event for a request that names a PVC that is not backed up.

use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::{ANNOTATION_REQUEST, Damage};

use super::{Part, Pass};

/// A retry that is further ahead was timed by a clock that has been set back since.
pub(super) const MAX_BACKOFF: SignedDuration = SignedDuration::from_hours(6);

impl Pass<'_> {
    /// New settings are tried at once, and end every backoff.
    pub(super) fn follow_settings(&mut self, secret_version: String) {
        let (status, generation) = (&mut self.status, self.config.metadata.generation);
        if (status.observed_generation, &status.observed_secret_version) == (generation, &secret_version) {
            return;
        }
        (status.observed_generation, status.observed_secret_version) = (generation, secret_version);
        // Other credentials may be allowed to delete.
        status.deletion_refused_time = None;
        if self.spec.suspend {
            return;
        }
        // A lower `keep` makes room in a full repository.
        let has_failed = status.tasks().any(|task| task.failure.is_some());
        status.maintenance.pending |= has_failed;
        status.repository.pending = true;
        for part in self.parts() {
            let task = self.task(&part);
            task.pending |= task.failure.is_some() && task.job.is_none();
        }
    }

    /// A job that is running does not satisfy a request: its moment may have passed.
    pub(super) fn begin_requested_run(&mut self) {
        let request = self.annotation(ANNOTATION_REQUEST);
        let Some(request) = request.filter(|request| **request != self.status.request) else { return };
        self.status.request.clone_from(request);
        self.status.last_run_time = Some(Time(self.now));
        let claims: Vec<&str> = request.split_whitespace().skip(1).collect();
        let needs_repair = self.status.current_damage().is_some_and(Damage::affects_new_backups);
        for part in self.parts() {
            self.task(&part).pending |= match &part {
                Part::Repository => true,
                Part::Claim(claim) => claims.is_empty() || claims.contains(&claim.as_str()),
                Part::Server | Part::Copying => claims.is_empty(),
                Part::Change => false,
                Part::Maintenance => claims.is_empty() || needs_repair,
            };
        }
        let unknown = claims.iter().find(|claim| !self.status.claims.contains_key(**claim));
        if let Some(claim) = unknown.filter(|_| self.first.is_none()) {
            let reason = self.status.not_covered.get(*claim);
            let reason = reason.map_or_else(|| "there is no such PVC".to_owned(), ToString::to_string);
            let message = format!("cannot back up {claim:.320}: {reason}");
            self.record(&Part::Repository, "Warning", "UnknownClaim", message);
        }
    }

    /// The first run begins at once. However many were missed, one is made up for.
    pub(super) fn begin_scheduled_run(&mut self) {
        self.status.next_schedule_time = None;
        let Some(settings) = self.settings.as_ref().ok().filter(|_| !self.spec.suspend) else {
            return;
        };
        // A time in the future is from a wrong clock, and would put off all runs.
        let mut last = self.status.last_schedule_time.as_ref().map(|time| time.0.min(self.now));
        let is_due = |last| settings.schedule.next(last).is_some_and(|next| next <= self.now);
        if last.is_none_or(|last| is_due(last) && self.may_begin_run()) {
            last = Some(self.now);
            self.status.last_run_time = last.map(Time);
            for part in self.parts() {
                let task = self.task(&part);
                task.pending |= task.job.is_none();
            }
        }
        self.status.last_schedule_time = last.map(Time);
        self.status.next_schedule_time = last.and_then(|last| settings.schedule.next(last)).map(Time);
    }

    pub(super) fn begin_retries(&mut self) {
        if self.spec.suspend {
            return;
        }
        for part in self.parts() {
            let task = self.task(&part);
            let Some(failure) = task.failure.as_ref().filter(|_| !task.is_active()) else { continue };
            let retry_time = failure.retry_time.as_ref().map(|time| time.0);
            let is_early = |time| self.now < time && time <= self.now + MAX_BACKOFF;
            let is_closed = part != Part::Repository && self.status.repository.failure.is_some();
            if retry_time.is_some_and(is_early) || is_closed || self.obstacle(&part).is_some() {
                continue;
            }
            self.task(&part).pending = true;
            // If the cause is in the repository, one job finds that out for all tasks.
            self.status.repository.pending |= retry_time.is_some();
        }
    }
}
