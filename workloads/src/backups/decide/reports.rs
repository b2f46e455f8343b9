//! Records the progress and the results of jobs.
//!
//! # Reasons: Backups
//!
//! - `RepositoryOpened`, `RepositoryChanged`: Events for a repository that was opened first, or was replaced by
//!   another.
//! - `BackupFailed`, `MaintenanceFailed`: Events for a failed backup, or a failed check or cleanup.
//! - `ChangeFailed`: Event for new settings that have failed their trial.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::Backup;
use litek8s_protocol::backup::{Outcome, Reason, Snapshot};
use litek8s_reconcile::backoff::Exponential;

use super::due::MAX_BACKOFF;
use super::{Part, Pass, Report};
use crate::backups::cause::{COPY_FAILED, Cause, INTERRUPTED};

/// Opening is cheap, and everything waits for it.
pub(super) const OPEN_BACKOFF: Exponential =
    Exponential::new(Duration::from_secs(10), Duration::from_secs(300));
const BACKOFF: Exponential = Exponential::new(Duration::from_secs(10), Duration::from_secs(3600));
/// For attempts that pause the application for the whole timeout, or that download damaged packs again.
const COSTLY_BACKOFF: Exponential = Exponential::new(Duration::from_secs(900), MAX_BACKOFF.unsigned_abs());
/// The digits to which a listing extends a confirmed ID. Nodes report 8, for which a second snapshot can be computed.
pub(super) const CONFIRMED_DIGITS: usize = 16;
/// The most confirmed IDs in the status, in equal shares for its tasks. Forgetting one never expires a backup earlier.
const MAX_CONFIRMED: usize = 20_000;

impl Pass<'_> {
    pub(super) fn take_reports(&mut self, reports: &BTreeMap<String, Report>) {
        for part in self.parts() {
            let Some(mut job) = self.task(&part).job.take() else { continue };
            match reports.get(&job.id) {
                Some(Report::Ended(Ok(outcome))) => match &part {
                    Part::Repository | Part::Change => {
                        match self.duplicate_obstacle(&outcome.repository_id) {
                            Some(cause) => self.failed(&part, cause),
                            None => self.opened(outcome),
                        }
                    }
                    Part::Copying => self.copied(&job, outcome),
                    Part::Claim(claim) => {
                        self.saved(&part, claim, outcome);
                        self.status.server.pending |= job.overtaken;
                    }
                    Part::Server => self.saved(&part, "", outcome),
                    Part::Maintenance => self.continue_maintenance(&job, outcome),
                },
                Some(Report::Ended(Err(cause))) if part == Part::Maintenance => {
                    self.maintenance_failed(&job, cause.clone());
                }
                Some(Report::Ended(Err(cause))) if part == Part::Copying => {
                    self.copying_failed(cause.clone())
                }
                Some(Report::Ended(Err(cause))) => self.failed(&part, cause.clone()),
                Some(Report::Running(progress))
                    if matches!(part, Part::Claim(_) | Part::Server | Part::Copying) =>
                {
                    // The phases of the other tasks are the leader's.
                    if part != Part::Copying {
                        job.phase = progress.phase.to_string();
                    }
                    (job.done_bytes, job.total_bytes) = (progress.done_bytes, progress.total_bytes);
                    self.task(&part).job = Some(job);
                }
                Some(Report::Running(_)) | None => self.task(&part).job = Some(job),
            }
        }
    }

    pub(super) fn opened(&mut self, outcome: &Outcome) {
        self.status.repository.failure = None;
        let known = std::mem::replace(&mut self.status.repository_id, outcome.repository_id.clone());
        let (location, id) = (&self.status.location, &outcome.repository_id);
        let is_another = known != *id;
        if known.is_empty() {
            let message = format!(
                "opened the repository at {location} (ID {id:.10}), which has {} snapshots",
                outcome.snapshots.len()
            );
            self.record(&Part::Repository, "Normal", "RepositoryOpened", message);
        } else if is_another {
            let message = format!(
                "found a different repository at {location} (ID {id:.10} instead of {known:.10}); new \
                 backups go to this repository"
            );
            self.record(&Part::Repository, "Warning", "RepositoryChanged", message);
            (self.status.last_check_time, self.status.deletion_refused_time) = (None, None);
            self.forget_verification();
            // A short ID cannot be extended now. Without it, a restore from that disk would prefer an older backup.
            for task in self.status.claims.values_mut().chain([&mut self.status.server]) {
                if task.confirmed.iter().any(|id| id.len() < CONFIRMED_DIGITS) {
                    task.confirmed.clear();
                }
            }
        }
        self.follow_listing(&self.own_snapshots(outcome), is_another);
    }

    pub(super) fn own_snapshots<'o>(&self, listing: &'o Outcome) -> Vec<&'o Snapshot> {
        let is_own = |it: &&Snapshot| it.tags.cluster == self.cluster && it.tags.timeline <= self.timeline;
        listing.snapshots.iter().filter(is_own).collect()
    }

    /// Finds the last backups that the status lacks. A listing `is_final` if no backup can have ended since: then it also
    /// corrects those that are gone from the repository.
    pub(super) fn follow_listing(&mut self, snapshots: &[&Snapshot], is_final: bool) {
        let claims = self.status.claims.iter_mut().map(|(claim, task)| (claim.as_str(), task));
        for (claim, task) in claims.chain([("", &mut self.status.server)]) {
            let is_own =
                |it: &&&Snapshot| it.tags.complete && it.tags.claim == claim && it.tags.volume == task.volume;
            let mut own = snapshots.iter().filter(is_own);
            if is_final {
                let extended = |id: &String| {
                    let mut named = own.clone().filter(|it| it.id.starts_with(id));
                    match (named.next(), named.next()) {
                        (Some(only), None) => Some(format!("{:.CONFIRMED_DIGITS$}", only.id)),
                        // It may be on another of the disks that take turns.
                        (None, _) if id.len() >= CONFIRMED_DIGITS => Some(id.clone()),
                        (None | Some(_), _) => None,
                    }
                };
                task.confirmed = task.confirmed.iter().filter_map(extended).collect();
            }
            let is_gone = |id: &str| is_final && !own.clone().any(|it| it.id.starts_with(id));
            task.verifying.take_if(|it| is_gone(&it.snapshot));
            task.verified.take_if(|it| is_gone(&it.snapshot));
            if task.last_backup.as_ref().is_none_or(|last| is_gone(&last.snapshot)) {
                // A listing does not say on which disk it is. The next backup does.
                let on_same_disk = task.last_backup.as_ref().is_some_and(|last| last.on_same_disk);
                task.last_backup = own.next_back().map(|newest| Backup { on_same_disk, ..backup_of(newest) });
                if task.last_backup.is_none() {
                    (task.verified, task.verifying) = (None, None);
                }
            }
        }
    }

    fn saved(&mut self, part: &Part, claim: &str, outcome: &Outcome) {
        let Some(saved) = outcome.saved.iter().find(|it| it.claim == claim && !it.snapshot.is_empty()) else {
            return self.failed(
                part,
                Cause::new(
                    Reason::Failed,
                    "the node finished the backup without reporting a snapshot ID; see the log of its agent",
                ),
            );
        };
        let mut backup = Backup::new(format!("{:.64}", saved.snapshot), saved.time.clone());
        backup.bytes = Some(saved.bytes);
        (backup.has_exclusions, backup.on_same_disk) = (saved.has_exclusions, saved.on_same_disk);
        backup.frozen_milliseconds = (*part != Part::Server).then_some(saved.freeze_milliseconds);
        let what = if *part == Part::Server { "the cluster state" } else { "the PVC" };
        let place = if backup.on_same_disk { ", on the same disk as its data" } else { "" };
        self.record(
            part,
            "Normal",
            "BackedUp",
            format!("backed up {what} as snapshot {}{place}", backup.snapshot),
        );
        let original = self.first.and_then(|first| part.of(first)?.last_backup.as_ref());
        backup.covers = original.filter(|it| it.time <= backup.time).map(|it| it.snapshot.clone());
        let share = self.confirmed_share();
        let task = self.task(part);
        task.confirmed.push(format!("{:.CONFIRMED_DIGITS$}", backup.snapshot));
        task.confirmed.drain(..task.confirmed.len().saturating_sub(share));
        (task.last_backup, task.failure) = (Some(backup), None);
    }

    /// How many confirmed IDs each task may have.
    pub(super) fn confirmed_share(&self) -> usize {
        let repositories = if self.first.or(self.second).is_some() { 2 } else { 1 };
        MAX_CONFIRMED / repositories / (self.status.claims.len() + 1)
    }

    pub(super) fn failed(&mut self, part: &Part, mut cause: Cause) {
        if *part == Part::Repository {
            self.choose_next_node();
            if cause.is(Reason::NotFound) && !self.status.repository_id.is_empty() {
                let message = format!(
                    "the repository is gone from {}: mount its disk, or move the repository back to that \
                     location. To start a new repository without the earlier backups, run `litek8s backup \
                     init{} --recreate`",
                    self.status.location,
                    if self.first.is_some() { " --copy" } else { "" }
                );
                cause = Cause::new(Reason::NotFound, message);
            } else if let Some(away) = self.spec.node.as_ref().and_then(|node| self.node_obstacle(node)) {
                let message =
                    format!("{}, and another node has failed in its place: {}", away.message, cause.message);
                cause = Cause::new(cause.reason, message);
            }
        }
        let backoff = match part {
            Part::Repository | Part::Change => OPEN_BACKOFF,
            Part::Claim(_) if cause.is(Reason::FreezeFailed) => COSTLY_BACKOFF,
            Part::Maintenance if self.status.current_damage().is_some_and(|it| !it.packs.is_empty()) => {
                COSTLY_BACKOFF
            }
            Part::Claim(_) | Part::Server | Part::Copying | Part::Maintenance => BACKOFF,
        };
        let task = self.task(part);
        let earlier = task.failure.as_ref().map_or(0, |failure| failure.attempts);
        // Only once, since the job itself may be what ends the agent.
        task.pending |= cause.is(INTERRUPTED) && earlier == 0;
        self.set_failure(part, cause, Some(backoff.delay(earlier)));
    }

    /// Without a `backoff`, no attempt was made.
    pub(super) fn set_failure(&mut self, part: &Part, cause: Cause, backoff: Option<Duration>) {
        let retry_time = backoff.map(|backoff| Time(self.now + backoff));
        let is_told = !matches!(part, Part::Repository | Part::Change)
            && backoff.is_none()
            && self.status.repository.failure.is_some();
        let failure = self.task(part).failure.get_or_insert_default();
        let is_new = backoff.is_some() || failure.reason != cause.reason;
        let message = format!("{}: {}", cause.reason, cause.message);
        failure.attempts = failure.attempts.saturating_add(backoff.is_some().into());
        (failure.reason, failure.message, failure.retry_time) = (cause.reason, cause.message, retry_time);
        if is_new && !is_told {
            let reason = match part {
                Part::Repository | Part::Claim(_) | Part::Server => "BackupFailed",
                Part::Copying => COPY_FAILED,
                Part::Maintenance => "MaintenanceFailed",
                Part::Change => "ChangeFailed",
            };
            self.record(part, "Warning", reason, message);
        }
    }
}

/// What a listing says about a backup.
pub(super) fn backup_of(snapshot: &Snapshot) -> Backup {
    let Snapshot { id, time, tags, .. } = snapshot;
    let backup = Backup::new(format!("{id:.8}"), tags.moment.parse().map_or_else(|_| time.clone(), Time));
    Backup { bytes: Some(tags.bytes), has_exclusions: !tags.excluded.is_empty(), ..backup }
}
