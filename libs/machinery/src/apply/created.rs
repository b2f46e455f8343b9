//! The `managedFields` of a new object, written as text in one walk. Its creator owns all that differs from the empty
//! object, and no other manager needs that as a field set.

use serde_json::Value;

use super::ownership::UNOWNED;
use super::shape::{Shape, element, field, fields, items, shape};
use super::{Writer, compare};
use crate::defaults;
use crate::json::write;
use crate::managed::{Operation, field_key};
use crate::schema::{ListType, Schema};

/// Where a value stands, as far as that keeps its fields from being owned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Root { has_status: bool },
    Metadata,
    Other,
}

impl Position {
    /// The position of a field; `None` if nobody owns it.
    fn of_field(self, name: &str) -> Option<Self> {
        match (self, name) {
            (Self::Root { .. }, "apiVersion" | "kind") | (Self::Root { has_status: true }, "status") => None,
            (Self::Root { .. }, "metadata") => Some(Self::Metadata),
            (Self::Metadata, _) if UNOWNED.contains(&name) => None,
            _ => Some(Self::Other),
        }
    }
}

/// The JSON of the `managedFields` of an object that is created without any; `None` if the writer owns nothing.
pub(super) fn managed_fields(schema: &Schema, object: &Value, writer: &Writer<'_>) -> Option<Vec<u8>> {
    let (mut fields, root) = (Vec::with_capacity(4096), Position::Root { has_status: writer.has_status });
    if !owned(&mut fields, Some(schema), Some(&defaults::zero(schema)), object, root) {
        return None;
    }
    let entry = writer.owner(Operation::Update).entry(writer.api_version, Some(&writer.time()), Value::Null);
    let mut list = Vec::with_capacity(fields.len() + 512);
    write::sequence(&mut list, *b"[]", entry.as_object(), |out, entry| {
        write::object(out, entry, |out, name, value| match name {
            "fieldsV1" => out.extend_from_slice(&fields),
            _ => write::write(out, value),
        });
    });
    Some(list)
}

/// Appends the `fieldsV1` of a value where the empty object has `zero`. Returns false if nothing of it is owned; the
/// caller then discards the text.
fn owned(
    out: &mut Vec<u8>,
    schema: Option<&Schema>,
    zero: Option<&Value>,
    value: &Value,
    at: Position,
) -> bool {
    let of_value = shape(schema, Some(value));
    let is_alike = zero.is_none() || (shape(schema, zero).same_kind(&of_value) && items(zero).is_empty());
    let (start, is_member) = (out.len(), zero.is_none() && at == Position::Other);
    out.push(b'{');
    if is_member {
        out.extend_from_slice(br#"".":{},"#);
    }
    let first = out.len();
    match (of_value, fields(Some(value)), items(Some(value))) {
        (Shape::Map(schema), Some(fields), _) if is_alike => {
            for (name, value) in fields {
                let Some(below) = at.of_field(name) else { continue };
                let (before, zero) = (out.len(), zero.and_then(|zero| zero.get(name)));
                // A scalar is a leaf in every schema.
                let needs_schema = zero.is_some() || value.is_object() || value.is_array();
                let child =
                    field(schema.filter(|_| needs_schema), name, matches!(at, Position::Root { .. })).0;
                write_field_key(out, name);
                if owned(out, child, zero, value, below) { out.push(b',') } else { out.truncate(before) }
            }
        }
        (Shape::List(list), _, items @ [_, ..]) if is_alike => owned_items(out, list, items),
        _ if zero.is_some() && at == Position::Other => {
            out.truncate(start);
            let written = compare::written(schema, zero, value);
            return written.map(|fields| write::write(out, &Value::Object(fields))).is_some();
        }
        _ => {}
    }
    let has_members = out.len() > first;
    out.truncate(if has_members { out.len() - 1 } else { start + 1 });
    out.push(b'}');
    is_member || has_members
}

/// Appends the fields for the items of a list, each with a comma after it.
fn owned_items(out: &mut Vec<u8>, list: &Schema, items: &[Value]) {
    let mut keyed: Vec<_> = items.iter().filter_map(|item| Some((item_key(list, item)?, item))).collect();
    keyed.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
    for same in keyed.chunk_by(|(a, _), (b, _)| a == b) {
        write::string(out, &same[0].0);
        out.push(b':');
        // Elements with a duplicate key are owned as a whole.
        let item = if let [(_, only)] = same { only } else { &Value::Null };
        owned(out, list.item(), None, item, Position::Other);
        out.push(b',');
    }
}

/// Most items have a plain name as their only key.
fn item_key(list: &Schema, item: &Value) -> Option<String> {
    if let ListType::Map { keys } = &list.list
        && let [key] = &**keys
        && let Some(Value::String(name)) = item.get(&**key)
        && !(write::needs_escapes(key) || write::needs_escapes(name))
    {
        return Some([r#"k:{""#, key, r#"":""#, name, r#""}"#].concat());
    }
    element(list, item).ok().map(|step| step.to_key())
}

fn write_field_key(out: &mut Vec<u8>, name: &str) {
    if write::needs_escapes(name) {
        write::string(out, &field_key(name));
    } else {
        out.extend_from_slice(b"\"f:");
        out.extend_from_slice(name.as_bytes());
        out.push(b'"');
    }
    out.push(b':');
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{RngAlgorithm, TestRng};
    use serde_json::json;

    use super::super::{DetachedManagers, update_managed};
    use super::*;
    use crate::schema::Type;

    /// A value with empty, null and mistyped parts, and with few enough scalars for duplicate keys.
    fn sample(schema: &Schema, depth: u8, rng: &mut TestRng) -> Value {
        let odd = [
            json!("a"),
            json!("\""),
            json!(""),
            json!(0),
            json!(1),
            json!(null),
            json!({}),
            json!([]),
            json!({"x": 1}),
        ];
        match schema.item() {
            _ if depth == 0 || rng.next_u32().is_multiple_of(12) => {}
            Some(item) => return (0..rng.next_u32() % 4).map(|_| sample(item, depth - 1, rng)).collect(),
            None if schema.ty == Type::Object => {
                let names = schema.properties.keys().map(|name| &**name).chain(["other", "o\"ther"]);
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
            let text = DetachedManagers::created(schema, &new, &writer).unwrap().to_vec(&new);
            assert_eq!(String::from_utf8(text).unwrap(), expected.to_string());
            update_managed(schema, None, &mut new, &writer);
            assert_eq!(new, expected, "{}", resource.kind);
        }
    }
}
