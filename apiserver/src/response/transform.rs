//! Converts objects into the forms that a client can request: the object itself, its metadata, or rows of a table.

use bytes::Bytes;
use litek8s_machinery::field::FieldError;
use litek8s_machinery::resource::Resource;
use litek8s_machinery::status::Status;
use litek8s_machinery::table::{IncludeObject, column_definitions};
use serde_json::{Value, json};

use super::{Failure, Item};
use crate::request::Query;

/// The `apiVersion` of partial objects.
pub(crate) const META_VERSION: &str = "meta.k8s.io/v1";
/// The kind of an object's metadata alone.
pub(crate) const PARTIAL_KIND: &str = "PartialObjectMetadata";
/// The JSON of a `PartialObjectMetadata` up to its metadata.
pub(crate) const PARTIAL_START: &[u8] =
    br#"{"apiVersion":"meta.k8s.io/v1","kind":"PartialObjectMetadata","metadata":"#;

/// A parsed object as `PartialObjectMetadata`.
pub(crate) fn partial_value(mut object: Value) -> Value {
    json!({"kind": PARTIAL_KIND, "apiVersion": META_VERSION, "metadata": object["metadata"].take()})
}

/// The JSON of a `Table` up to its first row, with the column definitions of the resource if one is given.
pub(crate) fn table_start(api_version: &str, columns: Option<&Resource>, metadata: &Value) -> String {
    let columns = columns.map_or(Value::Null, column_definitions);
    format!(
        r#"{{"apiVersion":"{api_version}","columnDefinitions":{columns},"kind":"Table","metadata":{metadata},"rows":["#
    )
}

/// The JSON of a `Table` with the row of one object at `revision`.
pub(crate) fn table_of_one(
    api_version: &str,
    columns: Option<&Resource>,
    revision: u64,
    row: &Item,
) -> Bytes {
    let start = table_start(api_version, columns, &json!({"resourceVersion": revision.to_string()}));
    let [cells, object, end] = &row.0;
    [start.as_bytes(), cells, object, end, b"]}"].concat().into()
}

/// The objects as a `Table`; `metadata` is the list's, or the object's own for one row.
pub(crate) fn table(
    api_version: &str,
    resource: &Resource,
    objects: &[Value],
    include: IncludeObject,
    now: jiff::Timestamp,
    metadata: Value,
) -> Value {
    let references: Vec<&Value> = objects.iter().collect();
    let mut table = litek8s_machinery::table::table(resource, &references, include, now);
    if let Some(map) = table.as_object_mut() {
        map.insert("apiVersion".to_owned(), api_version.into());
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
