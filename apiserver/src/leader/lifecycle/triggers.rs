//! The keys that a change concerns, for the controllers that follow objects of every resource.

use litek8s_store::{Event, EventKind, GroupResource, Object, ObjectKey, View};

use super::controllers::Facts;
use super::definition;
use super::garbage::{owner_key, waits_for_collector};
use crate::leader::work_queue::WorkQueue;

pub(super) fn is_namespace(key: &ObjectKey) -> bool {
    key.resource.group.is_empty() && *key.resource.resource == *"namespaces"
}

pub(super) fn is_definition(key: &ObjectKey) -> bool {
    *key.resource.group == *"apiextensions.k8s.io" && *key.resource.resource == *"customresourcedefinitions"
}

pub(super) fn namespace_key(name: &str) -> ObjectKey {
    ObjectKey::new(GroupResource::new("", "namespaces"), "", name)
}

pub(super) fn terminating_namespaces(view: &View) -> Vec<ObjectKey> {
    let all = view.list(&GroupResource::new("", "namespaces"), None);
    all.filter(|namespace| namespace.meta.is_terminating()).map(|namespace| namespace.key.clone()).collect()
}

/// The key of an object that has owners or waits for the garbage collector.
pub(super) fn collectable(object: &Object) -> Option<ObjectKey> {
    (!object.meta.owners.is_empty() || waits_for_collector(object)).then(|| object.key.clone())
}

/// The changed object, its dependents if it is gone or waits for them, and the owners that wait for it.
pub(super) fn garbage(facts: &Facts<'_>, event: &Event, queue: &mut WorkQueue) {
    let (object, deleted) = (&event.object, event.kind == EventKind::Deleted);
    if !deleted {
        queue.extend(collectable(object));
    }
    // The status of an owner that waits changes with each dependent that goes; the others need not be examined again.
    let waited = event.previous.as_ref().is_some_and(|before| {
        waits_for_collector(before) && before.meta.finalizers == object.meta.finalizers
    });
    if deleted || (waits_for_collector(object) && !waited) {
        queue.extend(facts.view.dependents(&object.meta.uid).cloned());
    }
    let before =
        event.previous.as_ref().map(|before| &before.meta.owners).filter(|it| **it != object.meta.owners);
    for owner in object.meta.owners.iter().chain(before.into_iter().flatten()) {
        let key = owner_key(facts.table, &object.key, owner);
        queue.extend(key.filter(|key| facts.view.get(key).is_some_and(|owner| waits_for_collector(owner))));
    }
}

/// A changed namespace, or that of a changed object if it is terminating or gone, or if the object is one of its defaults.
pub(super) fn namespaces(facts: &Facts<'_>, event: &Event, queue: &mut WorkQueue) {
    let key = &event.object.key;
    if is_namespace(key) {
        queue.add(key.clone());
    } else if !key.namespace.is_empty() {
        let namespace = namespace_key(&key.namespace);
        let is_default =
            key.resource.group.is_empty() && matches!(&*key.name, "default" | "kube-root-ca.crt");
        if is_default || facts.view.get(&namespace).is_none_or(|namespace| namespace.meta.is_terminating()) {
            queue.add(namespace);
        }
    }
}

/// A changed definition, or that of a changed custom resource if it is terminating.
pub(super) fn definitions(facts: &Facts<'_>, event: &Event, queue: &mut WorkQueue) {
    let key = &event.object.key;
    if is_definition(key) {
        queue.add(key.clone());
        // Another definition may wait for the names that are free now.
        if event.kind == EventKind::Deleted {
            queue.extend(facts.view.list(&key.resource, None).map(|other| other.key.clone()));
        }
    } else if key.resource.group.contains('.') {
        let definition = definition::key(&key.resource.to_string());
        if facts.view.get(&definition).is_some_and(|definition| definition.meta.is_terminating()) {
            queue.add(definition);
        }
    }
}
