//! The JSON in the annotations of an `autoscaling/v1` autoscaler. Metrics have the form that they had in v2beta1, and
//! the behaviour has the field names of kube-apiserver's Go structs.

use serde_json::{Map, Value};

/// The field of a metric's source in the annotation, and its place in `autoscaling/v2`. `*` is `target` in a spec and
/// `current` in a status. The first row that applies to a source counts.
const FIELDS: [(&str, &str, &str); 10] = [
    ("object", "target", "describedObject"),
    ("object", "averageValue", "*.averageValue"),
    ("external", "metricSelector", "metric.selector"),
    ("", "selector", "metric.selector"),
    ("", "metricName", "metric.name"),
    ("", "name", "name"),
    ("", "container", "container"),
    ("", "*Value", "*.value"),
    ("", "*AverageValue", "*.averageValue"),
    ("", "*AverageUtilization", "*.averageUtilization"),
];

/// The value of the v2 field `field` as it stands in its annotation.
pub(super) fn write(field: &str, value: Value) -> Value {
    match field {
        "behavior" => with_initials(value, char::to_ascii_uppercase),
        "conditions" => value,
        _ => each_source(value, |kind, source| flattened(kind, source, side(field))),
    }
}

/// Reverses [`write`]. Earlier versions of this server wrote the form of v2, which is read too.
pub(super) fn read(field: &str, value: Value) -> Value {
    match field {
        "behavior" => with_initials(value, char::to_ascii_lowercase),
        "conditions" => value,
        _ => each_source(value, |kind, source| {
            let is_v2 =
                source.get("metric").is_some() || kind != "object" && source.get(side(field)).is_some();
            if is_v2 { source.clone() } else { nested(kind, source, side(field)) }
        }),
    }
}

fn side(field: &str) -> &'static str {
    if field == "metrics" { "target" } else { "current" }
}

fn each_source(mut metrics: Value, convert: impl Fn(&str, &Value) -> Value) -> Value {
    let fields = metrics.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut).flatten();
    for (kind, source) in fields.filter(|(_, source)| source.is_object()) {
        *source = convert(kind, source);
    }
    metrics
}

fn rows(kind: &str, side: &str) -> Vec<(String, String)> {
    let mut rows: Vec<(String, String)> = Vec::new();
    for (_, flat, place) in FIELDS.into_iter().filter(|(only, ..)| only.is_empty() || *only == kind) {
        let place = place.replace('*', side);
        if rows.iter().all(|(_, taken)| *taken != place) {
            rows.push((flat.replace('*', side), place));
        }
    }
    rows
}

fn flattened(kind: &str, source: &Value, side: &str) -> Value {
    let fields = rows(kind, side).into_iter().filter_map(|(flat, place)| {
        Some((flat, place.split('.').try_fold(source, |value, name| value.get(name))?.clone()))
    });
    Value::Object(fields.collect())
}

fn nested(kind: &str, source: &Value, side: &str) -> Value {
    let mut nested = Value::Object(Map::new());
    for (flat, place) in rows(kind, side).into_iter().filter(|(flat, _)| !source[flat].is_null()) {
        *place.split('.').fold(&mut nested, |value, name| &mut value[name]) = source[&flat].clone();
    }
    if side == "target" {
        let given = |name: &str| !nested[side][name].is_null();
        let ty = match (given("averageUtilization"), given("averageValue")) {
            (true, _) => "Utilization",
            (false, true) => "AverageValue",
            (false, false) => "Value",
        };
        nested[side]["type"] = ty.into();
    }
    nested
}

fn with_initials(value: Value, case: fn(&char) -> char) -> Value {
    match value {
        Value::Object(fields) => {
            let renamed = fields.into_iter().map(|(name, value)| {
                let mut letters = name.chars();
                let name: String =
                    letters.next().map(|first| case(&first)).into_iter().chain(letters).collect();
                (name, with_initials(value, case))
            });
            Value::Object(renamed.collect())
        }
        Value::Array(items) => items.into_iter().map(|item| with_initials(item, case)).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn metrics_have_their_older_form_in_the_annotation() {
        let (ingress, selector) =
            (json!({"kind": "Ingress", "name": "a"}), json!({"matchLabels": {"a": "b"}}));
        let new = json!([
            {"type": "Object", "object": {"describedObject": ingress, "metric": {"name": "m"},
                "target": {"type": "AverageValue", "averageValue": "2"}}},
            {"type": "External", "external": {"metric": {"name": "m", "selector": selector},
                "target": {"type": "Value", "value": "3"}}},
            {"type": "Resource", "resource": {"name": "memory",
                "target": {"type": "Utilization", "averageUtilization": 50}}},
        ]);
        let old = json!([
            {"type": "Object", "object": {"target": ingress, "metricName": "m", "averageValue": "2"}},
            {"type": "External", "external": {"metricName": "m", "metricSelector": selector, "targetValue": "3"}},
            {"type": "Resource", "resource": {"name": "memory", "targetAverageUtilization": 50}},
        ]);
        assert_eq!(write("metrics", new.clone()), old);
        assert_eq!(read("metrics", old), new);
        assert_eq!(read("metrics", new.clone()), new);
    }
}
