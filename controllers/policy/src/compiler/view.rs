//! What concerns one node, and how it is rendered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use litek8s_crds::policy::{Id, LocalPod, PolicyRef};

use super::Compiler;
use super::index::Key;
use super::ledger::Ledger;
use super::parts::{Content, Item, Items, Part};
use super::shards::Shards;

/// The compiler's state for one node. Times are values of the compiler's clock.
#[derive(Debug, Default)]
pub(super) struct View {
    /// The policies that select one of its pods, and since when as they are now.
    pub(super) policies: BTreeMap<PolicyRef, u64>,
    /// How many of those name each set.
    pub(super) sets: BTreeMap<Id, usize>,
    /// How many of them need a set's members on other nodes.
    pub(super) peer_sets: BTreeMap<Id, usize>,
    pub(super) pods: BTreeMap<Key, OwnPod>,
    /// The UIDs of its pending pods that were admitted. That is never taken back.
    pub(super) admitted: BTreeSet<String>,
    /// When its peers on each other node last changed.
    pub(super) peers_changed: BTreeMap<String, u64>,
    /// The parts to render before the next plan.
    pub(super) stale: BTreeSet<Part>,
    pub(super) ledger: Ledger,
}

/// A pod of the node.
#[derive(Debug)]
pub(super) struct OwnPod {
    changed: u64,
    /// What it is rendered as while it waits, and once it is admitted.
    items: [OnceLock<Arc<Item>>; 2],
}

impl OwnPod {
    pub(super) fn changed_at(clock: u64) -> Self {
        Self { changed: clock, items: Default::default() }
    }
}

impl Compiler {
    /// Renders the stale parts of a node.
    pub(super) fn refresh(&mut self, node: &str) {
        let stale = self.views.get_mut(node).map(|view| std::mem::take(&mut view.stale));
        for part in stale.into_iter().flatten() {
            let items = match &part {
                Part::Policies => self.policy_items(node),
                Part::Pods => self.pod_items(node),
                Part::Peers(other) => Items::from([(0, self.peer_items(node, other))]),
            };
            self.view(node).ledger.set_desired(node, part, items);
        }
    }

    fn policy_items(&self, node: &str) -> Items {
        let assigned = self.views.get(node).into_iter().flat_map(|view| view.policies.keys());
        let policies: Vec<_> = assigned.filter_map(|source| self.policies.get(source)).collect();
        let (shards, mut items) =
            (Shards::new(policies.iter().map(|policy| policy.key.as_str())), Items::new());
        for policy in &policies {
            items.entry(shards.find(&policy.key)).or_default().extend_from_slice(&policy.items);
        }
        if self.redirecting.contains(node)
            && policies.iter().any(|policy| policy.governs_egress())
            && let Some(first) = items.values_mut().next()
        {
            first.extend(self.api_service.members().into_iter().map(Content::Members).map(Item::new));
        }
        items
    }

    fn peer_items(&self, node: &str, other: &str) -> Vec<Arc<Item>> {
        let (Some(view), Some(groups)) = (self.views.get(node), self.index.groups_on(other)) else {
            return Vec::new();
        };
        let mut items = Vec::new();
        // Both maps are sorted by set, so one pass over each finds those in both.
        let mut wanted = view.peer_sets.keys().peekable();
        for (id, group) in groups {
            while wanted.next_if(|other| *other < id).is_some() {}
            if wanted.peek() == Some(&id) {
                items.extend_from_slice(group.by_address(*id));
            }
        }
        items
    }

    /// A pod and its memberships are in one shard, so that its change is one write.
    fn pod_items(&mut self, node: &str) -> Items {
        let Some(view) = self.views.get(node) else { return Items::new() };
        let (mut listed, mut admitted, mut waiting) = (Vec::new(), BTreeSet::new(), Vec::new());
        for (key, pod) in &view.pods {
            let (Some(record), Some((endpoint, sets))) = (self.pods.get(key), self.index.endpoint(key))
            else {
                continue;
            };
            let is_used = |id: &Id| view.sets.contains_key(id) || self.readers.contains_key(id);
            if record.fence.is_none() && !sets.iter().any(is_used) {
                continue;
            }
            let is_admitted = !record.is_pending || view.admitted.contains(&endpoint.uid) || self.admits(key);
            if !is_admitted {
                waiting.push(key.clone());
            } else if record.is_pending {
                admitted.insert(endpoint.uid.clone());
            }
            let item = pod.items[usize::from(is_admitted)].get_or_init(|| {
                Item::new(Content::Pod(LocalPod {
                    uid: endpoint.uid.clone(),
                    namespace: key.0.clone(),
                    name: key.1.clone(),
                    addresses: endpoint.addresses.clone(),
                    admitted: is_admitted,
                }))
            });
            listed.push((endpoint.uid.as_str(), item));
        }
        let (shards, mut items) = (Shards::new(listed.iter().map(|(uid, _)| *uid)), Items::new());
        for (uid, item) in listed {
            items.entry(shards.find(uid)).or_default().push(item.clone());
        }
        for (&id, group) in self.index.groups_on_mut(node).filter(|(id, _)| view.sets.contains_key(id)) {
            for (&shard, members) in group.by_uid(id, &shards) {
                items.entry(shard).or_default().extend_from_slice(members);
            }
        }
        self.view(node).admitted = admitted;
        if waiting.is_empty() {
            self.waiting.remove(node);
        } else {
            self.waiting.insert(node.to_owned(), waiting);
        }
        items
    }

    /// Whether the other nodes are ready for a pod's first packet.
    ///
    /// They must have its addresses where it is a peer. They must also have every earlier change of its node's pods,
    /// because that may take the pod's address away from its previous owner.
    fn admits(&self, key: &Key) -> bool {
        let Some((endpoint, sets)) = self.index.endpoint(key) else { return true };
        let own = &endpoint.node;
        let Some(pod) = self.views.get(own).and_then(|view| view.pods.get(key)) else { return true };
        let mut readers = sets.iter().filter_map(|id| self.readers.get(id)).flatten();
        if endpoint.addresses.is_empty() && readers.any(|node| node != own && self.is_awaited(node)) {
            return false;
        }
        self.views.iter().all(|(node, view)| {
            let needed = view.peers_changed.get(own).map_or(0, |&peers| peers.min(pod.changed));
            view.ledger.loaded() >= needed || !self.is_awaited(node)
        })
    }

    /// Whether an acknowledgement from this node can be expected.
    pub(super) fn is_awaited(&self, node: &str) -> bool {
        self.ready.contains(node) && self.views.get(node).is_some_and(|view| !view.ledger.is_silent())
    }

    /// Has the pods rendered again on each node where one no longer needs to wait.
    pub(super) fn admit_waiting(&mut self) {
        let ready = self.waiting.iter().filter(|(_, pods)| pods.iter().any(|key| self.admits(key)));
        for node in ready.map(|(node, _)| node.clone()).collect::<Vec<_>>() {
            self.waiting.remove(&node);
            self.invalidate(&node, Part::Pods);
        }
    }
}
