//! Fields that a schema does not know, pruning, and the normal form of built-in types.

use serde_json::{Map, Value};

use super::scalars;
use crate::field::Path;
use crate::schema::{Property, Schema, SchemaRef, Type, Wire, Zero};
use crate::types::object_meta;

/// No more unknown fields than this are listed, as in kube-apiserver.
const MAX_UNKNOWN: usize = 100;

/// The paths of the first 100 fields that the schema does not know, in order.
pub fn unknown_fields(schema: &Schema, value: &Value) -> Vec<String> {
    let mut out = Vec::new();
    unknown(schema, value, &Path::root(), &mut out);
    out
}

fn unknown(schema: &Schema, value: &Value, path: &Path<'_>, out: &mut Vec<String>) {
    if out.len() >= MAX_UNKNOWN {
        return;
    }
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let here = path.child(name);
                match known(schema, name) {
                    Known::As(schema) => unknown(schema, value, &here, out),
                    Known::Kept => {}
                    Known::Not if out.len() < MAX_UNKNOWN => out.push(here.to_string()),
                    Known::Not => return,
                }
            }
        }
        Value::Array(items) => {
            if let Some(schema) = schema.item() {
                for (at, item) in items.iter().enumerate() {
                    unknown(schema, item, &path.index(at), out);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// How a schema treats the name of a field.
enum Known<'a> {
    As(&'a Schema),
    Kept,
    Not,
}

fn known<'a>(schema: &'a Schema, name: &str) -> Known<'a> {
    // In an embedded object, the schema of `metadata` only adds validation. Its type is always ObjectMeta.
    if schema.embedded_resource {
        match name {
            "apiVersion" | "kind" => return Known::Kept,
            "metadata" => return object_meta().map_or(Known::Kept, Known::As),
            _ => {}
        }
    }
    match schema.field(name) {
        Some(schema) => Known::As(schema),
        None if schema.preserve_unknown => Known::Kept,
        None => Known::Not,
    }
}

/// Removes every field that the schema does not know. Idempotent.
pub fn prune(schema: &Schema, value: &mut Value) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| match known(schema, name) {
            Known::As(schema) => {
                prune(schema, value);
                true
            }
            Known::Kept => true,
            Known::Not => false,
        }),
        Value::Array(items) => {
            if let Some(schema) = schema.item() {
                items.iter_mut().for_each(|item| prune(schema, item));
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Brings an object of a built-in type into the form that it has after a round trip through kube-apiserver's Go
/// structs: quantities, times and bytes in their canonical notation, no `null`, and no zero values in fields where they mean
/// the same as absent. Idempotent. Not for custom resources, where a zero value is a value of its own.
pub fn normalize(schema: &Schema, value: &mut Value) {
    match value {
        Value::Object(fields) => normalize_object(schema, fields),
        Value::Array(items) => {
            if let Some(schema) = schema.item() {
                items.retain_mut(|item| normalize_item(schema, item));
            }
        }
        Value::Number(_) | Value::String(_) => scalars::normalize(schema.wire, value),
        Value::Null | Value::Bool(_) => {}
    }
}

/// Does the same as [`normalize`] for the metadata of a custom resource, the only part of it that has a built-in type.
pub fn normalize_metadata(object: &mut Value) {
    if let (Some(schema), Some(metadata)) = (object_meta(), object.get_mut("metadata")) {
        normalize(schema, metadata);
    }
}

fn normalize_object(schema: &Schema, fields: &mut Map<String, Value>) {
    if schema.properties.is_empty() {
        if let Some(of) = schema.additional.as_ref().map(SchemaRef::get) {
            fields.retain(|_, value| normalize_item(of, value));
        }
        return;
    }
    fields.retain(|name, value| match schema.property(name) {
        Some(property) => {
            normalize(property.schema.get(), value);
            !means_absent(property, value)
        }
        None => true,
    });
}

/// Normalizes an item of a list or a map, and returns whether it stays.
fn normalize_item(schema: &Schema, item: &mut Value) -> bool {
    normalize(schema, item);
    !item.is_null() || replace_null(schema, item)
}

/// Replaces a `null` item of a list or a map by the zero value, as Go's decoder does. Returns whether the item stays:
/// the zero of a time is `null` again, which only Go reads.
pub(super) fn replace_null(schema: &Schema, item: &mut Value) -> bool {
    *item = match (schema.ty, schema.wire) {
        (_, Wire::Time | Wire::MicroTime | Wire::SchemaOrStrings) => return false,
        (_, Wire::RawExtension | Wire::RawJson) | (Type::Any, _) => Value::Null,
        (_, Wire::Quantity) => "0".into(),
        (Type::String, _) => "".into(),
        (Type::Boolean, _) => false.into(),
        (Type::Integer | Type::Number | Type::IntOrString, _) => 0.into(),
        (Type::Array, _) => Value::Array(Vec::new()),
        (Type::Object, _) => Value::Object(Map::new()),
    };
    true
}

fn means_absent(property: &Property, value: &Value) -> bool {
    if value.is_null() {
        return true;
    }
    property.zero == Zero::Absent
        && match value {
            Value::Null => true,
            Value::Bool(value) => !value,
            Value::Number(number) => number.as_f64() == Some(0.0),
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
        }
}
