//! The status of a group's volumes while no switch is under way. It claims only what the standby's node has reported of
//! their present generation.

use std::collections::BTreeSet;

use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::local_path::standby::{MAX_LOSS, State, Status};
use litek8s_protocol::local_path::transfer::Location;

use super::choice;
use super::facts::Facts;
use super::fit::Fit;
use super::group::{Group, Member};

/// For each member. `node` is the standby's, or why there is none.
pub(super) fn of(facts: &Facts, group: &Group, fit: &Fit<'_>, node: Result<&str, String>) -> Vec<Status> {
    let (state, moment, message) = match &node {
        Ok(node) => progress(facts, group, node),
        Err(cause) => (State::Pending, None, cause.clone()),
    };
    let node = node.ok();
    let shared = Status {
        group: group.name.clone(),
        node: node.unwrap_or_default().to_owned(),
        state,
        moment,
        message,
        obstacle: obstacle(facts, group, fit, node).unwrap_or_default(),
        pods: pods(facts, group),
        ..Status::default()
    };
    let own = |member: &Member| {
        let mut status = Status {
            generation: member.generation,
            max_loss_seconds: member.wish.max_loss_seconds,
            failure: member.status.failure.clone(),
            ..shared.clone()
        };
        match node.map(|node| place(facts, group, member, node)) {
            Some(Ok(place)) => (status.path, status.is_returned) = place,
            Some(Err(cause)) => (status.state, status.moment, status.message) = (State::Pending, None, cause),
            None => {}
        }
        status
    };
    group.members.iter().map(own).collect()
}

/// A standby's entry, and whether it is made from the directory that is there.
fn place(facts: &Facts, group: &Group, member: &Member, node: &str) -> Result<(String, bool), String> {
    let Status { path, is_returned, .. } = &member.status;
    if member.status.group == group.name && member.status.node == node && !path.is_empty() {
        if member.status.generation == member.generation {
            return Ok((path.clone(), *is_returned));
        }
        if !choice::is_taken(facts, member, Location::new(node, path)) {
            return Ok((path.clone(), false));
        }
    }
    Ok((choice::new_entry(facts, member, node)?, false))
}

fn progress(facts: &Facts, group: &Group, node: &str) -> (State, Option<Timestamp>, String) {
    if let Some(message) = outdated(facts, group) {
        return (State::Behind, None, message);
    }
    let (source, report) = (group.source(), facts.report(node, &group.name));
    let moment = report.and_then(|report| group.moment(report));
    let message = report.map(|report| report.message.clone()).unwrap_or_default();
    let (state, message) = match report {
        _ if !facts.answers(node) => (State::Unknown, format!("the standby's node {node} does not answer")),
        _ if !facts.answers(source) => (State::Behind, format!("the volume's node {source} does not answer")),
        Some(report) if report.is_behind => (State::Behind, message),
        Some(report) if moment.is_some() && report.is_idle => (State::Idle, String::new()),
        Some(_) if moment.is_some() => (State::Following, String::new()),
        Some(_) | None => (State::Copying, message),
    };
    (state, moment, message)
}

/// What to say if the nodes know of a later move than the store does.
pub(super) fn outdated(facts: &Facts, group: &Group) -> Option<String> {
    group.members.iter().find_map(|member| {
        let (key, newer) = (&member.key, facts.newer_copy(&member.volume)?.location());
        Some(format!(
            "the newest data of {key} is at {newer}, which its PersistentVolume does not know: run `litek8s \
             volume rebind {key}`"
        ))
    })
}

fn obstacle(facts: &Facts, group: &Group, fit: &Fit<'_>, node: Option<&str>) -> Option<String> {
    let limited = group.members.iter().find(|it| it.wish.max_loss_seconds.is_some());
    let unlimited = group.members.iter().find(|it| it.wish.max_loss_seconds.is_none());
    let partly_limited = limited.zip(unlimited).map(|(limited, unlimited)| {
        let (limited, unlimited) = (&limited.key, &unlimited.key);
        format!("there is no automatic failover, because {limited} shares a pod with {unlimited}: set {MAX_LOSS} on both")
    });
    (group.members.iter().find_map(|it| it.wish.error.clone()))
        .or_else(|| choice::objection(facts, group, node?))
        .or_else(|| fit.obstacle(node.filter(|node| facts.answers(node))?))
        .or(partly_limited)
}

/// The pods that may be writing. That of a silent node is not forgotten with its object, which anybody can delete by force.
fn pods(facts: &Facts, group: &Group) -> Vec<String> {
    if group.members.iter().any(|it| it.wish.max_loss_seconds.is_none()) {
        return Vec::new();
    }
    let earlier =
        group.members.iter().flat_map(|it| &it.status.pods).filter(|_| !facts.answers(group.source()));
    let all = BTreeSet::from_iter(group.writers().map(|pod| &pod.reference.uid).chain(earlier));
    all.into_iter().cloned().collect()
}
