//! The `fieldsV1` of a new object, written in one walk. Its creator owns all that differs from the empty object, and no
//! other manager needs that as a field set.

use serde_json::{Map, Value};

use super::ownership::UNOWNED;
use super::shape::{Fields, Shape, element, field, fields, items, shape};
use super::{Writer, compare};
use crate::defaults;
use crate::managed::{Operation, field_key};
use crate::schema::Schema;

/// The `managedFields` of an object that is created without any; `None` if the writer owns nothing.
pub(super) fn managed_fields(schema: &Schema, object: &Value, writer: &Writer<'_>) -> Option<Value> {
    let mut owned = owned(Some(schema), Some(&defaults::zero(schema)), object, true)?;
    owned.retain(|key, below| match (key.as_str(), below) {
        ("f:apiVersion" | "f:kind", _) => false,
        ("f:status", _) => !writer.has_status,
        ("f:metadata", Value::Object(metadata)) => {
            metadata.retain(|key, _| key.strip_prefix("f:").is_some_and(|name| !UNOWNED.contains(&name)));
            !metadata.is_empty()
        }
        _ => true,
    });
    (!owned.is_empty()).then(|| {
        let owner = writer.owner(Operation::Update);
        Value::Array(vec![owner.entry(writer.api_version, Some(&writer.time()), Value::Object(owned))])
    })
}

/// The `fieldsV1` of a value where the empty object has `zero`; `None` if nothing of it is owned.
fn owned(schema: Option<&Schema>, zero: Option<&Value>, value: &Value, is_root: bool) -> Option<Fields> {
    let of_value = shape(schema, Some(value));
    let is_alike = zero.is_none() || (shape(schema, zero).same_kind(&of_value) && items(zero).is_empty());
    let mut below = Map::new();
    match (of_value, fields(Some(value)), items(Some(value))) {
        (Shape::Map(schema), Some(fields), _) if is_alike => {
            for (name, value) in fields {
                let (child, zero) = (field(schema, name, is_root).0, zero.and_then(|zero| zero.get(name)));
                if let Some(owned) = owned(child, zero, value, false) {
                    below.insert(field_key(name), Value::Object(owned));
                }
            }
        }
        (Shape::List(list), _, items @ [_, ..]) if is_alike => {
            for item in items {
                let Ok(step) = element(list, item) else { continue };
                // Elements with a duplicate key are owned as a whole.
                let entry = below.entry(step.to_key()).and_modify(|first| *first = Value::Object(Map::new()));
                entry.or_insert_with(|| {
                    Value::Object(owned(list.item(), None, item, false).unwrap_or_default())
                });
            }
        }
        _ if zero.is_some() => return compare::written(schema, zero, value, is_root),
        _ => {}
    }
    if zero.is_none() && !below.is_empty() {
        below.insert(".".to_owned(), Value::Object(Map::new()));
    }
    (zero.is_none() || !below.is_empty()).then_some(below)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{RngAlgorithm, TestRng};
    use serde_json::json;

    use super::super::update_managed;
    use super::*;
    use crate::schema::Type;

    /// A value with empty, null and mistyped parts, and with few enough scalars for duplicate keys.
    fn sample(schema: &Schema, depth: u8, rng: &mut TestRng) -> Value {
        let odd =
            [json!("a"), json!(""), json!(0), json!(1), json!(null), json!({}), json!([]), json!({"x": 1})];
        match schema.item() {
            _ if depth == 0 || rng.next_u32().is_multiple_of(12) => {}
            Some(item) => return (0..rng.next_u32() % 4).map(|_| sample(item, depth - 1, rng)).collect(),
            None if schema.ty == Type::Object => {
                let names = schema.properties.keys().map(|name| &**name).chain(["other"]);
                let field = |name| {
                    let of = schema.field(name).filter(|_| rng.next_u32().is_multiple_of(2))?;
                    Some((name, sample(of, depth - 1, rng)))
                };
                return names.filter_map(field).collect();
            }
            None => {}
        }
        odd[rng.next_u32() as usize % odd.len()].clone()
    }

    /// `managedFields: []` takes the way of an update.
    #[test]
    fn the_creator_owns_what_an_update_of_the_empty_object_would() {
        let mut rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        for (resource, round) in
            crate::resource::builtin().iter().flat_map(|it| (0..40).map(move |n| (it, n)))
        {
            let mut new = sample(resource.schema.get(), 6, &mut rng);
            if !new.is_object() {
                new = json!({});
            }
            (new["apiVersion"], new["kind"], new["metadata"]) =
                (json!("v1"), json!("Any"), json!({"name": "a", "uid": "b"}));
            if round % 3 == 0 {
                (new["metadata"]["labels"], new["metadata"]["finalizers"]) =
                    (json!({"a": "b"}), json!(["a", "b", "a"]));
            }
            let schema = if round % 5 == 0 { Schema::anything() } else { resource.schema.get() };
            let now = jiff::Timestamp::UNIX_EPOCH;
            let writer =
                Writer { manager: "m", subresource: "", api_version: "v1", has_status: round % 2 == 0, now };
            let mut expected = new.clone();
            expected["metadata"]["managedFields"] = json!([]);
            update_managed(schema, None, &mut expected, &writer);
            update_managed(schema, None, &mut new, &writer);
            assert_eq!(new, expected, "{}", resource.kind);
        }
    }
}
