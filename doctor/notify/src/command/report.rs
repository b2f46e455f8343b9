//! `litek8s notify status`: the Notification as tables.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Client;
use litek8s_command::output::{Format, columns, describe_age, printable};
use litek8s_crds::notification::{READY, Silence};

use crate::object::{Notification, Spec};
use crate::silence::{is_active, is_silenced};
use crate::status::{Delivery, State, Status, Tracked};

pub(super) async fn print(client: &Client, format: Format) -> anyhow::Result<()> {
    let object = super::get(client).await?;
    Ok(format.print(text(&object, Timestamp::now()), &object)?)
}

fn text(object: &Notification, now: Timestamp) -> String {
    let (spec, status) = (&object.spec, Status::of(object));
    let mut parts = Vec::new();
    match status.conditions.iter().find(|condition| condition.type_ == READY) {
        Some(ready) if ready.status == "True" => {}
        Some(ready) => parts.push(format!("Not ready: {}\n", printable(&ready.message))),
        None => parts.push("The leader has not checked the cluster yet.\n".to_owned()),
    }
    let head = ["RECEIVER", "FORMAT", "DELIVERED", "WAITING", "DROPPED", "LAST SUCCESS", "ERROR"];
    parts.push(columns(head, status.receivers.iter().map(|delivery| receiver(delivery, &status, now))));
    if !status.problems.is_empty() {
        let rows = status.problems.iter().map(|tracked| problem(tracked, spec, now));
        parts.push(columns(["PROBLEM", "REASON", "STATE", "FIRST SEEN"], rows));
    }
    if status.untracked_problems > 0 {
        let count = status.untracked_problems;
        parts.push(format!("There is no room for {count} more problems. `litek8s doctor` shows them.\n"));
    }
    let silences =
        Vec::from_iter(spec.silences.iter().filter(|silence| is_active(silence, now)).map(silence));
    if !silences.is_empty() {
        parts.push(columns(["SILENCE", "REASON", "UNTIL"], silences.into_iter()));
    }
    parts.join("\n")
}

fn receiver(delivery: &Delivery, status: &Status, now: Timestamp) -> [String; 7] {
    [
        delivery.name.clone(),
        delivery.format.name().to_owned(),
        delivery.delivered.to_string(),
        status.waiting(delivery).count().to_string(),
        delivery.dropped.to_string(),
        delivery.last_success_time.as_ref().map_or("never".to_owned(), |time| ago(time, now)),
        delivery.error.clone().unwrap_or_else(|| "-".to_owned()),
    ]
}

fn problem(tracked: &Tracked, spec: &Spec, now: Timestamp) -> [String; 4] {
    let state = match tracked.state {
        State::Ended => "ended",
        _ if is_silenced(spec, &tracked.problem, now) => "silenced",
        State::Pending => "pending",
        State::Reported if tracked.absent_since.is_some() => "recovering",
        State::Reported => "reported",
    };
    [
        tracked.problem.object.clone(),
        tracked.problem.reason.clone(),
        state.to_owned(),
        ago(&tracked.since, now),
    ]
}

fn silence(silence: &Silence) -> [String; 3] {
    let until = silence.until.as_ref().map_or("-".to_owned(), |until| format!("{:.0}", until.0));
    [silence.object.clone(), silence.reason.clone().unwrap_or_else(|| "any".to_owned()), until]
}

fn ago(time: &Time, now: Timestamp) -> String {
    let seconds = u64::try_from(now.as_second() - time.0.as_second()).unwrap_or_default();
    format!("{} ago", describe_age(Duration::from_secs(seconds)))
}
