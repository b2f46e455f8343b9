//! The node of a group's standby, and each volume's entry there.
//!
//! A choice is kept, because another node means a full copy. It is never changed while the volumes' own node is silent or
//! lacks them, because the standby may then be the only copy.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use litek8s_podspec::quantity;
use litek8s_protocol::local_path::standby::{ANNOTATION, Diverged};
use litek8s_protocol::local_path::transfer::{Location, OBSOLETE};
use litek8s_protocol::local_path::{CLASS, entry, numbered_entry};

use super::facts::Facts;
use super::fit::Fit;
use super::group::{Group, Member};
use super::wish::Place;
use crate::binder::local_path::is_new;
use crate::filter::HARD_EFFECTS;
use crate::node::NodeInfo;

/// How long a standby's node may be away before another one takes its place. A reboot or a repair takes less.
const REPLACE_AFTER: SignedDuration = SignedDuration::from_mins(30);

/// The standby's node, or why there is none.
pub(super) fn node<'a>(
    facts: &'a Facts,
    group: &'a Group,
    fit: &Fit<'_>,
    time: Timestamp,
) -> Result<&'a str, String> {
    let present = group.standby().or_else(|| reporting(facts, group)).filter(|node| *node != group.source());
    let Some(present) = present else { return new_node(facts, group, fit) };
    if !group.members.iter().all(|member| facts.is_intact(&member.volume)) {
        return Ok(present);
    }
    if facts.node(present).is_none() {
        return new_node(facts, group, fit);
    }
    let is_due = match named(group) {
        Ok(Some(named)) => named != present,
        Ok(None) => {
            facts.silent_since(present).is_some_and(|since| time.duration_since(since) >= REPLACE_AFTER)
        }
        Err(_) => false,
    };
    Ok(if is_due { new_node(facts, group, fit).unwrap_or(present) } else { present })
}

/// Why the standby is not on the node that the owner has named.
pub(super) fn objection(facts: &Facts, group: &Group, standby: &str) -> Option<String> {
    match named(group) {
        Ok(named) => check(facts, group, facts.node(named.filter(|it| *it != standby)?)?).err(),
        Err(error) => Some(error),
    }
}

/// A node that has a standby of which the store knows nothing, as after a restore of the servers.
fn reporting<'a>(facts: &'a Facts, group: &Group) -> Option<&'a str> {
    let has_it = |node: &&str| facts.report(node, &group.name).is_some_and(|it| group.moment(it).is_some());
    facts.cluster.hosts().map(|host| host.node.name()).find(has_it)
}

/// The node that the annotations name. After a handover the volumes are on that node, and it then counts as none.
fn named(group: &Group) -> Result<Option<&str>, String> {
    let mut names = BTreeSet::new();
    for member in &group.members {
        match &member.wish.place {
            Place::Node(name) if name != group.source() => drop(names.insert(name.as_str())),
            Place::Invalid => return Err(member.wish.error.clone().unwrap_or_default()),
            Place::Node(_) | Place::Anywhere | Place::Nowhere => {}
        }
    }
    if names.len() > 1 {
        let names = Vec::from_iter(names).join(" and ");
        return Err(format!(
            "the PVCs of one pod share a standby, but their annotations {ANNOTATION} name {names}: name only one node"
        ));
    }
    Ok(names.pop_first())
}

fn new_node<'a>(facts: &'a Facts, group: &Group, fit: &Fit<'_>) -> Result<&'a str, String> {
    let (source, named) = (group.source(), named(group)?);
    if !facts.answers(source) {
        return Err(format!("the volume's node {source} does not answer"));
    }
    if !facts.node(source).is_some_and(|node| node.keeps_standbys) {
        return Err(format!("the agent of the volume's node {source} cannot send a standby: upgrade it"));
    }
    if let Some(member) = group.members.iter().find(|member| is_new(&member.volume)) {
        return Err(format!("no container has mounted {} yet", member.key));
    }
    if let Some(node) = named.and_then(|name| facts.node(name)) {
        return check(facts, group, node).map(|()| node.name());
    }
    let (mut suitable, mut objections) = (Vec::new(), Vec::new());
    for node in facts.cluster.hosts().map(|host| host.node).filter(|node| node.name() != source) {
        let can_run = || match fit.check(node.name()) {
            Err(rejection) => {
                Err(format!("the pod cannot run on {} ({})", node.name(), rejection.reasons.join(", ")))
            }
            Ok(()) if node.unschedulable => Err(format!("{} is cordoned", node.name())),
            Ok(()) => Ok(()),
        };
        match check(facts, group, node).and_then(|()| can_run()) {
            Ok(()) => suitable.push(node),
            Err(objection) => objections.push(objection),
        }
    }
    let best = suitable.into_iter().min_by_key(|node| Reverse(rank(facts, group, node)));
    best.map(NodeInfo::name).ok_or_else(|| summary(&objections))
}

fn summary(objections: &[String]) -> String {
    const SHOWN: usize = 3;
    if objections.is_empty() {
        return "a standby needs a second node".to_owned();
    }
    let shown = objections[..objections.len().min(SHOWN)].join("; ");
    let more = if objections.len() > SHOWN { "; and so on" } else { "" };
    format!(
        "no node is suitable: {shown}{more}. To keep a copy on a node that cannot run the pod, name it in {ANNOTATION}"
    )
}

/// Whether a node can keep the standby at all.
fn check(facts: &Facts, group: &Group, node: &NodeInfo) -> Result<(), String> {
    let name = node.name();
    if !facts.answers(name) {
        return Err(format!("{name} does not answer"));
    }
    if !node.keeps_standbys {
        return Err(format!("{name} has no agent that can keep a standby"));
    }
    group.members.iter().try_for_each(|member| folder(facts, member, node).map(drop))
}

/// Higher is better. Room is only a preference, because the nodes' figures are approximate.
fn rank(facts: &Facts, group: &Group, node: &NodeInfo) -> impl Ord + use<> {
    let used = |member: &Member| {
        let measured = facts.node(group.source()).and_then(|it| it.space.used.get(member.name()).copied());
        measured.unwrap_or_else(|| u64::try_from(quantity::units(&member.volume.size)).unwrap_or(0))
    };
    let needed = group.members.iter().map(used).fold(0, u64::saturating_add);
    let rooms = group.members.iter().filter_map(|member| room(node, folder(facts, member, node).ok()?));
    let room = rooms.min();
    let is_open = !node.taints.iter().any(|taint| HARD_EFFECTS.contains(&taint.effect.as_str()));
    let standbys = node.assignments.values().filter(|it| it.target == node.name()).count();
    let is_near = facts.share_a_lan(group.source(), node.name());
    (room.is_none_or(|room| room >= needed), is_near, is_open, Reverse(standbys), room)
}

fn room(node: &NodeInfo, folder: &str) -> Option<u64> {
    node.space.disk(folder).map(|disk| disk.room)
}

/// Of the folders that the volume's class may use on a node, the one with the most room.
fn folder<'a>(facts: &'a Facts, member: &Member, node: &'a NodeInfo) -> Result<&'a str, String> {
    let (storage, name) = (&facts.cluster.storage, node.name());
    let own = node.local_path.directory.as_deref().ok_or_else(|| format!("{name} has no local volumes"))?;
    let class = member.claim.as_ref().map(|it| it.class_name()).filter(|it| !it.is_empty()).unwrap_or(CLASS);
    let node_path = storage.classes.get(class).and_then(|class| class.node_path.as_deref());
    let folders =
        storage.local_path_config().folders(class, node_path, name, own).map_err(|it| it.to_string())?;
    Ok(folders.into_iter().min_by_key(|it| Reverse(room(node, it).unwrap_or(u64::MAX))).unwrap_or(own))
}

/// Whether a node has, or may have, another copy at an entry.
pub(super) fn is_taken(facts: &Facts, member: &Member, copy: Location<'_>) -> bool {
    let annotations = &member.volume.annotations;
    facts.node(copy.node).is_some_and(|node| node.local_path.inventory.entries.contains_key(copy.path))
        || annotations.get(OBSOLETE).and_then(|it| Location::parse(it)) == Some(copy)
        || Diverged::of(annotations).iter().any(|it| Location::new(&it.node, &it.path) == copy)
}

/// A vacant entry for a volume's standby.
pub(super) fn new_entry(facts: &Facts, member: &Member, node: &str) -> Result<String, String> {
    let info = facts.node(node).ok_or_else(|| format!("there is no node {node}"))?;
    let (folder, volume, key) = (folder(facts, member, info)?, member.name(), &member.key);
    let numbered = (2..).map(|number| numbered_entry(folder, volume, &key.namespace, &key.name, number));
    let mut all = std::iter::once(entry(folder, volume, &key.namespace, &key.name)).chain(numbered);
    Ok(all.find(|path| !is_taken(facts, member, Location::new(node, path))).unwrap_or_default())
}
