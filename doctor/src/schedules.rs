//! CronJobs whose schedule has come due without a run, or whose runs cannot finish. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `ScheduleMissed`: A CronJob's run did not start when it was due.

use crate::inspect::objects::title;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::CronJob;
use kube::ResourceExt;
use litek8s_machinery::cron::{self, Schedule};

use crate::events::{Warnings, excerpt};
use crate::report::doubt::{RUNS_REPLACED, SCHEDULE_BLOCKED};
use crate::{Area, Finding, Report, Severity, Snapshot};

const GRACE: SignedDuration = SignedDuration::from_secs(30);
/// Kubernetes documents that a run may never start with a shorter `startingDeadlineSeconds`.
const MIN_DEADLINE_SECONDS: i64 = 10;

/// Why a schedule yields no result.
enum Cause<'a> {
    NoSuchDate,
    /// With the Job that still runs. That may be meant.
    Forbidden(Timestamp, &'a str),
    /// Each run is ended by the next. That may be meant.
    Replaced,
    Deadline(Timestamp, i64),
    Unknown(Timestamp),
}

/// Runs after the check of the workloads, whose findings it refers to.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let (warnings, failing) = (Warnings::of(cluster), report.failing());
    for cron_job in cluster.cron_jobs.iter().filter(|one| !failing.contains(&title(*one))) {
        let Some(cause) = cause(cron_job, cluster.now) else { continue };
        let found = |reason: &str, message: String| {
            Finding::new(Severity::Warning, Area::Runtime, title(cron_job), reason, message)
        };
        let missed = |due: Timestamp| format!("the run that was due at {due:.0} has not started");
        let active = cron_job.status.iter().flat_map(|status| status.active.iter().flatten());
        let jobs =
            active.filter_map(|job| Some(format!("Job {}/{}", cron_job.namespace()?, job.name.as_ref()?)));
        match cause {
            Cause::NoSuchDate => report.chain_only.push(found(
                "NoPodWanted",
                format!("the schedule {} matches no date in the next five years", cron_job.spec.schedule),
            )),
            Cause::Forbidden(due, job) => {
                let message = format!(
                    "{}: the Job {job} is still running, and the concurrencyPolicy is Forbid",
                    missed(due)
                );
                let fix = "if that Job hangs, delete it; set activeDeadlineSeconds in the jobTemplate to limit \
                     later runs";
                report.chain_only.push(found(SCHEDULE_BLOCKED, message).with_cure(fix).following(jobs));
            }
            Cause::Replaced => {
                let message = "the last two runs did not succeed, and the concurrencyPolicy Replace stops a run \
                     when the next one is due";
                report.chain_only.push(found(RUNS_REPLACED, message.to_owned()).following(jobs));
            }
            Cause::Deadline(due, seconds) => {
                let message = format!("{}: startingDeadlineSeconds is only {seconds}", missed(due));
                let fix =
                    format!("remove startingDeadlineSeconds, or set it to {MIN_DEADLINE_SECONDS} or more");
                report.add(found("ScheduleMissed", message).with_cure(fix));
            }
            Cause::Unknown(due) => {
                let warning = warnings.newest_since(&cron_job.metadata, &[""], Some(due));
                let warning = warning.map(|(reason, words)| format!(": {reason}: {}", excerpt(words)));
                report.add(found("ScheduleMissed", missed(due) + &warning.unwrap_or_default()));
            }
        }
    }
}

fn cause(cron_job: &CronJob, now: Timestamp) -> Option<Cause<'_>> {
    let CronJob { metadata, spec, status } = cron_job;
    if spec.suspend == Some(true) || metadata.deletion_timestamp.is_some() {
        return None;
    }
    let schedule = Schedule::parse(&spec.schedule, cron::zone(spec.time_zone.as_deref()).ok()?).ok()?;
    // Before its last change, it may have been suspended or have had another schedule.
    let writes = metadata.managed_fields.iter().flatten().filter(|entry| entry.subresource.is_none());
    let times = writes.filter_map(|entry| entry.time.as_ref()).chain(&metadata.creation_timestamp);
    let written = times.map(|time| time.0).max()?;
    let status = status.as_ref();
    let last = status.and_then(|status| Some(status.last_schedule_time.as_ref()?.0));
    let succeeded = status.and_then(|status| Some(status.last_successful_time.as_ref()?.0));
    let active = status.and_then(|status| status.active.as_ref()?.first()?.name.as_deref());
    let Some(due) = schedule.next(last.unwrap_or(written).max(written)) else {
        return Some(Cause::NoSuchDate);
    };
    // Without a timeZone, another distribution's controller uses that of its machine.
    let is_on_schedule = |time: Timestamp| {
        time.checked_sub(SignedDuration::from_secs(1)).ok().and_then(|before| schedule.next(before))
            == Some(time)
    };
    let is_zone_unknown = spec.time_zone.is_none() && last.is_some_and(|last| !is_on_schedule(last));
    let grace = if is_zone_unknown { SignedDuration::from_hours(24) } else { GRACE };
    let policy = spec.concurrency_policy.as_deref();
    if now.duration_since(due) <= grace {
        let first = schedule.next(succeeded.unwrap_or(written).max(written))?;
        let third = schedule.next(schedule.next(first)?)?;
        return (policy == Some("Replace") && active.is_some() && last >= Some(third))
            .then_some(Cause::Replaced);
    }
    match (policy, active, spec.starting_deadline_seconds) {
        (Some("Forbid"), Some(job), _) => Some(Cause::Forbidden(due, job)),
        (Some("Forbid"), None, _) if succeeded >= Some(due) => None,
        (_, _, Some(seconds)) if seconds < MIN_DEADLINE_SECONDS => Some(Cause::Deadline(due, seconds)),
        _ => Some(Cause::Unknown(due)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn a_run_that_is_overdue_is_a_finding_unless_an_earlier_one_may_still_run() {
        for (schedule, policy, last, is_active, deadline, expected) in [
            ("* * * * *", "Allow", Some("59"), false, None, ["", ""]),
            ("0 3 * * *", "Allow", None, false, Some(0), ["", ""]),
            ("0,30 * * * *", "Allow", Some("15"), false, None, ["", ""]),
            ("* * * * *", "Allow", None, false, Some(0), ["ScheduleMissed", ""]),
            ("* * * * *", "Allow", Some("50"), true, None, ["ScheduleMissed", ""]),
            ("* * * * *", "Forbid", Some("50"), true, None, ["", SCHEDULE_BLOCKED]),
            ("* * * * *", "Replace", Some("59"), true, None, ["", RUNS_REPLACED]),
            ("0 0 30 2 *", "Allow", None, false, None, ["", "NoPodWanted"]),
        ] {
            let (mut cluster, mut report) = (cluster(&[]), Report::default());
            cluster.cron_jobs = all(json!([{
                "metadata": {"namespace": "n", "name": "c", "creationTimestamp": "2026-01-01T00:00:00Z"},
                "spec": {"schedule": schedule, "concurrencyPolicy": policy, "startingDeadlineSeconds": deadline},
                "status": {"lastScheduleTime": last.map(|minute| format!("2026-01-01T00:{minute}:00Z")),
                    "active": is_active.then(|| json!([{"name": "j"}]))}}]));
            check(&cluster, &mut report);
            let reasons = [&report.findings, &report.chain_only]
                .map(|all| Vec::from_iter(all.iter().map(|one| &*one.reason)).concat());
            assert_eq!(reasons, expected, "{schedule} {policy}");
        }
    }
}
