//! Follows one job from its start to its end, across lost connections.
//!
//! # Reasons: Why a backup failed
//!
//! - `Stalled`: The job made no progress for hours, and was cancelled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use litek8s_crds::backup::Job;
use litek8s_protocol::backup::{Outcome, Progress, Status};
use litek8s_workloads::backups::{Cause, Report, Start};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::agent::{Error, RemoteJob};
use crate::api::Api;

/// The shortest time between two polls. The node holds each for this long, unless the job ends.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest, for a job that has run for a while. A poll through another server costs two handshakes.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest time between reports of progress, each of which is a write of the status.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// How long a node may not answer before its job counts as failed.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a job may show no progress. `restic check` and `prune` show none at all.
const STALL_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// Dropping it leaves the job running.
pub(super) struct Follower {
    job: RemoteJob,
    _task: AbortOnDropHandle<()>,
}

impl Follower {
    /// Without `start`, an earlier leader has decided on the job.
    pub(super) fn spawn(
        api: &Arc<Api>,
        job: &Job,
        start: Option<Start>,
        reports: watch::Sender<BTreeMap<String, Report>>,
    ) -> Self {
        let job = RemoteJob { api: api.clone(), node: job.node.clone(), id: job.id.clone() };
        let followed = job.clone();
        let task = tokio::spawn(async move {
            let report = |report| reports.send_modify(|all| drop(all.insert(followed.id.clone(), report)));
            let result = follow(&followed, start, |progress| report(Report::Running(progress))).await;
            report(Report::Ended(result));
        });
        Self { job, _task: AbortOnDropHandle::new(task) }
    }

    /// Asks the node once. If it is away, the job runs to its end, and the next one finds its data in the repository.
    pub(super) fn cancel(self) {
        let job = self.job;
        tokio::spawn(async move { job.api.shutdown.run_until_cancelled(job.cancel()).await });
    }
}

async fn follow(
    job: &RemoteJob,
    mut start: Option<Start>,
    report: impl Fn(Progress),
) -> Result<Outcome, Cause> {
    let began = Instant::now();
    let (mut answered, mut reported) = (began, (began, None));
    loop {
        let asked = Instant::now();
        // Asking first keeps the credentials from an agent that takes no jobs, and saves a second upload.
        let (answer, is_new) = match (job.status().await, &start) {
            (Ok(Status::Unknown), Some(start)) => (job.start(start).await, true),
            (answer, _) => (answer, false),
        };
        let progress = match answer {
            Ok(Status::Running(progress)) => progress,
            Ok(Status::Succeeded(outcome)) => return Ok(outcome),
            Ok(Status::Failed(failure)) => return Err(Cause::new(failure.reason, failure.message)),
            Ok(_) => return Err(Cause::interrupted(&job.node)),
            Err(Error::Unanswered(_)) if answered.elapsed() < SILENCE_TIMEOUT => {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            Err(Error::Unanswered(cause) | Error::Refused(cause)) => return Err(cause),
        };
        (start, answered) = (None, Instant::now());
        if reported.1.as_ref() != Some(&progress) && reported.0.elapsed() >= REPORT_INTERVAL {
            reported = (answered, Some(progress.clone()));
            report(progress);
        } else if reported.0.elapsed() >= STALL_TIMEOUT {
            drop(job.cancel().await);
            let hours = STALL_TIMEOUT.as_secs() / 3600;
            return Err(Cause::new(
                "Stalled",
                format!("the job on {} made no progress for {hours} h", job.node),
            ));
        }
        if !is_new {
            sleep_until(asked + (began.elapsed() / 60).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
        }
    }
}
