//! Deletes an object as a client's `DELETE` request would: immediately, or by marking it for its finalizers or grace
//! period.

use litek8s_machinery::object::metadata;
use litek8s_machinery::time::seconds_after;
use litek8s_store::{Command, Object};
use serde_json::Value;

use super::controllers::Facts;
use super::edit;
use super::garbage::{FOREGROUND, ORPHAN};

/// What happens to the dependents, as in `DeleteOptions.propagationPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Propagation {
    /// They are deleted after the object.
    Background,
    /// They are deleted before the object.
    Foreground,
    /// They are kept, without their owner reference.
    Orphan,
}

/// The command that starts a deletion; `None` if the object is already being deleted.
pub(super) fn remove(facts: &Facts<'_>, object: &Object, propagation: Propagation) -> Option<Command> {
    if object.meta.is_terminating() {
        return None;
    }
    let served = facts.table.resources().find(|served| served.key == object.key.resource);
    let Some(served) = served else { return remove_unserved(facts, object) };
    let strategy = &served.strategy;
    let mut value = edit::value(object)?;
    let kept = metadata::finalizers(&value).into_iter().filter(|f| !matches!(*f, ORPHAN | FOREGROUND));
    let mut finalizers: Vec<String> = kept.map(str::to_owned).collect();
    match propagation {
        Propagation::Background => {}
        Propagation::Foreground => finalizers.push(FOREGROUND.to_owned()),
        Propagation::Orphan => finalizers.push(ORPHAN.to_owned()),
    }
    let grace = strategy.grace_period(&value, None).unwrap_or(0);
    let waits = !finalizers.is_empty() || strategy.held(&value);
    edit::set_finalizers(&mut value, finalizers);
    if grace == 0 && !waits {
        return Some(edit::delete(object));
    }
    mark(facts, &mut value, grace);
    strategy.mark_deleting(&mut value);
    edit::update(object, &value)
}

/// Deletes an object whose kind is not served: only its metadata can be interpreted.
fn remove_unserved(facts: &Facts<'_>, object: &Object) -> Option<Command> {
    if object.meta.finalizers.is_empty() {
        return Some(edit::delete(object));
    }
    let mut value = edit::value(object)?;
    mark(facts, &mut value, 0);
    edit::update(object, &value)
}

fn mark(facts: &Facts<'_>, value: &mut Value, grace: i64) {
    let at = seconds_after(facts.now, grace);
    metadata::bump_generation(value);
    metadata::set(value, "deletionTimestamp", Some(Value::from(metadata::time(at))));
    metadata::set(value, "deletionGracePeriodSeconds", Some(Value::from(grace)));
}
