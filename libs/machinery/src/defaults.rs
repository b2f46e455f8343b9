//! Defaults of absent fields. They come from the schema, for built-in types also from the rows of `types/defaults.txt`,
//! and last are the zero values that kube-apiserver always writes. Applying the defaults twice gives the same object as
//! applying them once.

mod room;
mod rule;
mod special;

use std::sync::LazyLock;

use serde_json::{Map, Value};

use crate::schema::{Property, Schema, SchemaRef, Type};

pub use room::TooLarge;
pub use rule::DefaultRule;

use room::Room;

const ROWS: &str = include_str!("types/defaults.txt");

/// The default rules of a type, in the order of the table.
pub(crate) fn rules(ty: &str) -> Vec<DefaultRule> {
    static BY_TYPE: LazyLock<Vec<(&str, &str)>> =
        LazyLock::new(|| ROWS.lines().filter_map(|line| line.split_once(' ')).collect());
    BY_TYPE.iter().filter(|(of, _)| *of == ty).filter_map(|(_, row)| DefaultRule::parse(row)).collect()
}

/// Sets the defaults of all absent fields, those of outer objects first. Only for values of bounded size;
/// [`apply_within`] is for what clients send.
pub fn apply(schema: &Schema, value: &mut Value) {
    fill(schema, value, &mut Room::endless());
}

/// Sets defaults like [`apply`], for values from clients: a list of many empty objects is small, yet each of them gets
/// all its defaults.
///
/// Adds about `bytes` of JSON at most. When that is not enough, this fails and leaves the value with a part of its
/// defaults.
pub fn apply_within(schema: &Schema, value: &mut Value, bytes: usize) -> Result<(), TooLarge> {
    let mut room = Room::of(bytes);
    fill(schema, value, &mut room);
    if room.is_over() { Err(TooLarge(bytes)) } else { Ok(()) }
}

/// [`apply_within`] for an object whose `spec` has its defaults already. That is not entered, but the rules of the
/// object's own type see it.
pub fn apply_beside_spec(schema: &Schema, object: &mut Value, bytes: usize) -> Result<(), TooLarge> {
    let Value::Object(fields) = object else { return Ok(()) };
    let (mut room, has_spec) = (Room::of(bytes), fields.contains_key("spec"));
    fill_own_fields(schema, fields, &mut room);
    fill_children(schema, fields.iter_mut().filter(|(name, _)| !has_spec || *name != "spec"), &mut room);
    if room.is_over() { Err(TooLarge(bytes)) } else { Ok(()) }
}

/// Replaces the status of an object of a built-in type by the default, and sets the defaults that follow from its metadata.
/// Its `spec` must have its defaults already, and is not visited.
pub fn reset_status(schema: &Schema, object: &mut Value) {
    let Value::Object(fields) = object else { return };
    fields.remove("status");
    let spec = fields.remove_entry("spec");
    fill_object(schema, fields, &mut Room::endless());
    fields.extend(spec);
}

fn fill(schema: &Schema, value: &mut Value, room: &mut Room) {
    match value {
        Value::Object(fields) => fill_object(schema, fields, room),
        Value::Array(items) => {
            let Some(of) = schema.item() else { return };
            for item in items {
                if room.is_over() {
                    return;
                }
                replace_null(of, item, room);
                fill(of, item, room);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn fill_object(schema: &Schema, fields: &mut Map<String, Value>, room: &mut Room) {
    fill_own_fields(schema, fields, room);
    fill_children(schema, fields.iter_mut(), room);
}

fn fill_own_fields(schema: &Schema, fields: &mut Map<String, Value>, room: &mut Room) {
    for (name, property) in &schema.properties {
        let Some(default) = property.default() else { continue };
        let absent = match fields.get(&**name) {
            None => true,
            Some(value) => value.is_null() && !property.schema.get().nullable,
        };
        if absent {
            room.take_value(default);
            fields.insert(name.to_string(), default.clone());
        }
    }
    let before = fields.len();
    for rule in &schema.defaulting {
        rule.apply(fields);
    }
    for name in &schema.required {
        if fields.get(&**name).is_none_or(Value::is_null)
            && let Some(written) = schema.property(name).and_then(Property::written)
        {
            fields.insert(name.to_string(), written);
        }
    }
    // A rule may remove more fields than it adds: `stringData` is merged into `data`.
    room.take_fields(fields.len().saturating_sub(before));
}

fn fill_children<'a>(
    schema: &Schema,
    fields: impl Iterator<Item = (&'a String, &'a mut Value)>,
    room: &mut Room,
) {
    for (name, value) in fields.filter(|(_, value)| value.is_object() || value.is_array() || value.is_null())
    {
        if room.is_over() {
            return;
        }
        let Some(of) = schema.field(name) else { continue };
        if value.is_null() && schema.property(name).is_none() {
            replace_null(of, value, room);
        }
        fill(of, value, room);
    }
}

/// The empty object of a built-in type as Go writes it: with struct fields that are not pointers, and with fields that
/// are always written. Field managers own only what differs from it. Empty for custom resources.
pub fn zero(schema: &Schema) -> Value {
    let mut fields = Map::new();
    for (name, property) in &schema.properties {
        let value = match property.default() {
            Some(Value::Object(default)) if default.is_empty() && property.number > 0 => {
                zero(property.schema.get())
            }
            _ => match property.written() {
                Some(value) => value,
                None => continue,
            },
        };
        fields.insert(name.to_string(), value);
    }
    Value::Object(fields)
}

/// Replaces a `null` by the default, where `null` is not allowed and there is a default.
fn replace_null(schema: &Schema, value: &mut Value, room: &mut Room) {
    if value.is_null()
        && !schema.nullable
        && let Some(default) = &schema.default
    {
        room.take_value(default);
        *value = (**default).clone();
    }
}

/// Removes every `null` of a custom resource where `null` is not allowed and there is no default; kube-apiserver treats
/// such a field as absent. Metadata has a built-in type and is left alone.
pub fn drop_nulls(schema: &Schema, value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|name, value| {
            let of = match schema.property(name).map(|property| &property.schema) {
                Some(SchemaRef::Type(_)) => return true,
                Some(SchemaRef::Inline(of)) => &**of,
                // A value of any type may be `null`.
                None => match schema.additional.as_ref().map(SchemaRef::get) {
                    Some(of) if of.ty != Type::Any => of,
                    Some(_) | None => return true,
                },
            };
            if value.is_null() {
                return of.nullable || of.default.is_some();
            }
            drop_nulls(of, value);
            true
        });
    } else if let (Value::Array(items), Some(of)) = (value, schema.item()) {
        items.iter_mut().for_each(|item| drop_nulls(of, item));
    }
}

#[cfg(test)]
mod tests;
