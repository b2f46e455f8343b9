//! Keeps the members of every set that a policy names, by the node that they are on.
//!
//! A namespace knows the sets that take pods from it, so a pod's change is compared with those only.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use litek8s_crds::Selector;
use litek8s_crds::policy::{Id, Members, Port, Protocol};
use serde::Serialize;

use super::parts::{Content, Item, Items};
use super::shards::{Shard, Shards};
use crate::objects::{self, Labels};

/// The node of endpoints that are not pods.
pub(super) const NO_NODE: &str = "";
/// The namespace of the endpoints that stand for nodes.
pub(super) const NO_NAMESPACE: &str = "";
/// The most members in one item, which keeps it far below the size of an object.
const ITEM_MEMBERS: usize = 1000;

/// The namespace and name of an endpoint.
pub(super) type Key = (String, String);

/// What a set is. Its digest is the set's identifier.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct SetDefinition {
    pub(super) scope: Scope,
    pub(super) labels: Selector,
    /// In the set of a named port: the name, and the protocol unless any will do.
    pub(super) port: Option<(String, Option<Protocol>)>,
}

/// Where a set takes its members from.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) enum Scope {
    Namespace(String),
    Namespaces(Selector),
    Nodes,
    Nothing,
}

/// Something with addresses that selectors can take: a pod, the cluster's DNS or a node.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Endpoint {
    pub(super) uid: String,
    pub(super) node: String,
    pub(super) labels: Labels,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) ports: Vec<(String, Port)>,
}

/// The members of a set on a node have changed.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Change {
    pub(super) set: Id,
    pub(super) node: String,
    /// Whether other nodes can tell. They cannot while a pod has no address.
    pub(super) has_addresses: bool,
}

#[derive(Debug, PartialEq)]
struct Member {
    uid: String,
    addresses: Vec<IpAddr>,
    ports: Vec<Option<Port>>,
}

/// The members of one set on one node.
#[derive(Debug, Default)]
pub(super) struct Group {
    members: BTreeMap<Key, Member>,
    /// With the shards for which it was rendered.
    by_uid: Option<(Shards, Items)>,
    by_address: OnceLock<Vec<Arc<Item>>>,
}

#[derive(Debug)]
struct Set {
    definition: SetDefinition,
    references: usize,
    nodes: BTreeSet<String>,
}

#[derive(Debug)]
struct Namespace {
    labels: Labels,
    exists: bool,
    sets: BTreeSet<Id>,
    /// Each with the sets that it is in.
    endpoints: BTreeMap<String, (Endpoint, BTreeSet<Id>)>,
}

#[derive(Debug, Default)]
struct Memberships {
    sets: BTreeMap<Id, Set>,
    groups: BTreeMap<String, BTreeMap<Id, Group>>,
    changes: BTreeSet<Change>,
}

#[derive(Debug, Default)]
pub(super) struct Index {
    namespaces: BTreeMap<String, Namespace>,
    memberships: Memberships,
}

impl Index {
    /// Notes the labels of a namespace, or with `None` that it is gone.
    pub(super) fn set_namespace(&mut self, name: &str, labels: Option<&Labels>) {
        let namespace =
            self.namespaces.entry(name.to_owned()).or_insert_with(|| self.memberships.namespace(name));
        namespace.exists = labels.is_some();
        let labels = objects::namespace_labels(name, labels);
        if namespace.labels != labels {
            namespace.labels = labels;
            let sets = self.memberships.sets_taking_from(name, &namespace.labels);
            for &id in sets.symmetric_difference(&namespace.sets) {
                self.memberships.scan(id, name, &mut namespace.endpoints, sets.contains(&id));
            }
            namespace.sets = sets;
        }
        self.forget_if_unused(name);
    }

    pub(super) fn has_namespace(&self, name: &str) -> bool {
        self.namespaces.get(name).is_some_and(|namespace| namespace.exists)
    }

    pub(super) fn set_endpoint(&mut self, key: &Key, endpoint: Option<Endpoint>) {
        if self.endpoint(key).map(|(known, _)| known) == endpoint.as_ref() {
            return;
        }
        let memberships = &mut self.memberships;
        let namespace = self.namespaces.entry(key.0.clone()).or_insert_with(|| memberships.namespace(&key.0));
        let mut members = BTreeMap::new();
        if let Some(endpoint) = &endpoint {
            members.extend(
                namespace.sets.iter().filter_map(|&id| Some((id, memberships.member(id, endpoint)?))),
            );
        }
        if let Some((old, sets)) = namespace.endpoints.remove(&key.1) {
            let stays = endpoint.as_ref().is_some_and(|new| new.node == old.node);
            for id in sets.into_iter().filter(|id| !stays || !members.contains_key(id)) {
                memberships.put(id, &old.node, key, None);
            }
        }
        if let Some(endpoint) = endpoint {
            let sets = members.keys().copied().collect();
            for (id, member) in members {
                memberships.put(id, &endpoint.node, key, Some(member));
            }
            namespace.endpoints.insert(key.1.clone(), (endpoint, sets));
        }
        self.forget_if_unused(&key.0);
    }

    /// An endpoint and the sets that it is in.
    pub(super) fn endpoint(&self, key: &Key) -> Option<&(Endpoint, BTreeSet<Id>)> {
        self.namespaces.get(&key.0)?.endpoints.get(&key.1)
    }

    /// Counts a reference to a set. The first one fills it.
    pub(super) fn acquire(&mut self, id: Id, definition: &SetDefinition) {
        if let Some(set) = self.memberships.sets.get_mut(&id) {
            set.references += 1;
            return;
        }
        let set = Set { definition: definition.clone(), references: 1, nodes: BTreeSet::new() };
        self.memberships.sets.insert(id, set);
        for (name, namespace) in &mut self.namespaces {
            if definition.scope.takes_from(name, &namespace.labels) {
                namespace.sets.insert(id);
                self.memberships.scan(id, name, &mut namespace.endpoints, true);
            }
        }
    }

    /// Takes a reference back. The last one removes the set.
    pub(super) fn release(&mut self, id: Id) {
        let Some(set) = self.memberships.sets.get_mut(&id) else { return };
        set.references -= 1;
        if set.references == 0 {
            for (name, namespace) in &mut self.namespaces {
                if namespace.sets.remove(&id) {
                    self.memberships.scan(id, name, &mut namespace.endpoints, false);
                }
            }
            self.memberships.sets.remove(&id);
        }
    }

    /// The nodes on which a set has members.
    pub(super) fn nodes_of(&self, id: Id) -> impl Iterator<Item = &String> {
        self.memberships.sets.get(&id).into_iter().flat_map(|set| &set.nodes)
    }

    pub(super) fn groups_on(&self, node: &str) -> Option<&BTreeMap<Id, Group>> {
        self.memberships.groups.get(node)
    }

    pub(super) fn groups_on_mut(&mut self, node: &str) -> impl Iterator<Item = (&Id, &mut Group)> {
        self.memberships.groups.get_mut(node).into_iter().flatten()
    }

    pub(super) fn group(&self, id: Id, node: &str) -> Option<&Group> {
        self.groups_on(node)?.get(&id)
    }

    pub(super) fn take_changes(&mut self) -> BTreeSet<Change> {
        std::mem::take(&mut self.memberships.changes)
    }

    fn forget_if_unused(&mut self, name: &str) {
        if self.namespaces.get(name).is_some_and(|known| !known.exists && known.endpoints.is_empty()) {
            self.namespaces.remove(name);
        }
    }
}

impl Memberships {
    /// A namespace of which only the name is known.
    fn namespace(&self, name: &str) -> Namespace {
        let labels = objects::namespace_labels(name, None);
        Namespace {
            sets: self.sets_taking_from(name, &labels),
            labels,
            exists: false,
            endpoints: BTreeMap::new(),
        }
    }

    fn sets_taking_from(&self, namespace: &str, labels: &Labels) -> BTreeSet<Id> {
        let taking = self.sets.iter().filter(|(_, set)| set.definition.scope.takes_from(namespace, labels));
        taking.map(|(&id, _)| id).collect()
    }

    /// Lets the endpoints of a namespace that match join a set, or all of them leave it.
    fn scan(
        &mut self,
        id: Id,
        namespace: &str,
        endpoints: &mut BTreeMap<String, (Endpoint, BTreeSet<Id>)>,
        join: bool,
    ) {
        for (name, (endpoint, sets)) in endpoints {
            let member = if join { self.member(id, endpoint) } else { None };
            let changed = if member.is_some() { sets.insert(id) } else { sets.remove(&id) };
            if changed {
                self.put(id, &endpoint.node, &(namespace.to_owned(), name.clone()), member);
            }
        }
    }

    /// What an endpoint in the set's scope is in the set, if anything.
    fn member(&self, id: Id, endpoint: &Endpoint) -> Option<Member> {
        let definition = &self.sets.get(&id)?.definition;
        if !definition.labels.matches(&endpoint.labels) {
            return None;
        }
        let ports = match &definition.port {
            None => vec![None],
            Some((wanted, protocol)) => (endpoint.ports.iter())
                .filter(|(name, port)| name == wanted && protocol.is_none_or(|only| only == port.protocol))
                .map(|&(_, port)| Some(port))
                .collect(),
        };
        (!ports.is_empty()).then(|| Member {
            uid: endpoint.uid.clone(),
            addresses: endpoint.addresses.clone(),
            ports,
        })
    }

    fn put(&mut self, id: Id, node: &str, key: &Key, member: Option<Member>) {
        let Some(set) = self.sets.get_mut(&id) else { return };
        let groups = self.groups.entry(node.to_owned()).or_default();
        let group = groups.entry(id).or_default();
        let old = group.members.get(key);
        if old != member.as_ref() {
            let has_addresses = old.into_iter().chain(&member).any(|member| !member.addresses.is_empty());
            self.changes.insert(Change { set: id, node: node.to_owned(), has_addresses });
            (group.by_uid, group.by_address) = (None, OnceLock::new());
            match member {
                Some(member) => group.members.insert(key.clone(), member),
                None => group.members.remove(key),
            };
        }
        if group.members.is_empty() {
            groups.remove(&id);
            set.nodes.remove(node);
        } else {
            set.nodes.insert(node.to_owned());
        }
        if groups.is_empty() {
            self.groups.remove(node);
        }
    }
}

impl Scope {
    fn takes_from(&self, namespace: &str, labels: &Labels) -> bool {
        match self {
            Scope::Namespace(name) => name == namespace,
            Scope::Namespaces(selector) => namespace != NO_NAMESPACE && selector.matches(labels),
            Scope::Nodes => namespace == NO_NAMESPACE,
            Scope::Nothing => false,
        }
    }
}

impl Group {
    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    /// The members as their own node gets them.
    pub(super) fn by_uid(&mut self, set: Id, shards: &Shards) -> &Items {
        self.by_uid.take_if(|(rendered, _)| rendered != shards);
        let render = || {
            let mut by_shard: BTreeMap<Shard, Vec<&Member>> = BTreeMap::new();
            for member in self.members.values() {
                by_shard.entry(shards.find(&member.uid)).or_default().push(member);
            }
            let entry = |port, pods| Members { set, port, pods, addresses: Vec::new() };
            let items = by_shard.into_iter().map(|(shard, members)| {
                (shard, items(members, |member| std::slice::from_ref(&member.uid), entry))
            });
            (shards.clone(), items.collect())
        };
        &self.by_uid.get_or_insert_with(render).1
    }

    /// The members as other nodes get them.
    pub(super) fn by_address(&self, set: Id) -> &[Arc<Item>] {
        self.by_address.get_or_init(|| {
            let entry = |port, addresses| Members { set, port, pods: Vec::new(), addresses };
            items(self.members.values(), |member| member.addresses.as_slice(), entry)
        })
    }
}

fn items<'a, T: Clone>(
    members: impl IntoIterator<Item = &'a Member>,
    values: impl Fn(&Member) -> &[T],
    entry: impl Fn(Option<Port>, Vec<T>) -> Members,
) -> Vec<Arc<Item>> {
    let mut by_port: BTreeMap<Option<Port>, Vec<T>> = BTreeMap::new();
    for member in members {
        for &port in &member.ports {
            by_port.entry(port).or_default().extend_from_slice(values(member));
        }
    }
    let pieces =
        by_port.iter().flat_map(|(&port, all)| all.chunks(ITEM_MEMBERS).map(move |some| (port, some)));
    pieces.map(|(port, some)| Item::new(Content::Members(entry(port, some.to_vec())))).collect()
}
