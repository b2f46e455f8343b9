//! Whether a value can be decoded into a built-in type at all: checks the JSON type of every field.

use base64::DecodeError;
use litek8s_reconcile::strconv::quote;
use serde_json::Value;

use crate::field::Path;
use crate::protobuf::time;
use crate::schema::{Schema, Type, TypeName, Wire};
use crate::status::Status;

/// The error about the first field whose JSON type is not the schema's, in the wording of Go's decoder.
pub fn mistyped(schema: &Schema, value: &Value) -> Option<String> {
    mismatch(schema, value, &Path::root())
}

/// Fails with 400 when a field of a request body has the wrong JSON type.
pub fn well_typed(schema: &Schema, kind: &str, version: &str, value: &Value) -> Result<(), Status> {
    match mistyped(schema, value) {
        None => Ok(()),
        Some(what) => Err(Status::bad_request(format!(
            "{kind} in version {version:?} cannot be handled as a {kind}: {what}"
        ))),
    }
}

/// Does the same for a custom resource, of which only the metadata has a built-in type.
pub fn well_typed_metadata(value: &Value) -> Result<(), Status> {
    let Some(meta) = value.get("metadata") else { return Ok(()) };
    let Some(schema) = crate::types::object_meta() else { return Ok(()) };
    mismatch(schema, meta, &Path::new("metadata")).map_or(Ok(()), |what| Err(Status::bad_request(what)))
}

fn mismatch(schema: &Schema, value: &Value, path: &Path<'_>) -> Option<String> {
    match (schema.ty, value) {
        (_, Value::Null) => None,
        (Type::Any, value) => schema_or(schema.wire, value, path),
        (Type::Object, Value::Object(fields)) => fields.iter().find_map(|(name, value)| {
            let schema = schema.field(name)?;
            mismatch(schema, value, &path.child(name))
        }),
        (Type::Array, Value::Array(items)) => {
            let schema = schema.item()?;
            items.iter().enumerate().find_map(|(at, item)| mismatch(schema, item, &path.index(at)))
        }
        (Type::Boolean, Value::Bool(_)) | (Type::Number, Value::Number(_)) => None,
        (Type::String, Value::String(text)) => scalar(schema, text),
        (Type::Integer, Value::Number(number)) => {
            integer(schema.format.as_deref().unwrap_or("int64"), number, path)
        }
        (Type::IntOrString, Value::Number(_)) if schema.wire == Wire::Quantity => None,
        (Type::IntOrString, Value::Number(number)) => integer("int32", number, path),
        (Type::IntOrString, Value::String(text)) => {
            let bad = schema.wire == Wire::Quantity && !crate::quantity::is_quantity(text.trim());
            bad.then(|| QUANTITY.to_owned())
        }
        (wanted, found) => Some(format!(
            "json: cannot unmarshal {} into Go struct field {path} of type {}",
            json_type(found),
            go_type(wanted, schema)
        )),
    }
}

const QUANTITY: &str =
    "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'";

/// The fields of a JSON schema that hold a schema or something else.
fn schema_or(wire: Wire, value: &Value, path: &Path<'_>) -> Option<String> {
    if !matches!(wire, Wire::SchemaOrArray | Wire::SchemaOrBool | Wire::SchemaOrStrings) {
        return None;
    }
    let props = TypeName::find("apiextensions/v1.JSONSchemaProps")?.schema();
    match (wire, value) {
        (Wire::SchemaOrBool, Value::Bool(_)) => None,
        (Wire::SchemaOrStrings, Value::Array(items)) if items.iter().all(Value::is_string) => None,
        (Wire::SchemaOrArray, Value::Array(items)) => {
            items.iter().find_map(|item| mismatch(props, item, path))
        }
        _ => mismatch(props, value, path),
    }
}

/// Whether a time is RFC 3339 as Go reads it. A `MicroTime` has exactly six digits after the seconds.
fn is_time(text: &str, micro: bool) -> bool {
    if !micro && time::canonical_seconds(text).is_some() {
        return true;
    }
    let shape: String = text.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
    let zoned = |rest: &str| {
        let fraction = ["Z", "+00:00", "-00:00"].iter().find_map(|zone| rest.strip_suffix(zone));
        fraction.is_some_and(|fraction| !micro || fraction.len() == ".000000".len())
    };
    shape.strip_prefix("0000-00-00T00:00:00").is_some_and(zoned) && super::format::is_date_time(text)
}

fn scalar(schema: &Schema, text: &str) -> Option<String> {
    if matches!(schema.wire, Wire::Time | Wire::MicroTime) {
        let micro = schema.wire == Wire::MicroTime;
        let layout = if micro { "2006-01-02T15:04:05.000000Z07:00" } else { "2006-01-02T15:04:05Z07:00" };
        return (!is_time(text, micro)).then(|| format!("parsing time {} as {layout:?}", quote(text)));
    }
    if schema.wire == Wire::Duration && crate::duration::parse(text).is_none() {
        return Some(format!("time: invalid duration {}", quote(text)));
    }
    if schema.wire != Wire::Bytes || crate::decode::base64_len(text).is_some() {
        return None;
    }
    let at = match crate::decode::base64_bytes(text).err()? {
        DecodeError::InvalidByte(at, _) | DecodeError::InvalidLastSymbol { offset: at, .. } => at,
        DecodeError::InvalidLength(at) => at,
        DecodeError::InvalidPadding => text.len(),
    };
    Some(format!("illegal base64 data at input byte {at}"))
}

fn integer(format: &str, number: &serde_json::Number, path: &Path<'_>) -> Option<String> {
    let fits = match (number.as_i64(), format) {
        (Some(value), "int32") => i32::try_from(value).is_ok(),
        (Some(_), _) => true,
        (None, _) => false,
    };
    (!fits).then(|| {
        format!("json: cannot unmarshal number {number} into Go struct field {path} of type {format}")
    })
}

fn json_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn go_type(ty: Type, schema: &Schema) -> String {
    match ty {
        Type::Boolean => "bool".to_owned(),
        Type::Integer => schema.format.as_deref().unwrap_or("int64").to_owned(),
        Type::Number => "float64".to_owned(),
        Type::String => "string".to_owned(),
        Type::Array => match schema.item().map(|item| item.ty) {
            Some(Type::String) => "[]string".to_owned(),
            _ => "slice".to_owned(),
        },
        Type::Object if schema.additional.is_some() => "map[string]string".to_owned(),
        Type::Object => "struct".to_owned(),
        Type::Any => "interface {}".to_owned(),
        Type::IntOrString => "intstr.IntOrString".to_owned(),
    }
}
