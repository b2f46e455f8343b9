//! Removes the fields that an applier named before, names no longer, and nobody else owns.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::compare::field_set;
use super::shape::{Shape, element, field, shape};
use crate::managed::{FieldSet, Managers, PathElement};
use crate::schema::{Schema, Type};

/// Whether [`prune`] would remove nothing, because the applier still names every field of `last`; `fields` are those of
/// `applied`. That is the usual apply. A `null` or `{}` can name a field whose contents are all removed, and the field
/// with them.
pub(super) fn keeps_all(applied: &Value, merged: &Value, fields: &FieldSet, last: &FieldSet) -> bool {
    last.is_empty() || last.is_subset(fields) && !may_empty(applied, merged)
}

/// Whether `applied` has a `null` or `{}` where `merged` may have contents.
fn may_empty(applied: &Value, merged: &Value) -> bool {
    match applied.as_object().filter(|fields| !fields.is_empty()) {
        Some(fields) => fields.iter().any(|(name, value)| may_empty(value, &merged[name])),
        None => applied.is_null() || (has_empty(applied) && applied != merged),
    }
}

fn has_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.iter().any(has_empty),
        Value::Object(fields) => fields.is_empty() || fields.values().any(has_empty),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// `merged` without the fields that `last` named and no manager in `managers` owns.
pub(super) fn prune(schema: &Schema, merged: Value, managers: &Managers, last: &FieldSet) -> Value {
    let named = |set: &FieldSet| with_named_fields(Some(schema), set, true);
    let last = named(last);
    let all = named(&field_set(schema, &merged));
    let owned = managers.owners.values().fold(FieldSet::default(), |all, owned| all.union(&owned.fields));

    let pruned = without(schema, &merged, &last);
    let kept = named(&field_set(schema, &pruned)).union(&named(&owned));
    let pruned = without(schema, &merged, &all.difference(&kept));
    // Only fields that this applier had named may be removed. Other fields without an owner stay.
    let kept = named(&field_set(schema, &pruned));
    without(schema, &merged, &all.difference(&kept).intersection(&last))
}

/// Puts an applied `null` in place of a map or list that pruning has emptied. `{}` would mean something else: a selector
/// of everything, or a second source of a volume.
pub(super) fn restore_nulls(schema: Option<&Schema>, pruned: &mut Value, applied: &Value, is_root: bool) {
    let is_empty =
        pruned.as_object().is_some_and(Map::is_empty) || pruned.as_array().is_some_and(Vec::is_empty);
    if applied.is_null() && is_empty {
        *pruned = Value::Null;
    }
    match (shape(schema, Some(applied)), pruned, applied) {
        (Shape::Map(schema), Value::Object(fields), Value::Object(applied)) => {
            for (name, applied) in applied {
                if let Some(value) = fields.get_mut(name) {
                    restore_nulls(field(schema, name, is_root).0, value, applied, false);
                }
            }
        }
        (Shape::List(list), Value::Array(items), Value::Array(applied)) => {
            let by_key: BTreeMap<PathElement, &Value> =
                applied.iter().filter_map(|item| Some((element(list, item).ok()?, item))).collect();
            for item in items {
                if let Some(applied) = element(list, item).ok().and_then(|key| by_key.get(&key)) {
                    restore_nulls(list.item(), item, applied, false);
                }
            }
        }
        _ => {}
    }
}

fn without(schema: &Schema, object: &Value, items: &FieldSet) -> Value {
    remove(Some(schema), object, items, true)
}

/// Removes the fields of the set from the value. A map or list that becomes empty stays: the set would name it if it
/// were to be removed too.
fn remove(schema: Option<&Schema>, value: &Value, items: &FieldSet, is_root: bool) -> Value {
    match (shape(schema, Some(value)), value) {
        (Shape::Map(schema), Value::Object(fields)) => {
            let mut left = Map::new();
            for (name, value) in fields {
                let step = PathElement::field(name);
                if items.members().contains(&step) {
                    continue;
                }
                let kept = match items.below(&step) {
                    Some(below) => remove(field(schema, name, is_root).0, value, below, false),
                    None => value.clone(),
                };
                left.insert(name.clone(), kept);
            }
            Value::Object(left)
        }
        (Shape::List(list), Value::Array(elements)) => {
            let kept = elements.iter().filter_map(|item| {
                let Ok(step) = element(list, item) else { return Some(item.clone()) };
                if items.members().contains(&step) {
                    return None;
                }
                Some(match items.below(&step) {
                    Some(below) => remove(list.item(), item, below, false),
                    None => item.clone(),
                })
            });
            Value::Array(kept.collect())
        }
        _ => value.clone(),
    }
}

/// The set, with every declared field on the path to a member added as a member.
fn with_named_fields(schema: Option<&Schema>, set: &FieldSet, is_root: bool) -> FieldSet {
    let mut result = FieldSet::default();
    for member in set.members() {
        result.insert(std::slice::from_ref(member));
    }
    let known = schema.filter(|s| s.ty != Type::Any);
    for (step, below) in set.children() {
        let (child, declared) = match step {
            PathElement::Field(name) => field(known, name, is_root),
            PathElement::Key(_) => (known.and_then(Schema::item), false),
            PathElement::Value(_) | PathElement::Index(_) => (None, false),
        };
        if declared {
            result.insert(std::slice::from_ref(step));
        }
        result.adopt(step.clone(), with_named_fields(child, below, false));
    }
    result
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Writer, merge::merge};
    use super::*;
    use crate::json::tests::Generator;
    use crate::managed::{Operation, Owned};
    use crate::resource::builtin;

    /// Removes every `{}` below the value.
    fn drop_empty(value: &mut Value) {
        let keep = |value: &mut Value| {
            drop_empty(value);
            !value.as_object().is_some_and(Map::is_empty)
        };
        match value {
            Value::Array(items) => items.retain_mut(keep),
            Value::Object(fields) => fields.retain(|_, value| keep(value)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn an_apply_that_keeps_all_has_nothing_to_prune(seed: [u8; 32], keeps_empty: bool) {
            let (mut generator, mut tried) = (Generator::well_typed(seed), 0);
            let now = jiff::Timestamp::UNIX_EPOCH;
            let writer = Writer { manager: "m", subresource: "", api_version: "v1", has_status: true, now };
            for resource in builtin() {
                let schema = resource.schema.get();
                let (live, mut applied) = (generator.object(schema, 4), generator.object(schema, 4));
                if !keeps_empty {
                    drop_empty(&mut applied);
                }
                let Ok(merged) = merge(schema, &live, &applied) else { continue };
                let fields = writer.visible(field_set(schema, &applied));
                if !keeps_all(&applied, &merged, &fields, &fields) {
                    prop_assert!(keeps_empty);
                    continue;
                }
                let owned = Owned { fields: fields.clone(), api_version: "v1".to_owned(), time: None };
                let managers = Managers { owners: [(writer.owner(Operation::Apply), owned)].into() };
                prop_assert_eq!(prune(schema, merged.clone(), &managers, &fields), merged, "{}", applied);
                tried += 1;
            }
            prop_assert!(tried > 0);
        }
    }
}
