//! Which policy is on which node, which sets a node therefore needs, and how far a policy is in force.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litek8s_crds::policy::{Id, Members, PolicyRef};

use super::Compiler;
use super::index::{Change, Group, NO_NODE};
use super::lower::Lowered;
use super::parts::{Content, Item, Part};
use crate::{Problem, domain_names};

/// How far a policy is in force.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyStatus {
    /// The `metadata.generation` that this is about.
    pub generation: i64,
    /// Whether it is in audit mode.
    pub audit: bool,
    /// How many pods it selects.
    pub pods: usize,
    /// How many nodes have such a pod.
    pub nodes: usize,
    /// How many of them have acknowledged it.
    pub in_force: usize,
    /// Why it is not enforced as it is written.
    pub problems: Vec<Problem>,
    /// What those of its nodes say that failed to load it, by node.
    pub errors: BTreeMap<String, String>,
}

#[derive(Debug)]
pub(super) struct Compiled {
    lowered: Arc<Lowered>,
    /// Its namespace and name, which choose its shard.
    pub(super) key: String,
    /// The policy, and the names of its domain sets.
    pub(super) items: Vec<Arc<Item>>,
    generation: i64,
    nodes: BTreeSet<String>,
}

impl Compiled {
    pub(super) fn governs_egress(&self) -> bool {
        self.lowered.policy.egress.is_some()
    }
}

impl Compiler {
    /// The status of a policy, if it exists.
    pub fn status(&self, policy: &PolicyRef) -> Option<PolicyStatus> {
        let Compiled { lowered, generation, nodes, .. } = self.policies.get(policy)?;
        let mut status = PolicyStatus {
            generation: *generation,
            audit: lowered.policy.audit,
            nodes: nodes.len(),
            problems: lowered.problems.clone(),
            ..PolicyStatus::default()
        };
        for node in nodes {
            status.pods += self.index.group(lowered.policy.subjects, node).map_or(0, Group::size);
            let Some(view) = self.views.get(node) else { continue };
            if view.policies.get(policy).is_some_and(|&since| since <= view.ledger.loaded()) {
                status.in_force += 1;
            } else if let Some(error) = view.ledger.error() {
                status.errors.insert(node.clone(), error.clone());
            }
        }
        if !lowered.domain_sets.is_empty() {
            status.problems.extend(domain_names::problem(nodes, &self.without_domain_names));
        }
        Some(status)
    }

    /// Records why a node cannot enforce domain names, or that it can.
    pub(super) fn set_domain_name_obstacle(&mut self, node: &str, obstacle: Option<&'static str>) {
        let before = match obstacle {
            Some(why) => self.without_domain_names.insert(node.to_owned(), why),
            None => self.without_domain_names.remove(node),
        };
        if before != obstacle {
            let affected = self.policies.iter().filter(|(_, policy)| !policy.lowered.domain_sets.is_empty());
            self.status_changes.extend(affected.map(|(source, _)| source.clone()));
        }
    }

    pub(super) fn put_policy(&mut self, lowered: Lowered, generation: i64) {
        let (source, subjects) = (lowered.policy.source.clone(), lowered.policy.subjects);
        if let Some(known) = self.policies.get_mut(&source).filter(|known| *known.lowered == lowered) {
            if std::mem::replace(&mut known.generation, generation) != generation {
                self.status_changes.insert(source);
            }
            return;
        }
        // The new sets come first, so that those which the old version shares are not filled again.
        lowered.sets.iter().for_each(|(&id, definition)| self.index.acquire(id, definition));
        self.drop_policy(&source);
        let names = lowered.domain_sets.iter().map(|(&set, names)| {
            Content::Members(Members {
                set,
                port: None,
                pods: names.iter().cloned().collect(),
                addresses: Vec::new(),
            })
        });
        let items =
            [Content::Policy(lowered.policy.clone())].into_iter().chain(names).map(Item::new).collect();
        let compiled = Compiled {
            lowered: Arc::new(lowered),
            key: source.to_string(),
            items,
            generation,
            nodes: BTreeSet::new(),
        };
        self.policies.insert(source.clone(), compiled);
        self.subjects.entry(subjects).or_default().insert(source.clone());
        for node in self.index.nodes_of(subjects).filter(|node| *node != NO_NODE).cloned().collect::<Vec<_>>()
        {
            self.assign(&source, &node);
        }
        self.status_changes.insert(source);
    }

    pub(super) fn drop_policy(&mut self, source: &PolicyRef) {
        for node in self.policies.get(source).map(|known| known.nodes.clone()).unwrap_or_default() {
            self.unassign(source, &node);
        }
        let Some(Compiled { lowered, .. }) = self.policies.remove(source) else { return };
        remove_from(&mut self.subjects, lowered.policy.subjects, source);
        lowered.sets.keys().for_each(|&id| self.index.release(id));
        self.status_changes.insert(source.clone());
    }

    /// Passes the changes of sets on to the nodes that they concern.
    pub(super) fn propagate(&mut self) {
        let mut outdated = BTreeSet::new();
        let changes = self.index.take_changes();
        for Change { set, node, has_addresses } in &changes {
            if node != NO_NODE {
                let has_members = self.index.group(*set, node).is_some();
                for source in self.subjects.get(set).cloned().unwrap_or_default() {
                    if has_members {
                        self.assign(&source, node)
                    } else {
                        self.unassign(&source, node)
                    }
                    self.status_changes.insert(source);
                }
                self.invalidate(node, Part::Pods);
            }
            if *has_addresses {
                outdated
                    .extend(self.readers.get(set).into_iter().flatten().map(|reader| (reader.clone(), node)));
            }
        }
        for (reader, node) in outdated {
            self.invalidate_peers(&reader, node);
        }
    }

    fn assign(&mut self, source: &PolicyRef, node: &str) {
        let Some(compiled) = self.policies.get_mut(source) else { return };
        if !compiled.nodes.insert(node.to_owned()) {
            return;
        }
        let (lowered, clock) = (compiled.lowered.clone(), self.clock);
        let view = self.view(node);
        view.policies.insert(source.clone(), clock);
        for &id in lowered.sets.keys() {
            count_up(&mut view.sets, id);
        }
        let new: Vec<Id> =
            lowered.peer_sets.iter().copied().filter(|&id| count_up(&mut view.peer_sets, id)).collect();
        for id in new {
            let readers = self.readers.entry(id).or_default();
            readers.insert(node.to_owned());
            let is_first = readers.len() == 1;
            self.invalidate_set(id, node, is_first);
        }
        self.invalidate(node, Part::Policies);
        self.invalidate(node, Part::Pods);
    }

    fn unassign(&mut self, source: &PolicyRef, node: &str) {
        let Some(compiled) = self.policies.get_mut(source) else { return };
        if !compiled.nodes.remove(node) {
            return;
        }
        let lowered = compiled.lowered.clone();
        let view = self.view(node);
        view.policies.remove(source);
        for &id in lowered.sets.keys() {
            count_down(&mut view.sets, id);
        }
        let old: Vec<Id> =
            lowered.peer_sets.iter().copied().filter(|&id| count_down(&mut view.peer_sets, id)).collect();
        for id in old {
            remove_from(&mut self.readers, id, &node.to_owned());
            self.invalidate_set(id, node, !self.readers.contains_key(&id));
        }
        self.invalidate(node, Part::Policies);
        self.invalidate(node, Part::Pods);
    }

    /// `reader` begins or ceases to need a set. If it is the only one, that also decides whether the members' own nodes
    /// list them.
    fn invalidate_set(&mut self, id: Id, reader: &str, is_only: bool) {
        for node in self.index.nodes_of(id).cloned().collect::<Vec<_>>() {
            self.invalidate_peers(reader, &node);
            if is_only && node != NO_NODE {
                self.invalidate(&node, Part::Pods);
            }
        }
    }

    fn invalidate_peers(&mut self, reader: &str, node: &str) {
        if reader != node {
            let clock = self.clock;
            self.view(reader).peers_changed.insert(node.to_owned(), clock);
            self.invalidate(reader, Part::Peers(node.to_owned()));
        }
    }
}

/// Returns whether this is the first reference.
fn count_up(counts: &mut BTreeMap<Id, usize>, id: Id) -> bool {
    let count = counts.entry(id).or_default();
    *count += 1;
    *count == 1
}

/// Returns whether this was the last reference.
fn count_down(counts: &mut BTreeMap<Id, usize>, id: Id) -> bool {
    let Entry::Occupied(mut count) = counts.entry(id) else { return false };
    *count.get_mut() -= 1;
    let is_last = *count.get() == 0;
    if is_last {
        count.remove();
    }
    is_last
}

fn remove_from<T: Ord>(sets: &mut BTreeMap<Id, BTreeSet<T>>, id: Id, value: &T) {
    let Entry::Occupied(mut set) = sets.entry(id) else { return };
    set.get_mut().remove(value);
    if set.get().is_empty() {
        set.remove();
    }
}
