//! Metrics as a `Table`, for `kubectl get podmetrics`, with the columns of metrics-server.

use litek8s_machinery::quantity;
use litek8s_machinery::table::IncludeObject;
use serde_json::{Value, json};

use super::objects::{self, Usage};
use crate::response;

const NANOS: i128 = 1_000_000_000;

/// A `NodeMetrics` or `PodMetrics`, and the sums of its usage.
pub(super) struct Row {
    pub(super) object: Value,
    nano_cores: i128,
    bytes: i128,
}

impl Row {
    pub(super) fn new(object: Value, usage: &[&Usage]) -> Self {
        let sum = |resource: &str| -> i128 {
            usage.iter().filter_map(|usage| quantity::nanos(&usage.get(resource)?.0)).sum()
        };
        Self { object, nano_cores: sum("cpu"), bytes: sum("memory") / NANOS }
    }
}

pub(super) fn table(rows: Vec<Row>, include: IncludeObject) -> Value {
    let columns = [
        ("Name", "name", "The name of the node or pod."),
        ("cpu", "quantity", "Cores in use, averaged over the window."),
        ("memory", "quantity", "The working set in bytes."),
        ("Window", "duration", "The time over which CPU usage is averaged."),
    ];
    let columns = columns.map(|(name, format, description)| {
        json!({"name": name, "type": "string", "format": format, "description": description, "priority": 0})
    });
    let rows = rows.into_iter().map(|Row { object, nano_cores, bytes }| {
        let cells = json!([
            object["metadata"]["name"],
            objects::cpu(nano_cores),
            objects::memory(bytes),
            object["window"]
        ]);
        let object = match include {
            IncludeObject::Object => object,
            IncludeObject::Metadata => response::partial_value(object),
            IncludeObject::None => Value::Null,
        };
        json!({"cells": cells, "object": object})
    });
    json!({
        "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": {}, "columnDefinitions": columns,
        "rows": rows.collect::<Vec<_>>(),
    })
}
