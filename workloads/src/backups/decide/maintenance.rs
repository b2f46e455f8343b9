//! The four jobs that end a run: measure, check, list, and forget what has expired. Nothing is removed from a repository that
//! has not just passed the check, since its old backups may be the only whole ones.

use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::{Job, Keep};
use litek8s_protocol::backup::{Outcome, Reason, Task};

use super::{Part, Pass};
use crate::backups::cause::{Cause, INTERRUPTED, NODE_UNREACHABLE};
use crate::backups::retention::Retention;

const MEASURING: &str = "Measuring";
const CHECKING: &str = "Checking";
const REPAIRING: &str = "Repairing";
const LISTING: &str = "Listing";
const PRUNING: &str = "Pruning";
/// Storage that has refused to delete is asked again after this time, in case that was a passing fault.
const DELETION_RETRY: SignedDuration = SignedDuration::from_hours(7 * 24);
/// The most snapshots that one run forgets; they are arguments of one command.
const MAX_FORGOTTEN: usize = 5000;
/// After so many attempts, about two days, a first upload no longer puts off pruning.
const MAX_RESUMES: u32 = 50;

impl Pass<'_> {
    pub(super) fn start_maintenance(&mut self, node: &str) {
        let reads_all = self.status.current_damage().is_some_and(|damage| !damage.examined);
        if self.should_measure() && !reads_all {
            self.start(&[Part::Maintenance], node, MEASURING, Task::Measure);
        } else {
            self.start_check(node);
        }
    }

    fn measured(&mut self, node: &str, bytes: Option<u64>) {
        self.take_size(bytes);
        self.start_check(node);
    }

    fn start_check(&mut self, node: &str) {
        let (phase, task) = match self.repair_task() {
            Some(repair) => (REPAIRING, repair),
            None => (CHECKING, Task::Check { read_data: self.begin_reading() }),
        };
        self.start(&[Part::Maintenance], node, phase, task);
    }

    pub(super) fn continue_maintenance(&mut self, ended: &Job, outcome: &Outcome) {
        // A request that has come meanwhile gets a maintenance of its own.
        let was_pending = self.status.maintenance.pending;
        match ended.phase.as_str() {
            MEASURING => self.measured(&ended.node, outcome.repository_bytes),
            CHECKING => {
                self.finish_reading(&[]);
                self.passed_check(&ended.node);
            }
            REPAIRING => {
                let is_intact = self.take_repair(outcome);
                if is_intact {
                    self.passed_check(&ended.node);
                }
            }
            LISTING => self.forget_expired(&ended.node, outcome),
            _ => (self.status.maintenance.failure, self.status.deletion_refused_time) = (None, None),
        }
        self.status.maintenance.pending |= was_pending;
    }

    /// Damage that the check has found is repaired at once, as part of the same run.
    pub(super) fn maintenance_failed(&mut self, ended: &Job, cause: Cause) {
        // If anything is wrong with the repository, the check reports it.
        if ended.phase == MEASURING {
            return self.continue_maintenance(ended, &Outcome::default());
        }
        let is_remote = self.settings.as_ref().is_ok_and(|settings| !settings.repository.is_folder());
        // The check has just written and removed its lock, so the credentials are right.
        if ended.phase == PRUNING
            && cause.is(Reason::AccessDenied)
            && is_remote
            && self.spec.append_only.is_none()
        {
            if self.status.deletion_refused_time.replace(Time(self.now)).is_none() {
                let message =
                    format!("the repository is append-only, so no backup is removed: {}", cause.message);
                self.record(&Part::Maintenance, "Normal", "RepositoryAppendOnly", message);
            }
            self.status.maintenance.failure = None;
            return;
        }
        if cause.is(Reason::Damaged) && ended.phase != REPAIRING {
            self.found_damage(self.status.repository_id.clone(), &cause.message);
            if ended.phase == CHECKING {
                self.status.maintenance.pending = true;
                return;
            }
        }
        self.failed(&Part::Maintenance, cause);
    }

    pub(super) fn is_append_only(&self) -> bool {
        self.spec.append_only.unwrap_or(self.status.deletion_refused_time.is_some())
    }

    fn passed_check(&mut self, node: &str) {
        self.status.last_check_time = Some(Time(self.now));
        self.start(&[Part::Maintenance], node, LISTING, Task::Open { init: false });
    }

    fn forget_expired(&mut self, node: &str, listing: &Outcome) {
        let settings =
            self.settings.as_ref().ok().filter(|_| listing.repository_id == self.status.repository_id);
        let Some(settings) = settings else {
            let cause = Cause::new(
                Reason::Failed,
                "no expired backups were removed, because the repository or its settings changed \
                 during maintenance",
            );
            return self.failed(&Part::Maintenance, cause);
        };
        let mut snapshots = self.own_snapshots(listing);
        self.follow_listing(&snapshots, true);
        let has_refused = self.age(self.status.deletion_refused_time.as_ref()) < DELETION_RETRY;
        if self.spec.append_only.unwrap_or(has_refused) {
            self.status.maintenance.failure = None;
            return;
        }
        snapshots.retain(|snapshot| snapshot.tags.timeline == self.timeline);
        // Someone may be looking for an old backup. The empty policy keeps all complete ones.
        let keep = if self.spec.suspend { Keep::default() } else { self.spec.keep };
        let mut ids =
            Retention { keep, zone: &settings.zone, status: &self.status, now: self.now }.expired(&snapshots);
        ids.truncate(MAX_FORGOTTEN);
        for task in self.status.claims.values_mut().chain([&mut self.status.server]) {
            task.confirmed.retain(|confirmed| !ids.iter().any(|id| id.starts_with(confirmed)));
        }
        let is_full =
            self.status.tasks().filter_map(|it| it.failure.as_ref()).any(|it| Cause::of(it).is(Reason::Full));
        // After a failure, snapshots may have been forgotten and their data not pruned.
        let has_failed = self.status.maintenance.failure.as_ref().is_some_and(|it| it.attempts > 0);
        if ids.is_empty() && !is_full && !has_failed {
            self.status.maintenance.failure = None;
        } else {
            // A copy takes no lock in its source, so pruning would remove files that it is about to read.
            let is_being_copied = self.second.is_some_and(|second| second.copying.job.is_some());
            let prune = is_full || !(self.has_upload_to_resume() || is_being_copied);
            self.start(&[Part::Maintenance], node, PRUNING, Task::Forget { ids, prune });
        }
    }

    /// Whether a claim's first backup, or a copy, has broken off. Pruning would discard all that it has uploaded.
    fn has_upload_to_resume(&self) -> bool {
        let first = self.status.claims.values().filter(|task| task.last_backup.is_none());
        let first = first.chain([&self.status.copying]);
        let failures = first.filter_map(|task| task.failure.as_ref()).filter(|it| it.attempts < MAX_RESUMES);
        failures
            .map(Cause::of)
            .any(|it| it.is(Reason::Unreachable) || it.is(INTERRUPTED) || it.is(NODE_UNREACHABLE))
    }
}
