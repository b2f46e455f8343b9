//! How many uploads run at a time, and when a slow one stops holding up the others. Uploads take turns, because they often
//! share one internet connection and one disk. But a first upload can take days, so others start beside it.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::{Job, Task};

use super::Pass;

/// A job that has run for this long is slow, and others no longer wait for it.
const SLOW_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// The longest time for which a run waits for the previous one, and the server's snapshot for the claims.
const MAX_WAIT_FOR_RUN: SignedDuration = SignedDuration::from_hours(1);
/// Maintenance needs a moment without uploads. After this time without one, runs stop overlapping.
const MAX_WAIT_FOR_MAINTENANCE: SignedDuration = SignedDuration::from_hours(24);

/// How many jobs may back up claims at a time.
#[derive(Clone, Copy)]
struct Limit {
    /// Of those that are not slow.
    new: usize,
    total: usize,
}

/// An agent has as many lanes.
const PER_NODE: Limit = Limit { new: 1, total: 3 };
const PER_CLUSTER: Limit = Limit { new: 4, total: 12 };

/// A running job that backs up claims.
pub(super) struct Upload {
    node: String,
    is_slow: bool,
}

impl Limit {
    /// A first backup is the most likely to be slow, so it never takes the last place.
    fn has_room<'a>(self, uploads: impl Iterator<Item = &'a Upload> + Clone, is_first: bool) -> bool {
        uploads.clone().filter(|it| !it.is_slow).count() < self.new
            && uploads.count() + usize::from(is_first) < self.total
    }
}

impl Pass<'_> {
    pub(super) fn uploads(&self) -> Vec<Upload> {
        let jobs: BTreeMap<&String, &Job> = self.claim_jobs().map(|job| (&job.id, job)).collect();
        jobs.values().map(|job| Upload { node: job.node.clone(), is_slow: self.is_slow(job) }).collect()
    }

    /// restic limits the rate of each upload separately, so a cluster with an upload limit runs as few as one node does.
    pub(super) fn has_room(&self, uploads: &[Upload], node: &str, is_first: bool) -> bool {
        let cluster = if self.spec.upload_bytes_per_second.is_some() { PER_NODE } else { PER_CLUSTER };
        cluster.has_room(uploads.iter(), is_first)
            && PER_NODE.has_room(uploads.iter().filter(|it| it.node == node), is_first)
    }

    /// The server's snapshot comes after the run's claims, so that it knows their backups.
    pub(super) fn may_start_server(&self) -> bool {
        let began = self.status.last_run_time.as_ref();
        let is_of_this_run = |task: &Task| match &task.job {
            Some(job) => job.start_time.as_ref() >= began,
            None => task.pending,
        };
        let is_next_run_due = self.status.next_schedule_time.as_ref().is_some_and(|next| next.0 <= self.now);
        let is_overdue = self.age(began) >= MAX_WAIT_FOR_RUN;
        let has_waited_enough = if self.claim_jobs().any(|job| self.is_slow(job)) {
            is_overdue || is_next_run_due
        } else {
            is_overdue && is_next_run_due
        };
        has_waited_enough || !self.status.claims.values().any(is_of_this_run)
    }

    /// Whether a scheduled run may begin, although the previous one may not have ended. It waits for the server's snapshot
    /// to start, which would otherwise have to wait for the claims of the new run too.
    pub(super) fn may_begin_run(&self) -> bool {
        let status = &self.status;
        if status.server.pending && status.server.job.is_none() {
            return false;
        }
        if !status.tasks().any(Task::is_active) || self.age(status.last_run_time.as_ref()) >= MAX_WAIT_FOR_RUN
        {
            return true;
        }
        let maintained = status.last_check_time.as_ref().or(self.config.metadata.creation_timestamp.as_ref());
        let patience =
            if self.age(maintained) >= MAX_WAIT_FOR_MAINTENANCE { MAX_WAIT_FOR_RUN } else { SLOW_AFTER };
        let is_slow = |job: &Job| self.age(job.start_time.as_ref()) >= patience;
        match &status.server.job {
            Some(job) => is_slow(job),
            None => self.claim_jobs().any(is_slow),
        }
    }

    /// When each running upload becomes slow.
    pub(super) fn slow_times(&self) -> impl Iterator<Item = Timestamp> {
        let jobs = self.claim_jobs().chain(&self.status.server.job);
        jobs.filter_map(|job| job.start_time.as_ref()?.0.checked_add(SLOW_AFTER).ok())
    }

    fn claim_jobs(&self) -> impl Iterator<Item = &Job> {
        self.status.claims.values().filter_map(|task| task.job.as_ref())
    }

    fn is_slow(&self, job: &Job) -> bool {
        self.age(job.start_time.as_ref()) >= SLOW_AFTER
    }

    /// A time in the future is from a clock that has been set back since, and must not make anything wait.
    pub(super) fn age(&self, time: Option<&Time>) -> SignedDuration {
        time.map_or(SignedDuration::MAX, |time| self.now.duration_since(time.0).abs())
    }
}
