//! Determines which objects belong to a controller's object: those it controls by owner reference and selects by label.
//! It releases objects that the selector no longer matches and adopts matching ones that have no controller.

use std::sync::Arc;

use litek8s_machinery::object::metadata;
use litek8s_machinery::selector::LabelSelector;
use litek8s_store::Object;
use serde_json::{Value, json};

use crate::action::Action;
use crate::facts::Facts;
use crate::job;
use crate::kind::Kind;
use crate::read;

/// The objects that belong to an owner, and the writes that adopt or release others.
pub(crate) struct Claimed<'a> {
    /// The objects that it controls and selects.
    pub(crate) owned: Vec<&'a Arc<Object>>,
    /// Updates that add or remove owner references.
    pub(crate) actions: Vec<Action>,
}

/// Finds the objects of kind `of` that belong to `owner`.
pub(crate) fn claim<'a>(
    facts: &Facts<'a>,
    owner: (Kind, &Arc<Object>),
    of: Kind,
    selector: &LabelSelector,
) -> Claimed<'a> {
    claim_if(facts, owner, of, selector, |_| true)
}

/// As [`claim`], for an owner that selects only objects for which `is_eligible` holds.
pub(crate) fn claim_if<'a>(
    facts: &Facts<'a>,
    (kind, owner): (Kind, &Arc<Object>),
    of: Kind,
    selector: &LabelSelector,
    is_eligible: impl Fn(&Object) -> bool,
) -> Claimed<'a> {
    let selects = |object: &Object| selector.matches(&object.meta.labels) && is_eligible(object);
    let mut claimed = Claimed { owned: Vec::new(), actions: Vec::new() };
    for object in controlled(facts, owner, of) {
        if selects(object) {
            claimed.owned.push(object);
        } else if !owner.meta.is_terminating() {
            claimed.actions.extend(release((kind, owner), of, object));
        }
    }
    if owner.meta.is_terminating() {
        return claimed;
    }
    for name in facts.index.orphans(of, &owner.key.namespace, selector) {
        let Some(object) = facts.view.get(&of.shared_key(&owner.key.namespace, name)) else { continue };
        // ReplicaSets and ReplicationControllers only count pods that run or will run, so they do not adopt finished
        // ones.
        let counts = matches!(kind, Kind::ReplicaSet | Kind::ReplicationController) && of == Kind::Pod;
        if object.meta.is_terminating() || (counts && facts.index.pod(object).is_finished()) {
            continue;
        }
        if selects(object) && object.meta.controller().is_none() {
            claimed.actions.extend(adopt((kind, owner), of, object));
        }
    }
    claimed
}

/// The objects of kind `of` whose controller reference names `owner`.
pub(crate) fn controlled<'a>(facts: &Facts<'a>, owner: &Object, of: Kind) -> Vec<&'a Arc<Object>> {
    let uid = owner.meta.uid.as_str();
    let keys = facts.view.dependents(uid).filter(|key| key.resource == *of.resource());
    let objects = keys.filter_map(|key| facts.view.get(key));
    objects.filter(|object| object.meta.controller().is_some_and(|owner| owner.uid == uid)).collect()
}

fn adopt((kind, owner): (Kind, &Arc<Object>), of: Kind, object: &Object) -> Option<Action> {
    let mut value = read::value(object)?;
    let mut owners = read::list(&value["metadata"]["ownerReferences"]).to_vec();
    owners.push(kind.controls(owner));
    metadata::set(&mut value, "ownerReferences", Some(Value::Array(owners)));
    if kind == Kind::Job {
        job::track(&mut value);
    }
    Some(Action::update(of, value))
}

fn release((kind, owner): (Kind, &Arc<Object>), of: Kind, object: &Object) -> Option<Action> {
    let mut value = read::value(object)?;
    let mut owners = read::list(&value["metadata"]["ownerReferences"]).to_vec();
    owners.retain(|other| other["uid"] != owner.meta.uid.as_str());
    metadata::set(&mut value, "ownerReferences", (!owners.is_empty()).then(|| json!(owners)));
    if kind == Kind::Job {
        job::untrack(&mut value);
    }
    Some(Action::update(of, value))
}
