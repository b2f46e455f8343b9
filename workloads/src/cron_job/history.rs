//! Deletes finished Jobs beyond the history limits of a CronJob.

use std::sync::Arc;

use jiff::Timestamp;
use litek8s_store::Object;

use super::{CronJob, Run, is_in_future};
use crate::action::{Action, Event};
use crate::kind::Kind;
use crate::read;

/// Deletes a Job and its pods.
pub(super) fn delete(job: &Arc<Object>) -> Action {
    let event = Some(Event::new("SuccessfulDelete", "Deleted job {}"));
    Action::Delete {
        kind: Kind::Job,
        object: job.clone(),
        propagation: "Background",
        immediately: false,
        event,
    }
}

/// Deletes the oldest finished Jobs beyond the limit, separately for successful and failed ones. A Job with a date in
/// the future counts as older than the others.
pub(super) fn surplus(cron: &CronJob<'_>, now: Timestamp) -> Vec<Action> {
    let mut actions = Vec::new();
    for (end, limit) in [("Complete", "successfulJobsHistoryLimit"), ("Failed", "failedJobsHistoryLimit")] {
        let Some(limit) = cron.spec()[limit].as_i64() else { continue };
        let mut over: Vec<&Run<'_>> = cron
            .jobs
            .iter()
            .filter(|job| job.end() == Some(end) && !job.object.meta.is_terminating())
            .collect();
        over.sort_by_key(|job| {
            let started = read::time(&job.value["status"]["startTime"]);
            let is_past = started.is_some_and(|time| !is_in_future(time, now));
            (started.is_none(), is_past, started, job.object.key.name.clone())
        });
        let surplus = over.len().saturating_sub(read::size(limit));
        actions.extend(over.into_iter().take(surplus).map(|job| delete(job.object)));
    }
    actions
}
