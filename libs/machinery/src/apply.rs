//! Server-side apply (KEP-555), and the field ownership that every other kind of write records in
//! `metadata.managedFields`.
//!
//! The semantics are those of structured-merge-diff in kube-apiserver. An apply sets the fields that its configuration
//! names, removes the fields that the same manager applied before, names no longer and nobody else owns, and conflicts
//! where another manager owns a field with a different value.
//!
//! Unlike in Kubernetes 1.34, an apply may empty a map of a custom resource with `{}`, or a keyed list with `null`.

mod check;
mod compare;
mod conflict;
mod created;
mod detached;
mod last_applied;
mod merge;
mod ownership;
mod prune;
mod shape;
mod unaffected;

use std::borrow::Cow;

use serde_json::{Map, Value};

use crate::defaults;
use crate::managed::{FieldSet, Managers, Operation, Owned, OwnerId, is_reset, same_value};
use crate::schema::Schema;
use crate::status::{Reason, Status};

use conflict::Conflict;
pub use detached::DetachedManagers;

/// What field management has to know of a write: its manager, subresource, API version and time.
#[derive(Debug, Clone, Copy)]
pub struct Writer<'a> {
    /// The field manager; empty counts as `unknown`.
    pub manager: &'a str,
    /// The subresource; empty for the object itself.
    pub subresource: &'a str,
    /// The API version of the written object, for example `apps/v1`.
    pub api_version: &'a str,
    /// Whether `status` is a subresource, so that writes to the object itself never own it.
    pub has_status: bool,
    /// The time of the write.
    pub now: jiff::Timestamp,
}

impl Writer<'_> {
    fn owner(&self, operation: Operation) -> OwnerId {
        let manager = if self.manager.is_empty() { "unknown" } else { self.manager };
        OwnerId {
            manager: manager.to_owned(),
            operation,
            api_version: if operation == Operation::Apply {
                String::new()
            } else {
                self.api_version.to_owned()
            },
            subresource: self.subresource.to_owned(),
        }
    }

    fn time(&self) -> String {
        crate::object::metadata::time(self.now)
    }

    /// Keeps only the fields that a write through this subresource can change.
    fn visible(&self, mut set: FieldSet) -> FieldSet {
        match self.subresource {
            "" if self.has_status => _ = set.split_off("status"),
            "status" => {
                let mut kept = set.split_off("status");
                kept.add(&set.split_off("metadata"));
                return kept;
            }
            _ => {}
        }
        set
    }
}

/// Sets `metadata.managedFields` of `new` after a create, update or patch that turned `live` into `new`.
///
/// A create always starts to track ownership. An existing object without managers stays untracked until its first
/// apply, as in kube-apiserver. A `managedFields` of `[]` or `[{}]` in `new` resets all ownership.
pub fn update_managed(schema: &Schema, live: Option<&Value>, new: &mut Value, writer: &Writer<'_>) {
    if live.is_none()
        && let Some(managers) = DetachedManagers::created(schema, new, writer)
    {
        return managers.attach(new);
    }
    let mut listed = take_managed_fields(new);
    let before = live.and_then(managed_fields);
    // The `managedFields` of `live` count as removed, which changes nothing: no manager owns them.
    let base = live.map_or_else(|| Cow::Owned(defaults::zero(schema)), Cow::Borrowed);
    let changes = compare::compare(schema, &base, new).filtered(writer);
    let (mut managers, unaffected) = if listed.as_ref() == before
        && let Some(Value::Array(entries)) = &mut listed
    {
        let unaffected = unaffected::take(schema, entries, &changes, &writer.owner(Operation::Update));
        Managers::decode(listed.as_ref()).map(|managers| (managers, unaffected)).unwrap_or_default()
    } else {
        (managers_of_update(listed.as_ref(), before, writer), Vec::new())
    };
    if live.is_none() || !managers.owners.is_empty() || !unaffected.is_empty() {
        managers = ownership::after_update(schema, changes, managers, writer);
        managers.cap_updates();
    }
    put_managed_fields(new, managers.encode_beside(unaffected));
}

/// The managers from which an update starts: those that it has `listed`, if it may set them, or else the `stored` ones.
fn managers_of_update(listed: Option<&Value>, stored: Option<&Value>, writer: &Writer<'_>) -> Managers {
    let listed = listed.filter(|_| writer.subresource.is_empty());
    if is_reset(listed) {
        return Managers::default();
    }
    match Managers::decode(listed) {
        Ok(managers) if !managers.owners.is_empty() => managers,
        Ok(_) | Err(_) => Managers::decode(stored).unwrap_or_default(),
    }
}

/// Applies the configuration `applied` to `live` and returns the resulting object. Without `live`, this is the object
/// to create.
///
/// When nothing changes, the result equals `live`, timestamps included. A `null` in `applied` is still `null` in the
/// result: whether it means an absent field depends on the type, as in any other request body
/// ([`crate::decode::normalize`], [`defaults::drop_nulls`]).
pub fn apply(
    schema: &Schema,
    live: Option<&Value>,
    applied: &Value,
    writer: &Writer<'_>,
    force: bool,
) -> Result<Value, Status> {
    check::body(schema, applied, writer)?;
    let decoded = Managers::decode(live.and_then(managed_fields));
    let mut managers =
        decoded.map_err(|e| Status::internal(format!("failed to decode managed fields: {e}")))?;
    let empty = Value::Object(Map::new());
    let bare = live.map_or_else(|| empty.clone(), without_managed_fields);
    if managers.owners.is_empty() && live.is_some() {
        let first = Writer { manager: "before-first-apply", ..*writer };
        let changes = compare::compare(schema, &defaults::zero(schema), &bare).filtered(&first);
        managers = ownership::after_update(schema, changes, managers, &first);
    }
    let for_retry = (writer.manager == "kubectl").then(|| managers.clone());
    let mut result = applied_to(schema, &bare, applied, managers, writer, force);
    if let Err(Failed::Conflicts(conflicts)) = &result
        && let Some(managers) = for_retry
        && let Some(ours) = last_applied::owned_by_client_side_apply(schema, &bare, writer.api_version)
    {
        let left: Vec<Conflict> = conflicts.iter().filter(|c| !ours.contains(&c.path)).cloned().collect();
        result = if left.is_empty() {
            applied_to(schema, &bare, applied, managers, writer, true)
        } else {
            Err(Failed::Conflicts(left))
        };
    }
    let (mut object, managers) = match result {
        Ok(done) => done,
        Err(Failed::Conflicts(conflicts)) => return Err(conflict::status(&conflicts)),
        Err(Failed::Malformed(message)) => return Err(Status::new(500, Reason::Unknown, message)),
    };
    if writer.manager == "kubectl" {
        last_applied::sync(&mut object, applied);
    }
    put_managed_fields(&mut object, managers.encode());
    Ok(object)
}

/// Why [`lay_over`] refuses a configuration.
#[derive(Debug, thiserror::Error)]
pub enum LayOverError {
    /// The schema lacks one of its fields, or declares another type.
    #[error("{0}")]
    Fields(String),
    /// The lists or maps at these paths would be replaced as a whole.
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", .0.join(", "))]
    Atomic(Vec<String>),
    /// It cannot be merged with the object.
    #[error("failed to merge patch: {0}")]
    Merge(String),
}

/// Lays every field of `applied`, `null` included, over `live` without recording an owner. This is how the apply
/// configuration of a MutatingAdmissionPolicy changes an object.
pub fn lay_over(schema: &Schema, live: &Value, applied: &Value) -> Result<Value, LayOverError> {
    check::fields(schema, applied).map_err(LayOverError::Fields)?;
    let whole = check::wholes(schema, applied);
    if !whole.is_empty() {
        return Err(LayOverError::Atomic(whole));
    }
    merge::merge(schema, live, applied).map_err(|error| LayOverError::Merge(error.to_string()))
}

enum Failed {
    Conflicts(Vec<Conflict>),
    Malformed(String),
}

fn applied_to(
    schema: &Schema,
    live: &Value,
    applied: &Value,
    mut managers: Managers,
    writer: &Writer<'_>,
    force: bool,
) -> Result<(Value, Managers), Failed> {
    ownership::reconcile(schema, &mut managers);
    let merged = merge::merge(schema, live, applied)
        .map_err(|e| Failed::Malformed(format!("failed to merge config: {e}")))?;
    let owner = writer.owner(Operation::Apply);
    let last = managers.owners.remove(&owner);
    let fields = writer.visible(compare::field_set(schema, applied));
    let to_prune = last.as_ref().filter(|last| !prune::keeps_all(applied, &merged, &fields, &last.fields));
    let owned = Owned {
        fields,
        api_version: writer.api_version.to_owned(),
        time: last.as_ref().and_then(|l| l.time.clone()).or_else(|| Some(writer.time())),
    };
    managers.owners.insert(owner.clone(), owned);
    let new = match to_prune {
        Some(last) => {
            let mut pruned = prune::prune(schema, merged, &managers, &last.fields);
            prune::restore_nulls(Some(schema), &mut pruned, applied, true);
            pruned
        }
        None => merged,
    };
    let comparison = compare::compare(schema, live, &new).filtered(writer);
    let conflicts = ownership::conflicts(&managers, &comparison, &owner);
    if !force && !conflicts.is_empty() {
        return Err(Failed::Conflicts(conflicts));
    }
    ownership::take_over(&mut managers, &comparison, &owner);
    ownership::strip_metadata(&mut managers, &owner);
    let changed = !same_value(live, &new);
    if changed && let Some(owned) = managers.owners.get_mut(&owner) {
        owned.time = Some(writer.time());
    }
    Ok((if changed || new == *live { new } else { live.clone() }, managers))
}

fn managed_fields(object: &Value) -> Option<&Value> {
    object.get("metadata")?.get("managedFields")
}

fn take_managed_fields(object: &mut Value) -> Option<Value> {
    object.get_mut("metadata")?.as_object_mut()?.remove("managedFields")
}

fn without_managed_fields(object: &Value) -> Value {
    let Value::Object(fields) = object else { return object.clone() };
    let copy = |(name, value): (&String, &Value)| (name.clone(), value.clone());
    let bare = |(name, value): (&String, &Value)| match value.as_object().filter(|_| name == "metadata") {
        Some(metadata) => {
            (name.clone(), metadata.iter().filter(|(name, _)| *name != "managedFields").map(copy).collect())
        }
        None => copy((name, value)),
    };
    fields.iter().map(bare).collect()
}

fn put_managed_fields(object: &mut Value, list: Option<Value>) {
    let Some(fields) = object.as_object_mut() else { return };
    let metadata = fields.entry("metadata").or_insert_with(|| Value::Object(Map::new()));
    let Some(metadata) = metadata.as_object_mut() else { return };
    match list {
        Some(list) => metadata.insert("managedFields".to_owned(), list),
        None => metadata.remove("managedFields"),
    };
}

#[cfg(test)]
mod tests;
