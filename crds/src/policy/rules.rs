//! The state of one node, put together from its NodePolicy objects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{Id, LocalPod, NodePolicySpec, Policy, Port};

/// All that one node enforces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeRules {
    /// The digest of it all.
    pub state: Id,
    /// The number of the last change. The node acknowledges it in an object with this `spec.serial`.
    pub serial: u64,
    /// The policies, in the order in which they are asked.
    pub policies: Vec<Policy>,
    /// The node's own pods, by UID.
    pub pods: BTreeMap<String, LocalPod>,
    /// The sets that have members.
    pub sets: BTreeMap<Id, Set>,
}

/// The members of a set. Each has a port in the set of a named port, and none in any other.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Set {
    /// Pods of the node itself, by UID.
    pub pods: BTreeSet<(String, Option<Port>)>,
    /// Other addresses.
    pub addresses: BTreeSet<(IpAddr, Option<Port>)>,
}

impl NodeRules {
    /// Puts all the objects of one node together.
    ///
    /// `None` while a change is written only in part: the node keeps what it has. No objects are the empty state.
    pub fn assemble<'a>(parts: impl IntoIterator<Item = &'a NodePolicySpec>) -> Option<NodeRules> {
        let parts: Vec<&NodePolicySpec> = parts.into_iter().collect();
        let state: Id = parts.iter().map(|part| part.digest).sum();
        let serial = parts.iter().map(|part| part.serial).max().unwrap_or(0);
        if !parts.is_empty() && !parts.iter().any(|part| part.serial == serial && part.state == state) {
            return None;
        }
        let mut rules = NodeRules { state, serial, ..NodeRules::default() };
        for part in parts {
            rules.policies.extend(part.policies.iter().cloned());
            rules.pods.extend(part.pods.iter().map(|pod| (pod.uid.clone(), pod.clone())));
            for members in &part.members {
                let set = rules.sets.entry(members.set).or_default();
                set.pods.extend(members.pods.iter().map(|uid| (uid.clone(), members.port)));
                set.addresses.extend(members.addresses.iter().map(|&address| (address, members.port)));
            }
        }
        rules.policies.sort_by(|a, b| (a.tier, a.priority, &a.source).cmp(&(b.tier, b.priority, &b.source)));
        Some(rules)
    }

    /// The policies that apply to a pod of the node, in the order in which they are asked.
    pub fn policies_of(&self, uid: &str) -> impl Iterator<Item = &Policy> + use<'_> {
        let member = (uid.to_owned(), None);
        self.policies.iter().filter(move |policy| {
            self.sets.get(&policy.subjects).is_some_and(|set| set.pods.contains(&member))
        })
    }
}
