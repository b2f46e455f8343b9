//! Converts objects into the forms that a client can request: the object itself, its metadata, or rows of a table.

use bytes::Bytes;
use litek8s_machinery::field::FieldError;
use litek8s_machinery::resource::Resource;
use litek8s_machinery::status::Status;
use litek8s_machinery::table::IncludeObject;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Failure;
use crate::request::Query;

/// The metadata of an object, read without building the rest of it.
#[derive(Deserialize)]
struct OnlyMetadata {
    #[serde(default)]
    metadata: Value,
}

/// The object as `PartialObjectMetadata`.
pub(crate) fn partial_object(json: &[u8]) -> Result<Bytes, Failure> {
    let read: OnlyMetadata = serde_json::from_slice(json)
        .map_err(|error| Status::internal(format!("the stored object cannot be read: {error}")))?;
    Ok(Bytes::from(partial(read.metadata).to_string()))
}

/// A parsed object as `PartialObjectMetadata`.
pub(crate) fn partial_value(mut object: Value) -> Value {
    partial(object["metadata"].take())
}

fn partial(metadata: Value) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata})
}

/// The objects as a `Table`; `metadata` is the list's, or the object's own for one row.
pub(crate) fn table(
    resource: &Resource,
    objects: &[Value],
    include: IncludeObject,
    now: jiff::Timestamp,
    metadata: Value,
) -> Value {
    let references: Vec<&Value> = objects.iter().collect();
    let mut table = litek8s_machinery::table::table(resource, &references, include, now);
    if let Some(map) = table.as_object_mut() {
        map.insert("metadata".to_owned(), metadata);
    }
    table
}

/// How much of each object a table includes.
pub(crate) fn include_object(query: &Query) -> Result<IncludeObject, Failure> {
    match query.get("includeObject").unwrap_or_default() {
        "" | "Metadata" => Ok(IncludeObject::Metadata),
        "Object" => Ok(IncludeObject::Object),
        "None" => Ok(IncludeObject::None),
        other => {
            let detail = "must be 'Metadata', 'Object', 'None', or empty";
            let error = FieldError::invalid("includeObject", other, detail);
            Err(Status::bad_request(error.to_string()))
        }
    }
}
