//! The condition by which `kubectl describe pvc` shows a standby. It repeats the status of the claim's volume.
//!
//! # Reasons: Volumes
//!
//! - `StandbyIdle`: Nothing has changed since the standby's last round, so it is up to date.
//! - `StandbyFollowing`: The volume changes, and its standby keeps up.
//! - `StandbyPending`: The volume has no standby yet, for the cause in the message.
//! - `StandbyCopying`: The standby's first copy is on its way.
//! - `StandbyBehind`: The standby's rounds fail or are too slow, or the volume's node does not answer.
//! - `StandbyUnknown`: The standby's node does not answer.
//! - `StandbySwitching`: The standby is becoming the volume.
//! - `InvalidAnnotation`: An annotation that asks for a standby has a value that cannot be used.

use k8s_openapi::api::core::v1::PersistentVolumeClaimCondition as Condition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::local_path::standby::{ANNOTATION, CONDITION, State, Status};
use litek8s_reconcile::condition::transition_time;
use serde_json::json;

use super::facts::Facts;
use super::wish::{Place, Wish};
use crate::storage::Claim;
use crate::{Action, Event};

const INVALID: &str = "InvalidAnnotation";
const BEHIND: &str = "StandbyBehind";

pub(super) fn has(claim: &Claim) -> bool {
    claim.conditions.iter().any(|it| it.type_ == CONDITION)
}

pub(super) fn decide(facts: &Facts, claim: &Claim, time: Timestamp) -> Vec<Action> {
    let old = claim.conditions.iter().find(|it| it.type_ == CONDITION);
    let new = describe(facts, claim).map(|(status, reason, message)| {
        let before = old.and_then(|old| Some((old.status.as_str(), old.last_transition_time.clone()?)));
        let condition = Condition {
            type_: CONDITION.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_transition_time: Some(transition_time(before, status, Time(time))),
            last_probe_time: None,
        };
        (reason, condition)
    });
    if old == new.as_ref().map(|(_, condition)| condition) {
        return Vec::new();
    }
    let others = claim.conditions.iter().filter(|it| it.type_ != CONDITION);
    let conditions = Vec::from_iter(others.chain(new.as_ref().map(|(_, condition)| condition)));
    let mut actions = vec![Action::patch_status(&claim.reference, json!({"conditions": conditions}))];
    if let Some((reason, new)) = new
        && (reason == INVALID || (reason == BEHIND && old.is_none_or(|old| old.reason != new.reason)))
    {
        actions.push(Action::Record(Event::warning(
            &claim.reference,
            reason,
            new.message.unwrap_or_default(),
        )));
    }
    actions
}

/// The condition's status, reason and message. `None` for a claim that has nothing to do with standbys.
fn describe(facts: &Facts, claim: &Claim) -> Option<(&'static str, &'static str, String)> {
    let volume = facts.cluster.storage.volumes.get(claim.volume.as_deref()?)?;
    let (wish, generation) = (Wish::of(facts, claim), volume.generation());
    let Some(generation) = generation.filter(|_| !claim.is_ephemeral) else {
        // The annotation of a Namespace is meant for its local volumes.
        claim.annotations.get(ANNOTATION).filter(|value| *value != "false")?;
        let message = format!(
            "only a lasting volume of local-path can have a standby: remove the annotation {ANNOTATION}"
        );
        return Some(("False", INVALID, message));
    };
    if let Some(error) = wish.error {
        return Some(("False", INVALID, error));
    }
    let stored = Status::of(&volume.annotations).filter(|status| status.generation == generation.number);
    let status = stored.or_else(|| (wish.place != Place::Nowhere).then(Status::default))?;
    let (holds, reason) = match status.state {
        State::Idle => ("True", "StandbyIdle"),
        State::Following => ("True", "StandbyFollowing"),
        State::Pending => ("False", "StandbyPending"),
        State::Copying => ("False", "StandbyCopying"),
        State::Behind => ("False", BEHIND),
        State::Unknown => ("Unknown", "StandbyUnknown"),
        State::Switching => ("Unknown", "StandbySwitching"),
    };
    let node = &status.node;
    let copy = match status.moment {
        _ if node.is_empty() => "there is no standby yet".to_owned(),
        None => format!("the standby on {node} has no complete copy yet"),
        Some(moment) if status.state == State::Idle => {
            format!("the standby on {node} is up to date: nothing has changed since {moment:.0}")
        }
        Some(moment) => format!("the standby on {node} has all that was written before {moment:.0}"),
    };
    let parts = [&copy, &status.message, &status.obstacle].map(String::as_str);
    Some((holds, reason, Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join("; ")))
}
