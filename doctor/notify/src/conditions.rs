//! The conditions of the Notification. Pure.
//!
//! # Reasons: Notifications
//!
//! - `Watching`: The leader is running the checks.
//! - `NoReceivers`: There is neither a receiver nor a heartbeat.
//! - `InvalidSecret`: The Secret or a key is missing or invalid, and the other receivers keep working.
//! - `ChecksFailed`: The leader cannot read the cluster's objects.
//! - `Accepted`: Every receiver accepted its last request.
//! - `NotTested`: Some receiver has not been sent anything yet.
//! - `DeliveryFailed`: The last request to some receiver failed.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use litek8s_crds::notification::{DELIVERED, READY};
use litek8s_reconcile::condition::transition_time;

use crate::status::{Delivery, Status};

type Verdict = (&'static str, &'static str, String);

/// `invalid` has what is wrong with the Secret. `evaluation` is the result of the last one, if this leader has made any.
pub(crate) fn update(
    status: &mut Status,
    invalid: &[String],
    evaluation: Option<&Result<(), String>>,
    now: Timestamp,
) {
    for (type_, verdict) in
        [(READY, ready(status, invalid, evaluation)), (DELIVERED, Some(delivered(&status.receivers)))]
    {
        let Some((value, reason, message)) = verdict else { continue };
        let position = status.conditions.iter().position(|condition| condition.type_ == type_);
        let before = position.map(|position| &status.conditions[position]);
        let before = before.map(|before| (before.status.as_str(), before.last_transition_time.0));
        let condition = Condition {
            last_transition_time: Time(transition_time(before, value, now)),
            message,
            observed_generation: status.observed_generation,
            reason: reason.to_owned(),
            status: value.to_owned(),
            type_: type_.to_owned(),
        };
        match position {
            Some(position) => status.conditions[position] = condition,
            None => status.conditions.push(condition),
        }
    }
}

fn ready(status: &Status, invalid: &[String], evaluation: Option<&Result<(), String>>) -> Option<Verdict> {
    if status.receivers.is_empty() {
        return Some(("False", "NoReceivers", "add a receiver with `litek8s notify add`".to_owned()));
    }
    if !invalid.is_empty() {
        return Some(("False", "InvalidSecret", invalid.join("; ")));
    }
    Some(match evaluation? {
        Ok(()) => ("True", "Watching", "the leader is checking the cluster".to_owned()),
        Err(error) => ("False", "ChecksFailed", error.clone()),
    })
}

fn delivered(receivers: &[Delivery]) -> Verdict {
    let failure = |delivery: &Delivery| Some(format!("{}: {}", delivery.name, delivery.error.as_ref()?));
    let failures = Vec::from_iter(receivers.iter().filter_map(failure));
    if !failures.is_empty() {
        ("False", "DeliveryFailed", failures.join("; "))
    } else if receivers.is_empty() || receivers.iter().any(|delivery| delivery.last_success_time.is_none()) {
        (
            "Unknown",
            "NotTested",
            "not every receiver has been sent a message; run `litek8s notify test`".to_owned(),
        )
    } else {
        ("True", "Accepted", "every receiver accepted the last request".to_owned())
    }
}
