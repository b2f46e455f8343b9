//! The writes that make a group's standbys its volumes.
//!
//! | step | one write of each PersistentVolume | if a leader ends between two of them |
//! | --- | --- | --- |
//! | begin | stores the switch, and keeps new pods away as a move does | the next one takes it back, and begins again |
//! | commit, after the target's report | changes node, path and generation, and lets pods in | the next one finishes it |
//! | take back | removes the switch, and lets pods in | the next one finishes that |
//!
//! The nodes get the step only while all volumes have it. So a report with that step proves that no pod has had any of them
//! since the last round. No write deletes a copy.
//!
//! # Reasons: Volumes
//!
//! - `HandoverStarted`, `FailoverStarted`: The standby copy is about to become the volume, and new pods wait for that.
//! - `HandedOver`: The volume has moved to its standby's node with all of its data.
//! - `FailedOver`: The standby has become the volume. The old node's copy, which may have later writes, is kept.
//! - `SwitchFailed`: A handover or failover was refused or taken back, and the volume stays where it is.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::local_path::placement::next_generation;
use litek8s_protocol::local_path::standby::node::Step;
use litek8s_protocol::local_path::standby::{DIVERGED, Diverged, REQUEST, State, Status, Switch};
use litek8s_protocol::local_path::transfer::{AHEAD, Location, RENEWED, STARTED, TARGET};
use serde_json::{Value, json};

use super::facts::Facts;
use super::fit::Fit;
use super::group::{Group, Member};
use super::status::outdated;
use super::trigger;
use crate::{Action, Event};

/// How long a switch may stand still. The time that pods take to terminate does not count.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Why a switch begins.
#[derive(Clone, Copy)]
pub(super) enum Cause {
    Request {
        is_failover: bool,
    },
    /// The pods are leaving the volumes' node, or cannot come to it.
    Pods,
    Fence,
}

pub(super) fn begin(
    facts: &Facts,
    group: &Group,
    statuses: Vec<Status>,
    cause: Cause,
    time: Timestamp,
) -> Vec<Action> {
    let known = |it: &Member| facts.newest(it.name()).map_or(0, |newest| newest.number).max(it.generation);
    let generation = next_generation(group.members.iter().map(known).max().unwrap_or(0), time);
    // Unlike the time, a resourceVersion is never the same twice.
    let version = group.members.first().map_or("", |it| it.volume.reference.resource_version.as_str());
    let id = format!("{time} {version}");
    let (step, reason) = match cause {
        Cause::Request { is_failover: true } | Cause::Fence => {
            (Step::FailOver(id.clone()), "FailoverStarted")
        }
        Cause::Request { is_failover: false } | Cause::Pods => {
            (Step::HandOver(id.clone()), "HandoverStarted")
        }
    };
    let switch = Switch { step, generation, is_requested: matches!(cause, Cause::Request { .. }) };
    let (mut writes, mut events) = (Vec::new(), Vec::new());
    for (member, status) in group.members.iter().zip(statuses) {
        let target = Location::new(&status.node, &status.path).to_string();
        let message = format!("moving the volume from {} to its standby on {}", group.source(), status.node);
        events.push(Action::Record(Event::normal(member.subject(), reason, &message)));
        let status = Status {
            state: State::Switching,
            message,
            failure: String::new(),
            switch: Some(switch.clone()),
            ..status
        };
        writes.push(
            member.write(annotate(json!({AHEAD: null, TARGET: target, STARTED: id, RENEWED: null})), &status),
        );
    }
    [writes, events].concat()
}

/// Ends a request without a switch.
pub(super) fn refuse(group: &Group, statuses: Vec<Status>, cause: &str) -> Vec<Action> {
    let write = |(member, status): (&Member, Status)| {
        [
            member.write(annotate(json!({REQUEST: null})), &Status { failure: cause.to_owned(), ..status }),
            failed(member, cause),
        ]
    };
    group.members.iter().zip(statuses).flat_map(write).collect()
}

/// Commits a switch, takes it back, or waits.
pub(super) fn advance(
    facts: &Facts,
    group: &Group,
    fit: &Fit<'_>,
    switch: &Switch,
    unchanged_for: Duration,
) -> Vec<Action> {
    let (source, target) = (group.source(), group.standby().unwrap_or_default());
    let is_failover = matches!(switch.step, Step::FailOver(_));
    let request = trigger::request(group).and_then(Result::ok);
    if group.members.iter().any(|member| has_switched(facts, member, switch)) {
        return commit(facts, group, switch);
    }
    let is_overtaken = !is_failover && request.as_ref().is_some_and(|it| it.is_failover);
    if !group.members.iter().all(|member| is_held(member, switch)) || is_overtaken {
        return take_back(group, switch, None);
    }
    if switch.is_requested && request.is_none() {
        return take_back(group, switch, Some("the request was withdrawn"));
    }
    if let Some(cause) = outdated(facts, group) {
        return take_back(group, switch, Some(&cause));
    }
    let report = facts.report(target, &group.name);
    let has_moment = report.is_some_and(|report| group.moment(report).is_some());
    let running = group.writers().find(|pod| !is_failover && !pod.terminating);
    if has_moment && report.is_some_and(|it| it.done.as_ref() == Some(&switch.step)) && running.is_none() {
        return commit(facts, group, switch);
    }
    let is_far = !has_moment || report.is_some_and(|report| report.is_behind);
    let can_stay = || trigger::waiting(group).next().is_some() && fit.check(source).is_ok();
    let is_terminating = !is_failover && running.is_none() && group.writers().next().is_some();
    let cause = if !facts.answers(target) {
        format!("the standby's node {target} does not answer")
    } else if !is_failover && !facts.answers(source) {
        format!("the volume's node {source} does not answer")
    } else if !is_failover && !switch.is_requested && is_far && can_stay() {
        format!("the standby was behind, and {source} can run the pod again")
    } else if unchanged_for < STALL_TIMEOUT || is_terminating {
        return Vec::new();
    } else if let Some(pod) = running {
        format!("the pod {} has not ended", pod.key())
    } else {
        let message = report.map(|it| it.message.as_str()).filter(|it| !it.is_empty());
        format!(
            "{target} made no progress for {} s: {}",
            STALL_TIMEOUT.as_secs(),
            message.unwrap_or("see its agent's log")
        )
    };
    take_back(group, switch, Some(&cause))
}

/// Whether a volume has this switch's generation, be it only on the nodes because the servers were restored since.
fn has_switched(facts: &Facts, member: &Member, switch: &Switch) -> bool {
    let status = &member.status;
    let recorded = facts.newest(member.name()).filter(|newest| newest.number == switch.generation);
    (status.switch.is_none() && status.generation == switch.generation)
        || recorded.is_some_and(|it| it.location() == Location::new(&status.node, &status.path))
}

/// Whether a volume has kept new pods away since this switch began. A command can take that over, or end it.
fn is_held(member: &Member, switch: &Switch) -> bool {
    member.status.switch.as_ref() == Some(switch)
        && member.status.generation == member.generation
        && has_hold(member, switch)
}

fn has_hold(member: &Member, switch: &Switch) -> bool {
    let (Step::HandOver(id) | Step::FailOver(id)) = &switch.step else { return false };
    let annotations = &member.volume.annotations;
    annotations.contains_key(TARGET) && annotations.get(STARTED) == Some(id)
}

fn commit(facts: &Facts, group: &Group, switch: &Switch) -> Vec<Action> {
    let (source, target) = (group.source(), group.standby().unwrap_or_default());
    let is_failover = matches!(switch.step, Step::FailOver(_));
    let metadata = ObjectMeta { name: Some(target.to_owned()), ..ObjectMeta::default() };
    let node =
        facts.node(target).map_or(Node { metadata, spec: None, status: None }, |it| it.identity.clone());
    // The pods go first, because afterwards nothing says that they are in the way.
    let stranded = group.on_source().filter(|pod| is_failover && (!pod.terminal || pod.terminating));
    let mut writes = Vec::from_iter(stranded.map(|pod| Action::DeleteAtOnce(pod.reference.clone())));
    let mut events = Vec::new();
    for member in group.members.iter().filter(|member| member.status.switch.is_some()) {
        if !is_held(member, switch) {
            writes.push(release(member, switch, None));
            continue;
        }
        let placement = member.volume.placement();
        let old_path = placement.location().path.to_owned();
        let mut patch = placement.switch(&node, &member.status.path, switch.generation);
        patch["metadata"]["annotations"][REQUEST] = Value::Null;
        let mut status = Status {
            group: group.name.clone(),
            generation: switch.generation,
            max_loss_seconds: member.status.max_loss_seconds,
            ..Status::default()
        };
        if is_failover {
            let reported =
                facts.report(target, &group.name).filter(|it| it.done.as_ref() == Some(&switch.step));
            let moment = reported.and_then(|it| it.moment).or(member.status.moment).unwrap_or_default();
            let message = format!(
                "the standby on {target} is now the volume, with all that was written before {moment:.0}. Later \
                 writes are only in {source}:{old_path}, which is kept"
            );
            let mut diverged = Diverged::of(&member.volume.annotations);
            diverged.retain(|it| it.node != source || it.path != old_path);
            diverged.push(Diverged { node: source.to_owned(), path: old_path, moment });
            patch["metadata"]["annotations"][DIVERGED] = json!(json!(diverged).to_string());
            events.push(Action::Record(Event::warning(member.subject(), "FailedOver", message)));
        } else {
            // An imported directory is its owner's, and stays as it is.
            (status.node, status.state, status.is_returned) =
                (source.to_owned(), State::Copying, placement.is_provisioned());
            status.path = if status.is_returned { old_path } else { String::new() };
            let message = format!("the volume is now on {target}, and its standby on {source}");
            events.push(Action::Record(Event::normal(member.subject(), "HandedOver", message)));
        }
        writes.push(member.write(patch, &status));
    }
    [writes, events].concat()
}

/// With a `cause` the switch has failed, and so has a request for it. Without one it may begin again at once.
fn take_back(group: &Group, switch: &Switch, cause: Option<&str>) -> Vec<Action> {
    let members = || group.members.iter().filter(|member| member.status.switch.is_some());
    let events = members().filter_map(|member| Some(failed(member, cause?)));
    members().map(|member| release(member, switch, cause)).chain(events).collect()
}

fn release(member: &Member, switch: &Switch, cause: Option<&str>) -> Action {
    let mut annotations =
        if has_hold(member, switch) { json!({TARGET: null, STARTED: null}) } else { json!({}) };
    if cause.is_some() && switch.is_requested {
        annotations[REQUEST] = Value::Null;
    }
    let failure = cause.unwrap_or_default().to_owned();
    let status = Status {
        state: State::Behind,
        message: String::new(),
        failure,
        switch: None,
        ..member.status.clone()
    };
    member.write(annotate(annotations), &status)
}

fn failed(member: &Member, cause: &str) -> Action {
    let message = format!("the volume stays on {}: {cause}", member.node());
    Action::Record(Event::warning(member.subject(), "SwitchFailed", message))
}

fn annotate(annotations: Value) -> Value {
    json!({"metadata": {"annotations": annotations}})
}
