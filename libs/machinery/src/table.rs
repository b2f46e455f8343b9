//! Renders objects as a `Table`, the form that `kubectl get` prints. Cells are values at a path, ages, or come from the
//! printers of built-in kinds.

mod age;
mod cell;
mod event;
mod network;
mod pod;
mod printer;
mod row;
mod workload;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::jsonpath;
use crate::resource::{Column, ColumnSource, Resource};
use cell::Cell;

pub use age::{human_duration, since};
pub use row::{RowPrinter, put_row};

/// What each row includes of its object, beside the cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IncludeObject {
    /// Nothing.
    None,
    /// Its metadata, as a `PartialObjectMetadata`.
    #[default]
    Metadata,
    /// The object.
    Object,
}

/// A `Table` of meta.k8s.io/v1. Its metadata is empty; the caller sets the resourceVersion of a list.
pub fn table(resource: &Resource, objects: &[&Value], include: IncludeObject, now: Timestamp) -> Value {
    let rows: Vec<Value> = objects.iter().map(|object| row(resource, object, include, now)).collect();
    json!({
        "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": {},
        "columnDefinitions": column_definitions(resource), "rows": rows,
    })
}

/// The `columnDefinitions` of a resource's tables.
pub fn column_definitions(resource: &Resource) -> Value {
    resource.columns.iter().map(definition).collect()
}

fn definition(column: &Column) -> Value {
    json!({
        "name": column.name, "type": column.ty, "format": column.format,
        "description": column.description, "priority": column.priority,
    })
}

fn row(resource: &Resource, object: &Value, include: IncludeObject, now: Timestamp) -> Value {
    let cells: Vec<Value> = resource.columns.iter().map(|column| cell(column, object).at(now)).collect();
    let mut row = json!({"cells": cells});
    if let Some(conditions) = pod::conditions(resource, object) {
        row["conditions"] = conditions;
    }
    match include {
        IncludeObject::None => {}
        IncludeObject::Object => row["object"] = object.clone(),
        IncludeObject::Metadata => {
            row["object"] = json!({
                "kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1",
                "metadata": object.get("metadata").cloned().unwrap_or_else(|| json!({})),
            });
        }
    }
    row
}

fn cell(column: &Column, object: &Value) -> Cell {
    match &column.source {
        ColumnSource::Age => Cell::age(printer::at(object, "metadata.creationTimestamp")),
        ColumnSource::Printer(name) => printer::print(name, object),
        ColumnSource::Path { path, absent } => {
            let found = path.find(object);
            match found.as_slice() {
                [] | [Value::Null] => nothing(column, absent).into(),
                [one] => typed(column, one),
                several => jsonpath::joined(several).into(),
            }
        }
    }
}

/// The cell for a path that matches nothing: the `absent` text in the type of the column, or null.
fn nothing(column: &Column, absent: &str) -> Value {
    match &*column.ty {
        "integer" => absent.parse::<i64>().map_or(Value::Null, Value::from),
        "boolean" => absent.parse::<bool>().map_or(Value::Null, Value::from),
        _ if absent.is_empty() => Value::Null,
        _ => Value::from(absent),
    }
}

fn typed(column: &Column, value: &Value) -> Cell {
    Cell::Fixed(match (&*column.ty, value) {
        ("integer", Value::Number(number)) => number
            .as_i64()
            .map(Value::from)
            .or_else(|| number.as_f64().map(|number| Value::from(number.trunc())))
            .unwrap_or(Value::Null),
        ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => value.clone(),
        ("integer" | "number" | "boolean", _) => Value::Null,
        // The creation times of roles and definitions are printed as timestamps, all other dates as ages.
        ("date", Value::String(text)) if &*column.name == "Created At" => Value::from(text.as_str()),
        ("date", value) => return Cell::age(Some(value)),
        (_, value) => Value::from(jsonpath::text(value)),
    })
}

#[cfg(test)]
mod tests;
