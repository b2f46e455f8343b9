//! The CronJob controller: creates a Job for each time of the schedule, as kube-controller-manager does. The current
//! time is an argument, so decisions are deterministic.

mod history;

use std::sync::Arc;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use litek8s_machinery::cron::{self, Schedule};
use litek8s_machinery::object::metadata;
use litek8s_machinery::time::seconds_after;
use litek8s_store::Object;
use serde_json::{Value, json};

use crate::action::{Action, Decision, Event};
use crate::claim::controlled;
use crate::facts::Facts;
use crate::job;
use crate::kind::Kind;
use crate::read::{self, list, text};

/// The annotation on a Job that records the scheduled time for which it was created.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// More missed start times than this cause a warning Event.
const MANY: i64 = 100;
/// A date that is further ahead counts as wrong. A machine without a battery, or with local time in its hardware clock,
/// may start hours behind, and must not repeat those hours' Jobs.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_hours(24);
/// The longest starting deadline, in seconds, while the last start is dated in the future. It is short because the
/// present clock may be the wrong one, and a past start time would then be run a second time.
const SKEWED_DEADLINE: i64 = 60;

/// A CronJob with its Jobs.
struct CronJob<'a> {
    object: &'a Arc<Object>,
    value: Value,
    jobs: Vec<Run<'a>>,
}

/// One of its Jobs.
struct Run<'a> {
    object: &'a Arc<Object>,
    value: Value,
}

impl Run<'_> {
    /// `Complete` or `Failed`; `None` while the Job is running.
    fn end(&self) -> Option<&str> {
        job::finished(&self.value["status"]).map(|condition| text(&condition["type"]))
    }
}

impl CronJob<'_> {
    fn spec(&self) -> &Value {
        &self.value["spec"]
    }

    /// The running Jobs that the schedule created. Jobs that a user created from the template do not count.
    fn running(&self) -> impl Iterator<Item = &Run<'_>> {
        let scheduled = |job: &&Run<'_>| job.value["metadata"]["annotations"][SCHEDULED].is_string();
        self.jobs.iter().filter(scheduled).filter(|job| job.end().is_none())
    }
}

fn is_in_future(time: Timestamp, now: Timestamp) -> bool {
    time.duration_since(now) > MAX_CLOCK_SKEW
}

/// The writes that a CronJob needs.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    if facts.failed.is_some() {
        return Decision::nothing();
    }
    let Some(value) = read::value(object) else { return Decision::nothing() };
    let jobs = controlled(facts, object, Kind::Job);
    let jobs = jobs.into_iter().filter_map(|object| Some(Run { object, value: read::value(object)? }));
    let cron = CronJob { object, value, jobs: jobs.collect() };
    if let Some(action) = account(&cron, facts.now) {
        return vec![action].into();
    }
    if object.meta.is_terminating() {
        return Decision::nothing();
    }
    let surplus = history::surplus(&cron, facts.now);
    if !surplus.is_empty() {
        return surplus.into();
    }
    if cron.spec()["suspend"] == true {
        return Decision::nothing();
    }
    // Validation has checked both. If one is invalid anyway, nothing is started.
    let Ok(zone) = cron::zone(cron.spec()["timeZone"].as_str()) else { return Decision::nothing() };
    match Schedule::parse(text(&cron.spec()["schedule"]), zone.clone()) {
        Ok(schedule) => start(facts, &cron, &schedule, &zone),
        Err(_) => Decision::nothing(),
    }
}

/// Updates the status from the present Jobs.
fn account(cron: &CronJob<'_>, now: Timestamp) -> Option<Action> {
    let mut changed = cron.value.clone();
    let status = metadata::object(&mut changed, "status");
    let known = list(&cron.value["status"]["active"]);
    let mut active: Vec<Value> = known
        .iter()
        .filter(|reference| cron.running().any(|job| reference["uid"] == job.object.meta.uid.as_str()))
        .cloned()
        .collect();
    for job in cron.running() {
        if !active.iter().any(|reference| reference["uid"] == job.object.meta.uid.as_str()) {
            active.push(json!({
                "apiVersion": "batch/v1", "kind": "Job", "namespace": &*job.object.key.namespace,
                "name": &*job.object.key.name, "uid": job.object.meta.uid,
                "resourceVersion": job.object.revision.to_string(),
            }));
        }
    }
    status["active"] = json!(active);
    let won = cron.jobs.iter().filter(|job| job.end() == Some("Complete"));
    let past = |time: &Value| read::time(time).filter(|time| !is_in_future(*time, now));
    if let Some(last) = won.filter_map(|job| past(&job.value["status"]["completionTime"])).max()
        && past(&status["lastSuccessfulTime"]).is_none_or(|known| last > known)
    {
        status["lastSuccessfulTime"] = json!(metadata::time(last));
    }
    if read::same(status, &cron.value["status"]) {
        return None;
    }
    let gone = known.iter().find(|reference| !active.iter().any(|left| left["uid"] == reference["uid"]));
    let action = Action::status(Kind::CronJob, changed);
    let Some(gone) = gone else { return Some(action) };
    let name = text(&gone["name"]);
    let job = cron.jobs.iter().find(|job| gone["uid"] == job.object.meta.uid.as_str());
    Some(action.with_event(match job.and_then(Run::end) {
        Some(end) => Event::new("SawCompletedJob", format!("Saw completed job: {name}, condition: {end}")),
        None => Event::new("MissingJob", format!("Active job went missing: {name}")),
    }))
}

/// Creates the Job for the latest scheduled time that has passed, unless it exists already.
fn start(facts: &Facts<'_>, cron: &CronJob<'_>, schedule: &Schedule, zone: &TimeZone) -> Decision {
    let mut decision = Decision::nothing();
    let last = read::time(&cron.value["status"]["lastScheduleTime"]);
    let Some(mut after) = last.or_else(|| read::time(&cron.value["metadata"]["creationTimestamp"])) else {
        return decision;
    };
    let mut deadline = cron.spec()["startingDeadlineSeconds"].as_i64().unwrap_or(i64::MAX);
    if is_in_future(after, facts.now) {
        (after, deadline) = (Timestamp::UNIX_EPOCH, deadline.min(SKEWED_DEADLINE));
    }
    let latest = schedule.latest(after, facts.now).map(|(time, _)| time);
    // An `@every` schedule counts from its last time, not from this decision.
    let next = schedule.next(latest.unwrap_or(after)).filter(|next| *next > facts.now);
    if let Some(next) = next.or_else(|| schedule.next(facts.now)) {
        decision.requeue(next);
    }
    let earliest = after.max(seconds_after(facts.now, deadline.saturating_neg()));
    let Some(scheduled) = latest.filter(|time| *time > earliest) else { return decision };
    let name = format!("{}-{}", cron.object.key.name, scheduled.as_second().div_euclid(60));
    let policy = text(&cron.spec()["concurrencyPolicy"]);
    let is_there = cron.jobs.iter().any(|job| *job.object.key.name == *name);
    if policy == "Forbid" && !is_there && cron.running().next().is_some() {
        // The end of the running Job triggers the next decision.
        return decision;
    }
    if !is_there {
        if policy == "Replace" {
            decision.actions.extend(cron.running().map(|job| history::delete(job.object)));
        }
        let note = Event::new("SuccessfulCreate", "Created job {}");
        decision.actions.push(Action::create(Kind::Job, run(cron, &name, scheduled, zone)).with_event(note));
    }
    let mut changed = cron.value.clone();
    metadata::object(&mut changed, "status")["lastScheduleTime"] = json!(metadata::time(scheduled));
    let mut action = Action::status(Kind::CronJob, changed);
    if schedule.latest(earliest, facts.now).is_some_and(|(_, missed)| missed > MANY) {
        let why =
            "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        action = action.with_event(Event::warning("TooManyMissedTimes", why));
    }
    decision.actions.push(action);
    decision
}

fn run(cron: &CronJob<'_>, name: &str, scheduled: Timestamp, zone: &TimeZone) -> Value {
    let template = &cron.spec()["jobTemplate"];
    let shown = scheduled.to_zoned(zone.clone());
    let format = if shown.offset().is_zero() { "%Y-%m-%dT%H:%M:%SZ" } else { "%Y-%m-%dT%H:%M:%S%:z" };
    let mut job = json!({
        "metadata": {
            "name": name, "namespace": &*cron.object.key.namespace,
            "labels": template["metadata"]["labels"], "annotations": template["metadata"]["annotations"],
            "ownerReferences": [Kind::CronJob.controls(cron.object)],
        },
        "spec": template["spec"],
    });
    metadata::object(&mut job["metadata"], "annotations")[SCHEDULED] =
        json!(shown.strftime(format).to_string());
    job
}

#[cfg(test)]
mod tests;
