//! The next writes of a group: those of its switch, the beginning of one, or its status.
//!
//! # Reasons: Volumes
//!
//! - `StandbyChosen`: The volume gets a standby copy on the node that the message names.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::local_path::standby::{REQUEST, Status};
use serde_json::json;

use super::facts::Facts;
use super::fit::Fit;
use super::group::Group;
use super::switch::{self, Cause};
use super::{choice, status, trigger};
use crate::{Action, Event};

/// The pause after a handover that has failed. In this time the pods can start on the old node.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// `unchanged_for` is for how long its switch has stood still, or for how long it has had none.
pub(super) fn decide(facts: &Facts, group: &Group, time: Timestamp, unchanged_for: Duration) -> Vec<Action> {
    let fit = Fit::new(facts, group);
    if let Some(switch) = group.switch() {
        return switch::advance(facts, group, &fit, switch, unchanged_for);
    }
    let mut statuses = status::of(facts, group, &fit, choice::node(facts, group, &fit, time));
    let Some(status) = statuses.iter().find(|it| it.path.is_empty()).or(statuses.first()).cloned() else {
        return Vec::new();
    };
    // Only a standby that the nodes have been told of can become the volume.
    if !group.is_settled() || status.node != group.standby().unwrap_or_default() {
        let writes = update(group, &statuses);
        let refusal = trigger::request(group).filter(|_| writes.is_empty());
        return refusal.map_or(writes, |_| switch::refuse(group, statuses, &status.message));
    }
    match trigger::request(group) {
        Some(Ok(request)) if request.node == group.source() => return forget_request(group),
        Some(request) => {
            let checked =
                request.and_then(|it| trigger::check_request(facts, group, &fit, &status, &it).map(|()| it));
            return match checked {
                Ok(it) => switch::begin(
                    facts,
                    group,
                    statuses,
                    Cause::Request { is_failover: it.is_failover },
                    time,
                ),
                Err(cause) => switch::refuse(group, statuses, &cause),
            };
        }
        None => {}
    }
    let is_paused = !status.failure.is_empty() && unchanged_for < RETRY_AFTER;
    if !is_paused && trigger::is_handover_due(facts, group, &fit, &status) {
        return switch::begin(facts, group, statuses, Cause::Pods, time);
    }
    match trigger::is_failover_due(facts, group, &fit, &status) {
        Ok(true) => return switch::begin(facts, group, statuses, Cause::Fence, time),
        Ok(false) => {}
        Err(cause) => {
            statuses.iter_mut().for_each(|it| it.obstacle = format!("no automatic failover: {cause}"))
        }
    }
    update(group, &statuses)
}

/// Writes nothing while nothing changes.
fn update(group: &Group, statuses: &[Status]) -> Vec<Action> {
    let mut actions = Vec::new();
    for (member, status) in group.members.iter().zip(statuses).filter(|(member, new)| member.status != **new)
    {
        let is_chosen = !status.node.is_empty() && status.node != member.status.node;
        actions.extend(is_chosen.then_some(Action::EnableStandbys));
        actions.push(member.write(json!({}), status));
        let message = || format!("keeping a standby copy on {}", status.node);
        actions.extend(
            is_chosen.then(|| Action::Record(Event::normal(member.subject(), "StandbyChosen", message()))),
        );
    }
    actions
}

/// For a request that has come after the switch that it asks for.
fn forget_request(group: &Group) -> Vec<Action> {
    let volumes = group.members.iter().map(|it| &it.volume).filter(|it| it.annotations.contains_key(REQUEST));
    volumes
        .map(|it| Action::patch(&it.reference, json!({"metadata": {"annotations": {REQUEST: null}}})))
        .collect()
}
