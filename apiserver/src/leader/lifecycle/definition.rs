//! Deletes CustomResourceDefinitions: first all custom resources, then the definition itself. After that, a definition
//! that waited for the same names can have them accepted.

use litek8s_machinery::json::Projection;
use litek8s_machinery::object::condition::{self, Condition};
use litek8s_store::{Command, GroupResource, Object, ObjectKey};
use serde_json::Value;

use super::controllers::Facts;
use super::edit;
use super::removal::{Propagation, remove};
use crate::api::registry::is_stored_by_builtin;
use crate::extensions::{CLEANUP_FINALIZER, settle_among};

pub(super) fn key(name: &str) -> ObjectKey {
    ObjectKey::new(GroupResource::new("apiextensions.k8s.io", "customresourcedefinitions"), "", name)
}

/// The commands that a CustomResourceDefinition needs.
pub(super) fn decide(facts: &Facts<'_>, name: &str) -> Vec<Command> {
    let Some(definition) = facts.view.get(&key(name)) else { return leftovers(facts, name) };
    if !definition.meta.is_terminating() {
        return accept_names(facts, definition).into_iter().collect();
    }
    let Some(mut value) = edit::value(definition) else { return Vec::new() };
    if !definition.meta.finalizers.iter().any(|f| f == CLEANUP_FINALIZER) {
        return Vec::new();
    }
    let text = |pointer: &str| value.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let resource = GroupResource::new(text("/spec/group"), text("/spec/names/plural"));
    if is_stored_by_builtin(&resource) {
        return finish(
            definition,
            value,
            facts,
            "OverlappingBuiltInResource",
            "instances overlap with built-in resources in storage",
        );
    }
    let instances: Vec<&Object> = facts.view.list(&resource, None).map(|object| &**object).collect();
    if instances.is_empty() {
        let (reason, message) = if condition::is_true(&value, "Established") {
            ("InstanceDeletionCompleted", "removed all instances")
        } else {
            ("NeverEstablished", "resource was never established")
        };
        return finish(definition, value, facts, reason, message);
    }
    let mut commands: Vec<Command> =
        instances.into_iter().filter_map(|object| remove(facts, object, Propagation::Background)).collect();
    let condition = Condition {
        ty: "Terminating",
        status: "True",
        reason: "InstanceDeletionInProgress",
        message: "CustomResource deletion is in progress",
    };
    condition::set_observed(&mut value, &condition, facts.now);
    commands.extend(edit::update(definition, &value));
    commands
}

/// Accepts a definition's names if they are no longer in conflict with those of another one.
fn accept_names(facts: &Facts<'_>, definition: &Object) -> Option<Command> {
    if condition::is_true(&Projection::all_except(&["spec"]).parse(&definition.json)?, "NamesAccepted") {
        return None;
    }
    let mut value = edit::value(definition)?;
    settle_among(facts.view, &mut value, facts.now);
    edit::update(definition, &value)
}

fn finish(
    definition: &Object,
    mut value: Value,
    facts: &Facts<'_>,
    reason: &str,
    message: &str,
) -> Vec<Command> {
    let condition = Condition { ty: "Terminating", status: "False", reason, message };
    condition::set_observed(&mut value, &condition, facts.now);
    edit::drop_finalizer(&mut value, CLEANUP_FINALIZER);
    edit::finish(definition, &value, false).into_iter().collect()
}

/// Deletes custom resources that were created while their definition was being removed.
fn leftovers(facts: &Facts<'_>, definition: &str) -> Vec<Command> {
    let Some((plural, group)) = definition.split_once('.') else { return Vec::new() };
    let resource = GroupResource::new(group, plural);
    if is_stored_by_builtin(&resource) {
        return Vec::new();
    }
    // They are deleted regardless of finalizers: nobody can reach them any more, not even to remove a finalizer.
    facts.view.list(&resource, None).map(|object| edit::delete(object)).collect()
}
