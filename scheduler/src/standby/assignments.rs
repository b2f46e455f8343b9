//! The assignments on a Node. They follow from the stored status of the volumes, and never from a decision that is not
//! stored yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litek8s_protocol::local_path::standby::node::{self, ASSIGNMENT_PREFIX, Assignment, Step};
use litek8s_protocol::local_path::transfer::Location;
use serde_json::{Map, json};

use super::facts::Facts;
use super::group::{Group, Member};
use crate::Action;
use crate::node::NodeInfo;

pub(super) fn decide(facts: &Facts, groups: &BTreeMap<String, Arc<Group>>, node: &NodeInfo) -> Vec<Action> {
    let is_here = |group: &Group| group.source() == node.name() || group.standby() == Some(node.name());
    let own = groups.values().filter(|group| is_here(group)).map(|group| &group.name);
    let mut annotations = Map::new();
    for name in BTreeSet::from_iter(own.chain(node.assignments.keys())) {
        let (group, present) = (groups.get(name), node.assignments.get(name));
        if group.is_some_and(|group| !group.is_settled()) {
            continue;
        }
        let desired = group.filter(|group| is_here(group)).and_then(|group| assignment(group));
        let next = next(facts, node.name(), name, present, desired);
        if next.as_ref() != present {
            annotations
                .insert(format!("{ASSIGNMENT_PREFIX}{name}"), json!(next.map(|it| json!(it).to_string())));
        }
    }
    if annotations.is_empty() {
        return Vec::new();
    }
    vec![Action::patch(&node.reference, json!({"metadata": {"annotations": annotations}}))]
}

fn assignment(group: &Group) -> Option<Assignment> {
    let member = |member: &Member| node::Member {
        name: member.name().to_owned(),
        claim: member.key.to_string(),
        generation: member.generation,
        source_path: member.volume.placement().location().path.to_owned(),
        target_path: member.status.path.clone(),
        is_returned: member.status.is_returned,
        max_loss_seconds: member.status.max_loss_seconds,
    };
    Some(Assignment {
        source: group.source().to_owned(),
        target: group.standby()?.to_owned(),
        volumes: group.members.iter().map(member).collect(),
        step: group.switch().map(|switch| switch.step.clone()).unwrap_or_default(),
    })
}

/// A node that is no longer the target deletes its copies first. It keeps them while they may be all that is left.
fn next(
    facts: &Facts,
    node: &str,
    group: &str,
    present: Option<&Assignment>,
    desired: Option<Assignment>,
) -> Option<Assignment> {
    let Some(present) = present.filter(|it| it.target == node) else { return desired };
    if present.step == Step::Discard {
        return if facts.has_discarded(node, group) { desired } else { Some(present.clone()) };
    }
    let volumes = &facts.cluster.storage.volumes;
    let mut existing = present.volumes.iter().filter_map(|it| Some((it, volumes.get(it.name.as_str())?)));
    let has_become_volume = existing
        .clone()
        .any(|(it, volume)| volume.placement().location() == Location::new(node, &it.target_path));
    if has_become_volume || desired.as_ref().is_some_and(|it| it.target == node) {
        desired
    } else if existing.all(|(_, volume)| facts.is_intact(volume)) {
        Some(Assignment { step: Step::Discard, ..present.clone() })
    } else {
        Some(present.clone())
    }
}
