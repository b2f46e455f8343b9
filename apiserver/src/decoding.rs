//! The steps of decoding that do not depend on a request: YAML, pruning and defaults, and reading what is stored.

use std::borrow::Cow;

use litek8s_cel::on_large_stack;
use litek8s_machinery::decode::{DecodeError, Decoded, Limits};
use litek8s_machinery::resource::Resource;
use litek8s_machinery::schema::{Schema, Type};
use litek8s_machinery::status::Status;
use litek8s_machinery::{decode, defaults, validate};
use litek8s_store::Object;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::request::MAX_BODY;
use crate::response::Failure;

/// Parses YAML on a thread with a large stack: the parser needs about 20 KiB of stack per nesting level, and a
/// hundred levels are allowed.
///
/// kubectl, Helm and client libraries often send JSON as YAML; that is parsed as JSON, without the thread.
pub(crate) fn from_yaml(body: &[u8], limits: &Limits) -> Result<Decoded, DecodeError> {
    // Windows PowerShell saves UTF-16.
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = body {
        let text =
            litek8s_daemon::text::decode(body).map_err(|error| DecodeError::Malformed(error.to_string()))?;
        return from_yaml(text.as_bytes(), limits);
    }
    if body.trim_ascii_start().starts_with(b"{")
        && let Ok(decoded) = decode::from_json(body, limits)
    {
        return Ok(decoded);
    }
    on_large_stack(|| decode::from_yaml(body, limits))
        .unwrap_or_else(|| Err(DecodeError::Malformed("the YAML cannot be read".to_owned())))
}

/// Removes fields that the schema does not know, and fills in defaults. 400 if a typed client could not read the
/// object, 413 if the defaults alone exceed the size limit.
pub(crate) fn refine(resource: &Resource, value: &mut Value) -> Result<(), Failure> {
    if resource.custom {
        validate::well_typed_metadata(value)?;
    } else {
        validate::well_typed(resource.schema.get(), &resource.kind, &resource.version, value)?;
    }
    settle_fields(resource.schema.get(), resource.custom, value)
}

/// [`refine`] for the result of a server-side apply. As upstream, a custom object keeps a `null` that its schema neither
/// allows nor has a default for, so that validation refuses it.
pub(crate) fn refine_applied(resource: &Resource, value: &mut Value) -> Result<(), Failure> {
    if !resource.custom {
        return refine(resource, value);
    }
    validate::well_typed_metadata(value)?;
    decode::prune(resource.schema.get(), value);
    decode::normalize_metadata(value);
    fill_defaults(resource.schema.get(), value)?;
    drop_untyped_nulls(resource.schema.get(), value);
    Ok(())
}

/// Validation lets `null` pass in a field without a type. It is absent there, as after any other write.
fn drop_untyped_nulls(schema: &Schema, value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|name, value| {
            let Some(of) = schema.field(name) else { return true };
            drop_untyped_nulls(of, value);
            !(value.is_null() && of.ty == Type::Any && !of.nullable && schema.property(name).is_some())
        });
    } else if let (Value::Array(items), Some(of)) = (value, schema.item()) {
        items.iter_mut().for_each(|item| drop_untyped_nulls(of, item));
    }
}

/// [`refine`] by any schema; `custom` if it is that of a custom resource.
pub(crate) fn settle_fields(schema: &Schema, custom: bool, value: &mut Value) -> Result<(), Failure> {
    decode::prune(schema, value);
    settle_known_fields(schema, custom, value)
}

/// [`settle_fields`] for a value that has no unknown fields.
pub(crate) fn settle_known_fields(schema: &Schema, custom: bool, value: &mut Value) -> Result<(), Failure> {
    normalize(schema, custom, value);
    fill_defaults(schema, value)
}

/// [`settle_known_fields`] for an object whose `spec` is settled already and was taken out. Puts that back.
pub(crate) fn settle_beside_spec(
    schema: &Schema,
    custom: bool,
    object: &mut Value,
    spec: Value,
) -> Result<(), Failure> {
    normalize(schema, custom, object);
    object["spec"] = spec;
    defaults::apply_beside_spec(schema, object, MAX_BODY)
        .map_err(|error| Status::request_entity_too_large(error.to_string()))
}

fn normalize(schema: &Schema, custom: bool, value: &mut Value) {
    if custom {
        decode::normalize_metadata(value);
        defaults::drop_nulls(schema, value);
    } else {
        decode::normalize(schema, value);
    }
}

fn fill_defaults(schema: &Schema, value: &mut Value) -> Result<(), Failure> {
    defaults::apply_within(schema, value, MAX_BODY)
        .map_err(|error| Status::request_entity_too_large(error.to_string()))
}

/// The JSON of a stored object as clients see it: without the `null` items that an earlier release kept.
pub(crate) fn stored_json(object: &Object) -> Cow<'_, [u8]> {
    decode::mended(&object.key.resource.group, &object.key.resource.resource, &object.json)
}

/// Parses [`stored_json`].
pub(crate) fn stored<T: DeserializeOwned>(object: &Object) -> serde_json::Result<T> {
    serde_json::from_slice(&stored_json(object))
}
