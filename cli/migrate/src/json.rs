//! Reads and merges JSON of any shape. A field of the wrong type counts as absent. Pure.

use serde_json::Value;

/// The items of a list.
pub(crate) fn items(value: &Value) -> std::slice::Iter<'_, Value> {
    value.as_array().map(|items| items.iter()).unwrap_or_default()
}

/// A string that is not empty.
pub(crate) fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

/// A string, or a number or boolean that lacks its quotes.
pub(crate) fn scalar(value: &Value) -> Option<String> {
    let unquoted = || (value.is_number() || value.is_boolean()).then(|| value.to_string());
    value.as_str().map(str::to_owned).or_else(unquoted)
}

/// Merges maps and replaces all else. A `null` stays, so that Helm removes the chart's default.
pub(crate) fn merge(base: &mut Value, over: &Value) {
    let (Some(fields), Some(others)) = (base.as_object_mut(), over.as_object()) else {
        return base.clone_from(over);
    };
    for (key, value) in others {
        merge(fields.entry(key.as_str()).or_insert(Value::Null), value);
    }
}

/// Whether a key or a string at any depth passes `test`.
pub(crate) fn any_string(value: &Value, test: &dyn Fn(&str) -> bool) -> bool {
    value.as_str().is_some_and(test)
        || items(value).any(|item| any_string(item, test))
        || value.as_object().into_iter().flatten().any(|(key, item)| test(key) || any_string(item, test))
}

/// The strings at any depth, without the keys.
pub(crate) fn strings_mut(value: &mut Value) -> Vec<&mut String> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter_mut().flat_map(strings_mut).collect(),
        Value::Object(fields) => fields.values_mut().flat_map(strings_mut).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}
