//! Makes sure that each eligible node has a pod of the DaemonSet and no other node has one.

use super::{BURST, Daemons, delete};
use crate::action::{Action, Decision};
use crate::facts::Facts;
use crate::pod::{Phase, Pod};

/// The creations and deletions that give every node its pods.
pub(super) fn settle(facts: &Facts<'_>, daemons: &Daemons<'_>) -> Decision {
    let mut decision = Decision::nothing();
    let (mut missing, mut surplus) = (Vec::new(), Vec::new());
    for node in daemons.nodes.placements() {
        let pods = daemons.on(node.name());
        match daemons.fits(node) {
            (true, _) if pods.is_empty() => missing.push(node.name()),
            (wanted, true) => {
                let running = running(facts, pods, &mut surplus, &mut decision);
                if !daemons.surges() {
                    surplus.extend(running.into_iter().skip(1));
                } else if running.is_empty() && wanted && pods.iter().all(|p| p.object.meta.is_terminating())
                {
                    missing.push(node.name());
                } else if running.len() > 1 {
                    surplus.extend(superseded(facts, daemons, running));
                }
            }
            (_, false) => surplus.extend(pods.iter().filter(|pod| !pod.object.meta.is_terminating())),
        }
    }
    // A pod that is not scheduled and whose node is gone would never be ended by a kubelet, so it is deleted here.
    let lost =
        daemons.pods.iter().filter(|(name, _)| daemons.nodes.get(name).is_none()).flat_map(|(_, pods)| pods);
    surplus.extend(lost.filter(|pod| pod.node_name.is_empty() && !pod.object.meta.is_terminating()));
    let created = missing.into_iter().take(BURST).map(|node| daemons.create(node));
    let deleted = surplus.into_iter().take(BURST).map(delete);
    decision.actions = created.chain(deleted).collect::<Vec<Action>>();
    decision
}

/// The node's pods that run or will run. Pods that have ended are added to `surplus`.
fn running<'p, 'a>(
    facts: &Facts<'_>,
    pods: &'p [Pod<'a>],
    surplus: &mut Vec<&'p Pod<'a>>,
    decision: &mut Decision,
) -> Vec<&'p Pod<'a>> {
    let mut running = Vec::new();
    for pod in pods.iter().filter(|pod| !pod.object.meta.is_terminating()) {
        match pod.phase {
            Phase::Failed => match pod.kept_until(facts.now) {
                Some(at) => decision.requeue(at),
                None => surplus.push(pod),
            },
            Phase::Succeeded => surplus.push(pod),
            Phase::Pending | Phase::Running | Phase::Unknown | Phase::Unset => running.push(pod),
        }
    }
    running
}

/// The surplus pods in an update with surge: the oldest pod of the new template may run beside the oldest of the old
/// template, until the new one is available or the old one is not ready.
fn superseded<'p, 'a>(
    facts: &Facts<'_>,
    daemons: &Daemons<'_>,
    running: Vec<&'p Pod<'a>>,
) -> Vec<&'p Pod<'a>> {
    let (new, old): (Vec<_>, Vec<_>) = running.into_iter().partition(|pod| daemons.is_updated(pod));
    let mut surplus: Vec<_> = new.iter().skip(1).chain(old.iter().skip(1)).copied().collect();
    if let (Some(new), Some(old)) = (new.first(), old.first())
        && (!old.is_ready() || daemons.is_available(new, facts.now))
    {
        surplus.push(old);
    }
    surplus
}
