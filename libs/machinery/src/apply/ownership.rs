//! How a write changes the owners of fields.

use std::sync::OnceLock;

use super::Writer;
use super::compare::Comparison;
use super::conflict::Conflict;
use super::shape::{field, is_atomic};
use crate::managed::{FieldSet, Managers, Operation, Owned, OwnerId, PathElement};
use crate::schema::Schema;

/// Metadata fields that the server sets or that identify the object. No manager ever owns them.
pub(super) const UNOWNED: [&str; 9] = [
    "name",
    "namespace",
    "creationTimestamp",
    "selfLink",
    "uid",
    "clusterName",
    "generation",
    "managedFields",
    "resourceVersion",
];

/// The managers after an update with these changes: the writer owns the fields it changed, and removed
/// fields have no owner any more.
pub(super) fn after_update(
    schema: &Schema,
    comparison: Comparison,
    mut managers: Managers,
    writer: &Writer<'_>,
) -> Managers {
    reconcile(schema, &mut managers);
    for owned in managers.owners.values_mut() {
        comparison.disown(&mut owned.fields);
    }
    managers.drop_empty();
    let mut written = comparison.written;
    written.subtract(unowned());
    if !written.is_empty() {
        let owner = writer.owner(Operation::Update);
        let fields = match managers.owners.remove(&owner) {
            Some(Owned { mut fields, .. }) => {
                fields.add(&written);
                fields
            }
            None => written,
        };
        let owned = Owned { fields, api_version: writer.api_version.to_owned(), time: Some(writer.time()) };
        managers.owners.insert(owner, owned);
    }
    managers
}

/// The fields that this write changes and other managers own.
pub(super) fn conflicts(managers: &Managers, comparison: &Comparison, writer: &OwnerId) -> Vec<Conflict> {
    let others = managers.owners.iter().filter(|(id, _)| *id != writer);
    others
        .flat_map(|(id, owned)| {
            let paths = owned.fields.intersection(&comparison.written).paths();
            paths.into_iter().map(|path| Conflict { owner: id.clone(), path })
        })
        .collect()
}

/// Removes the fields that this write changed or removed from the sets of all other managers.
pub(super) fn take_over(managers: &mut Managers, comparison: &Comparison, writer: &OwnerId) {
    for (_, owned) in managers.owners.iter_mut().filter(|(id, _)| *id != writer) {
        comparison.disown(&mut owned.fields);
    }
    managers.drop_empty();
}

/// Removes the fields that no manager may own from the writer's set.
pub(super) fn strip_metadata(managers: &mut Managers, writer: &OwnerId) {
    if let Some(owned) = managers.owners.get_mut(writer) {
        owned.fields.subtract(unowned());
    }
    managers.drop_empty();
}

fn unowned() -> &'static FieldSet {
    static SET: OnceLock<FieldSet> = OnceLock::new();
    SET.get_or_init(|| {
        let metadata = PathElement::field("metadata");
        let mut set = FieldSet::of([
            &[PathElement::field("apiVersion")][..],
            &[PathElement::field("kind")][..],
            std::slice::from_ref(&metadata),
        ]);
        for name in UNOWNED {
            set.insert(&[metadata.clone(), PathElement::field(name)]);
        }
        set
    })
}

/// Adapts stored field sets to a schema that has made a granular field atomic since they were written: members below
/// the field are replaced by the field itself.
pub(super) fn reconcile(schema: &Schema, managers: &mut Managers) {
    for owned in managers.owners.values_mut() {
        let mut now_atomic = FieldSet::default();
        find_atomic(Some(schema), &owned.fields, &mut Vec::new(), &mut now_atomic);
        if !now_atomic.is_empty() {
            owned.fields = owned.fields.difference_with_children(&now_atomic).union(&now_atomic);
        }
    }
}

/// Atomic fields of the schema below which the set has members.
fn find_atomic<'a>(
    schema: Option<&Schema>,
    set: &'a FieldSet,
    path: &mut Vec<&'a PathElement>,
    found: &mut FieldSet,
) {
    for (step, below) in set.children() {
        let child = match step {
            PathElement::Field(name) => field(schema, name, path.is_empty()).0,
            PathElement::Key(_) => schema.and_then(Schema::item),
            PathElement::Value(_) | PathElement::Index(_) => None,
        };
        let Some(child) = child else { continue };
        path.push(step);
        if is_atomic(child) && !below.is_empty() {
            found.insert(&path.iter().copied().cloned().collect::<Vec<_>>());
        } else {
            find_atomic(Some(child), below, path, found);
        }
        path.pop();
    }
}
