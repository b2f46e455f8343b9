//! The garbage collector: deletes an object when the last of its owners is gone, and carries out foreground and
//! orphaning deletions. It follows the rules of kube-controller-manager's garbage collector, but decides on one
//! consistent view.
//!
//! An object is left unchanged if one of its owners has a kind that is not served, or exists in another namespace.
//! The latter is reported by an Event.

use litek8s_machinery::object::metadata;
use litek8s_store::{Command, GroupResource, Object, ObjectKey, OwnerReference, View};
use serde_json::{Value, json};

use super::controllers::Facts;
use super::edit;
use super::removal::{Propagation, remove};
use super::triggers::namespace_key;
use crate::api::registry::Table;
use crate::object_meta;

/// The finalizer that keeps an owner until its dependents no longer refer to it.
pub(super) const ORPHAN: &str = "orphan";
/// The finalizer that keeps an owner until its dependents are deleted.
pub(super) const FOREGROUND: &str = "foregroundDeletion";

/// Whether an object is being deleted and waits for the garbage collector.
pub(super) fn waits_for_collector(object: &Object) -> bool {
    object.meta.is_terminating() && object.meta.finalizers.iter().any(|f| f == ORPHAN || f == FOREGROUND)
}

fn has_finalizer(object: &Object, finalizer: &str) -> bool {
    object.meta.is_terminating() && object.meta.finalizers.iter().any(|f| f == finalizer)
}

fn group(owner: &OwnerReference) -> &str {
    owner.api_version.split_once('/').map_or("", |(group, _)| group)
}

/// The key of an owner; `None` when its kind is not served, or when it cannot own an object in that namespace.
pub(super) fn owner_key(table: &Table, dependent: &ObjectKey, owner: &OwnerReference) -> Option<ObjectKey> {
    let served = table.by_kind(group(owner), "", &owner.kind)?;
    if served.resource.namespaced && dependent.namespace.is_empty() {
        return None;
    }
    Some(served.object_key(&dependent.namespace, &owner.name))
}

/// The state of an owner, as an owner reference sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Owner {
    /// It exists.
    Solid,
    /// It is being deleted in the foreground and waits for this dependent.
    Waiting,
    /// It does not exist, or another object has its name.
    Gone,
    /// It belongs to a namespace that the dependent is not in.
    Elsewhere,
    /// Its kind is not served.
    Unknown,
}

fn classify(facts: &Facts<'_>, dependent: &Object, owner: &OwnerReference) -> Owner {
    let Some(key) = owner_key(facts.table, &dependent.key, owner) else {
        let served = facts.table.by_kind(group(owner), "", &owner.kind).is_some();
        return if served { Owner::Elsewhere } else { Owner::Unknown };
    };
    match facts.view.get(&key) {
        Some(found) if found.meta.uid == owner.uid => {
            if owner.block_owner_deletion && has_finalizer(found, FOREGROUND) {
                Owner::Waiting
            } else {
                Owner::Solid
            }
        }
        _ if !facts.uids.may_exist(&owner.uid) => Owner::Gone,
        _ if facts.view.list(&key.resource, None).any(|object| object.meta.uid == owner.uid) => {
            Owner::Elsewhere
        }
        _ => Owner::Gone,
    }
}

/// The commands that one object needs.
pub(super) fn decide(facts: &Facts<'_>, key: &ObjectKey) -> Vec<Command> {
    let Some(object) = facts.view.get(key) else { return Vec::new() };
    if has_finalizer(object, ORPHAN) {
        return orphan_dependents(facts, object);
    }
    if has_finalizer(object, FOREGROUND) {
        return await_dependents(facts, object);
    }
    if object.meta.is_terminating() || object.meta.owners.is_empty() {
        return Vec::new();
    }
    by_owners(facts, object).into_iter().collect()
}

fn by_owners(facts: &Facts<'_>, object: &Object) -> Option<Command> {
    let owners: Vec<(&OwnerReference, Owner)> =
        object.meta.owners.iter().map(|owner| (owner, classify(facts, object, owner))).collect();
    let any = |wanted: Owner| owners.iter().any(|(_, owner)| *owner == wanted);
    if let Some((owner, _)) = owners.iter().find(|(_, state)| *state == Owner::Elsewhere) {
        return warn_of_namespace(facts, object, owner);
    }
    if any(Owner::Unknown) {
        return None;
    }
    if any(Owner::Solid) {
        let others: Vec<&str> =
            owners.iter().filter(|(_, o)| *o != Owner::Solid).map(|(owner, _)| owner.uid.as_str()).collect();
        return without_owners(object, &others);
    }
    let dependents: Vec<&ObjectKey> = facts.view.dependents(&object.meta.uid).collect();
    if any(Owner::Waiting) && !dependents.is_empty() {
        // The owner waits for this object, which in turn would wait for a dependent that waits as well: such a cycle
        // would never end. The references therefore stop blocking their owners.
        let in_circle = |key: &&&ObjectKey| facts.view.get(key).is_some_and(|d| has_finalizer(d, FOREGROUND));
        if dependents.iter().any(|key| in_circle(&key)) {
            return unblocked(object);
        }
        return remove(facts, object, Propagation::Foreground);
    }
    let asked = |finalizer: &str| object.meta.finalizers.iter().any(|f| f == finalizer);
    let propagation = if asked(ORPHAN) {
        Propagation::Orphan
    } else if asked(FOREGROUND) {
        Propagation::Foreground
    } else {
        Propagation::Background
    };
    remove(facts, object, propagation)
}

/// Creates the Event `OwnerRefInvalidNamespace`. Its name follows from the object, which so has one at a time.
fn warn_of_namespace(facts: &Facts<'_>, object: &Object, owner: &OwnerReference) -> Option<Command> {
    let own = &*object.key.namespace;
    let namespace = if own.is_empty() { "default" } else { own };
    let name = format!("{}.owner-namespace", object.meta.uid);
    let key = ObjectKey::new(GroupResource::new("", "events"), namespace, &name);
    if facts.view.get(&key).is_some() || facts.view.get(&namespace_key(namespace))?.meta.is_terminating() {
        return None;
    }
    let value = edit::value(object)?;
    let mut involved = json!({"apiVersion": value["apiVersion"], "kind": value["kind"],
        "name": &*object.key.name, "uid": object.meta.uid});
    if !own.is_empty() {
        involved["namespace"] = json!(own);
    }
    let message = format!(
        "ownerRef [{}/{}, namespace: {own}, name: {}, uid: {}] does not exist in namespace {own:?}",
        owner.api_version, owner.kind, owner.name, owner.uid
    );
    let (now, component) = (metadata::time(facts.now), "garbage-collector-controller");
    let event = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": object_meta::fresh(&key, facts.now),
        "involvedObject": involved, "type": "Warning", "reason": "OwnerRefInvalidNamespace", "message": message,
        "count": 1, "firstTimestamp": now, "lastTimestamp": now,
        "source": {"component": component}, "reportingComponent": component, "reportingInstance": "",
    });
    Some(Command::Create { key, object: event.to_string().into(), claims: Vec::new() })
}

/// Removes the references to the owners with these UIDs and keeps the object.
fn without_owners(object: &Object, uids: &[&str]) -> Option<Command> {
    if uids.is_empty() {
        return None;
    }
    let mut value = edit::value(object)?;
    drop_owners(&mut value, uids);
    edit::update(object, &value)
}

fn drop_owners(value: &mut Value, uids: &[&str]) {
    let listed =
        metadata::field(value, "ownerReferences").and_then(Value::as_array).cloned().unwrap_or_default();
    let uid = |owner: &Value| owner.get("uid").and_then(Value::as_str).unwrap_or_default().to_owned();
    let left: Vec<Value> = listed.into_iter().filter(|owner| !uids.contains(&uid(owner).as_str())).collect();
    metadata::set(value, "ownerReferences", (!left.is_empty()).then_some(Value::Array(left)));
}

/// Sets `blockOwnerDeletion` to false in all of the object's owner references.
fn unblocked(object: &Object) -> Option<Command> {
    let mut value = edit::value(object)?;
    let owners = value.pointer_mut("/metadata/ownerReferences").and_then(Value::as_array_mut)?;
    for owner in owners.iter_mut().filter_map(Value::as_object_mut) {
        if owner.get("blockOwnerDeletion") == Some(&Value::Bool(true)) {
            owner.insert("blockOwnerDeletion".to_owned(), Value::Bool(false));
        }
    }
    edit::update(object, &value)
}

fn existing_dependents<'a>(view: &'a View, owner: &Object) -> Vec<&'a Object> {
    view.dependents(&owner.meta.uid).filter_map(|key| view.get(key)).map(|object| &**object).collect()
}

/// Foreground deletion: removes the owner's finalizer when no dependent blocks it. They are deleted under their own keys.
fn await_dependents(facts: &Facts<'_>, owner: &Object) -> Vec<Command> {
    let mut dependents = facts.view.dependents(&owner.meta.uid).filter_map(|key| facts.view.get(key));
    let is_blocked = dependents.any(|dependent| {
        dependent.meta.owners.iter().any(|it| it.uid == owner.meta.uid && it.block_owner_deletion)
    });
    if is_blocked { Vec::new() } else { release(facts, owner, FOREGROUND) }
}

/// Orphaning deletion: removes the owner from its dependents' references; when none is left, removes the owner's
/// finalizer.
fn orphan_dependents(facts: &Facts<'_>, owner: &Object) -> Vec<Command> {
    let dependents = existing_dependents(facts.view, owner);
    if dependents.is_empty() {
        return release(facts, owner, ORPHAN);
    }
    dependents.into_iter().filter_map(|dependent| without_owners(dependent, &[&owner.meta.uid])).collect()
}

fn release(facts: &Facts<'_>, owner: &Object, finalizer: &str) -> Vec<Command> {
    let Some(mut value) = edit::value(owner) else { return Vec::new() };
    edit::drop_finalizer(&mut value, finalizer);
    let served = facts.table.resources().find(|served| served.key == owner.key.resource);
    let held = served.is_some_and(|served| served.strategy.held(&value));
    edit::finish(owner, &value, held).into_iter().collect()
}
