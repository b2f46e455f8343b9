//! The keys that a change concerns beyond the changed object and its owner. Each function is named after the objects
//! whose keys it adds. None does work for all pods or all nodes when one pod changes.

use std::sync::Arc;

use litek8s_store::{EventKind, Object, ObjectKey, View};

use crate::index::{Change, Index};
use crate::kind::Kind;
use crate::related::Relation;
use crate::{quota, replica_set, service};

/// A change, with an index that includes it and a view that is at least as new.
pub(crate) struct Trigger<'a> {
    pub(crate) view: &'a View,
    pub(crate) index: &'a Index,
    pub(crate) change: &'a Change<'a>,
}

impl Trigger<'_> {
    fn object(&self) -> &Object {
        &self.change.event.object
    }

    fn is(&self, kind: Kind) -> bool {
        self.change.kind == Some(kind)
    }

    fn is_deleted(&self, kind: Kind) -> bool {
        self.is(kind) && self.change.event.kind == EventKind::Deleted
    }

    /// The key of the object of `kind` that has the changed object's name.
    fn namesake(&self, kind: Kind) -> ObjectKey {
        kind.key(&self.object().key.namespace, &self.object().key.name)
    }

    fn pods_on_node(&self) -> impl Iterator<Item = &ObjectKey> {
        self.index.related(Relation::PodOnNode, "", &self.object().key.name)
    }
}

/// The controller of an object, if it exists and is of `kind`.
pub(crate) fn owner<'a>(view: &'a View, object: &Object, kind: Kind) -> Option<&'a Arc<Object>> {
    let owner = object.meta.controller().filter(|owner| Kind::of_owner(owner) == Some(kind))?;
    view.get(&kind.key(&object.key.namespace, &owner.name)).filter(|found| found.meta.uid == owner.uid)
}

/// A Deployment with the strategy `Recreate` waits for the last pod of its old ReplicaSets.
pub(crate) fn deployments(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    if trigger.is_deleted(Kind::Pod)
        && let Some(set) = owner(trigger.view, trigger.object(), Kind::ReplicaSet)
    {
        keys.extend(owner(trigger.view, set, Kind::Deployment).map(|deployment| deployment.key.clone()));
    }
}

/// The sets whose pods are to be marked as single instances, and those whose stand-ins depend on a node: it has their
/// pod, or may now admit a stand-in.
pub(crate) fn replica_sets(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    let (Trigger { view, index, change }, object) = (trigger, trigger.object());
    let has_new_spec =
        change.event.previous.as_ref().is_some_and(|old| old.meta.generation != object.meta.generation);
    if trigger.is(Kind::Deployment) && has_new_spec && replica_set::recreates(object) {
        let dependents = view.dependents(&object.meta.uid);
        keys.extend(dependents.filter(|key| key.resource == *Kind::ReplicaSet.resource()).cloned());
    }
    if change.node.health || change.node.placement {
        let unreachable = index.nodes().unreachable().filter(|_| is_usable(index, &object.key.name));
        let pods = unreachable
            .chain([&object.key.name])
            .flat_map(|node| index.related(Relation::PodOnNode, "", node));
        let sets = pods.filter_map(|pod| owner(view, view.get(pod)?, Kind::ReplicaSet));
        keys.extend(sets.map(|set| set.key.clone()));
    }
}

fn is_usable(index: &Index, node: &str) -> bool {
    index.nodes().get(node).is_some_and(|node| node.is_ready() && !node.is_unreachable())
}

/// The Services of a pod whose endpoint has changed. An endpoint has its node's zone, and does not exist before the
/// node does or once it is lost.
pub(crate) fn services(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    let Trigger { view, index, change } = trigger;
    if service::endpoint_changed(change) {
        keys.extend(change.states().flat_map(|pod| index.selecting(Kind::Service, pod)));
    }
    if change.node.zone || change.node.verdict {
        let pods = trigger.pods_on_node().filter_map(|pod| view.get(pod));
        keys.extend(pods.flat_map(|pod| index.selecting(Kind::Service, pod)));
    }
}

/// As [`services`], and the Service of an Endpoints object that somebody has changed.
pub(crate) fn endpoints(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    services(trigger, keys);
    if trigger.is(Kind::Endpoints) {
        keys.extend(trigger.view.get(&trigger.namesake(Kind::Service)).map(|service| service.key.clone()));
    }
}

pub(crate) fn mirrored_endpoints(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    if trigger.is(Kind::Service) {
        keys.push(trigger.namesake(Kind::Endpoints));
    }
}

pub(crate) fn budgets(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    if trigger.is(Kind::Pod) {
        let states = trigger.change.states();
        keys.extend(states.flat_map(|pod| trigger.index.selecting(Kind::PodDisruptionBudget, pod)));
    }
}

/// A StatefulSet waits for its claims to appear or disappear. Not every claim names its owner, but each is called
/// `TEMPLATE-SET-ORDINAL`.
pub(crate) fn stateful_sets(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    let claim = &trigger.object().key;
    if trigger.is(Kind::PersistentVolumeClaim)
        && let Some((prefix, _ordinal)) = claim.name.rsplit_once('-')
    {
        let sets = prefix
            .match_indices('-')
            .map(|(at, _)| Kind::StatefulSet.key(&claim.namespace, &prefix[at + 1..]));
        keys.extend(sets.filter(|set| trigger.view.get(set).is_some()));
    }
}

pub(crate) fn daemon_sets(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    if trigger.change.node.placement {
        keys.extend(trigger.view.list(Kind::DaemonSet.resource(), None).map(|set| set.key.clone()));
    }
}

/// The quotas whose usage a change of any kind can affect.
pub(crate) fn quotas(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    let (event, resource) = (trigger.change.event, Kind::ResourceQuota.resource());
    let namespace = &event.object.key.namespace;
    if namespace.is_empty() || trigger.view.count(resource) == 0 {
        return;
    }
    let mut quotas = trigger.view.list(resource, Some(namespace)).peekable();
    let before = event.previous.as_ref().filter(|_| event.kind == EventKind::Modified);
    if quotas.peek().is_some() && before.is_none_or(|before| quota::is_recounted(before, &event.object)) {
        keys.extend(quotas.map(|quota| quota.key.clone()));
    }
}

/// The token Secrets of a ServiceAccount that was created or deleted.
pub(crate) fn secrets(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    if trigger.is(Kind::ServiceAccount) && trigger.change.event.kind != EventKind::Modified {
        let account = &trigger.object().key;
        keys.extend(
            trigger.index.related(Relation::SecretOfAccount, &account.namespace, &account.name).cloned(),
        );
    }
}

/// The nodes that an agent reports on; and all nodes, when the rate at which they may be tainted has changed.
pub(crate) fn nodes(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    keys.extend(trigger.change.reported_nodes.iter().map(|name| Kind::Node.key("", name)));
    if trigger.change.node.eviction_rate {
        keys.extend(trigger.index.nodes().names().map(|name| Kind::Node.key("", name)));
    }
}

pub(crate) fn pods_on_node(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    if trigger.change.node.health {
        keys.extend(trigger.pods_on_node().cloned());
    }
}

/// As [`pods_on_node`], and the finished pods beyond the limit.
pub(crate) fn pod_garbage(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    pods_on_node(trigger, keys);
    if trigger.is(Kind::Pod) {
        keys.extend(trigger.index.surplus().cloned());
    }
}

/// The claims that a pod no longer uses, which may have waited for it.
pub(crate) fn claims(trigger: &Trigger<'_>, keys: &mut Vec<ObjectKey>) {
    let after = trigger.change.pod_after.as_ref().map(|pod| &pod.claims);
    if let Some(pod) = trigger.change.pod_before.as_ref().filter(|pod| Some(&pod.claims) != after) {
        let namespace = &trigger.object().key.namespace;
        keys.extend(pod.claims.iter().map(|claim| Kind::PersistentVolumeClaim.key(namespace, claim)));
    }
}
