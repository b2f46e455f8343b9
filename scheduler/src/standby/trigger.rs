//! When a standby is to become the volume, and why it may not. It never ends a pod for a handover, so evictions and their
//! PodDisruptionBudgets alone decide when an application stops.

use litek8s_protocol::fence::ANNOTATION_FENCE;
use litek8s_protocol::local_path::standby::{self, MAX_LOSS, REQUEST, Request, Status};
use litek8s_protocol::local_path::transfer::{AHEAD, Location, OBSOLETE, TARGET};

use super::facts::Facts;
use super::fit::Fit;
use super::group::Group;
use super::status::outdated;
use crate::pod::PodInfo;

/// The request on any of the volumes. A failover goes first.
pub(super) fn request(group: &Group) -> Option<Result<Request, String>> {
    let texts = group.members.iter().filter_map(|member| member.volume.annotations.get(REQUEST));
    let parse = |text: &String| {
        serde_json::from_str::<Request>(text)
            .map_err(|error| format!("the annotation {REQUEST} is invalid: {error}"))
    };
    texts.map(parse).max_by_key(|request| request.as_ref().is_ok_and(|it| it.is_failover))
}

/// Whether a request can be met. `status` is that of any member.
pub(super) fn check_request(
    facts: &Facts,
    group: &Group,
    fit: &Fit<'_>,
    status: &Status,
    request: &Request,
) -> Result<(), String> {
    if status.node.is_empty() {
        return Err(format!("there is no standby: {}", status.message));
    }
    if status.node != request.node {
        return Err(format!("the standby is on {}, and not on {}", status.node, request.node));
    }
    // A pod that is tied to a dead node is no reason to refuse: its owner can change that afterwards.
    if request.is_failover {
        check_failover(facts, group, status)
    } else {
        check_handover(facts, group, fit, status)
    }
}

/// Whether the pods are leaving the volumes' node or cannot come to it, and can follow them to the standby.
pub(super) fn is_handover_due(facts: &Facts, group: &Group, fit: &Fit<'_>, status: &Status) -> bool {
    let is_cordoned = facts.node(group.source()).is_some_and(|node| node.unschedulable);
    let is_drained = is_cordoned && group.on_source().any(|pod| pod.terminating);
    let is_rejected = || waiting(group).next().is_some() && fit.check(group.source()).is_err();
    // A template with `nodeName` sends its pods back to the node that was drained.
    let waits_at_standby =
        |pod: &PodInfo| pod.node.as_ref() == Some(&status.node) && !pod.terminal && !pod.terminating;
    group.writers().all(|pod| pod.terminating)
        && (is_drained || is_rejected() || group.pods.iter().any(|pod| waits_at_standby(pod)))
        && check_handover(facts, group, fit, status).is_ok()
}

/// The pods for which the scheduler has found no node, and is making no room.
pub(super) fn waiting(group: &Group) -> impl Iterator<Item = &PodInfo> {
    let pods = group.pods.iter().map(|pod| &**pod);
    pods.filter(|pod| {
        pod.pending.as_ref().is_some_and(|it| it.message.is_some() && it.nominated_node.is_none())
    })
}

/// Whether the fence has stopped the pods, and the loss is within the owner's limit. Fails with what is in the way, if the
/// owner has asked for automatic failovers and the volumes' node is silent.
pub(super) fn is_failover_due(
    facts: &Facts,
    group: &Group,
    fit: &Fit<'_>,
    status: &Status,
) -> Result<bool, String> {
    let source = group.source();
    let limit = group.members.iter().map(|member| member.wish.max_loss_seconds).min().flatten();
    let Some(limit) = limit.filter(|_| !facts.answers(source) && !status.node.is_empty()) else {
        return Ok(false);
    };
    if !group.pods.iter().any(|pod| !pod.terminal) {
        return Ok(false);
    }
    let lease = facts.leases.get(source);
    let is_released = |uid: &String| lease.is_some_and(|lease| lease.released.contains(uid));
    let last_renewal = lease.and_then(|lease| lease.last_renewal);
    let Some(last_renewal) =
        last_renewal.filter(|_| !status.pods.is_empty() && status.pods.iter().all(is_released))
    else {
        return Err(format!(
            "no fence has confirmed that the pods on {source} have stopped, which takes 30 s and needs {ANNOTATION_FENCE}=true on them"
        ));
    };
    check_failover(facts, group, status)?;
    let loss =
        status.moment.map_or(f64::MAX, |moment| standby::loss(moment, last_renewal).as_secs_f64().ceil());
    if loss > limit as f64 {
        return Err(format!("it could lose the writes of {loss} s, and {MAX_LOSS} allows {limit} s"));
    }
    fit.obstacle(&status.node).map_or(Ok(true), Err)
}

fn check_handover(facts: &Facts, group: &Group, fit: &Fit<'_>, status: &Status) -> Result<(), String> {
    check_switch(facts, group, status, &[TARGET, AHEAD])?;
    if !facts.answers(group.source()) {
        return Err(format!("the volume's node {} does not answer", group.source()));
    }
    fit.obstacle(&status.node).map_or(Ok(()), Err)
}

/// A move that has not stopped the pods yet cannot end without their node, so it is no obstacle.
fn check_failover(facts: &Facts, group: &Group, status: &Status) -> Result<(), String> {
    check_switch(facts, group, status, &[TARGET])?;
    status
        .moment
        .map(drop)
        .ok_or_else(|| format!("the standby on {} has no complete copy of the present data", status.node))
}

fn check_switch(facts: &Facts, group: &Group, status: &Status, moves: &[&str]) -> Result<(), String> {
    let node = &status.node;
    if !facts.answers(node) {
        return Err(format!("the standby's node {node} does not answer"));
    }
    outdated(facts, group).map_or(Ok(()), Err)?;
    for member in &group.members {
        let (key, annotations) = (&member.key, &member.volume.annotations);
        if moves.iter().any(|it| annotations.contains_key(*it)) {
            return Err(format!(
                "{key} is being moved: finish that, or run `litek8s volume move {key} --cancel`"
            ));
        }
        if annotations.get(OBSOLETE).and_then(|it| Location::parse(it)).is_some_and(|it| it.node == node) {
            return Err(format!("{node} is still deleting an earlier copy of {key}"));
        }
    }
    Ok(())
}
