//! Measures what was read from a file, and keeps the messages about it short. Pure.

use serde_json::Value;

/// A map allocates room for eleven entries at a time.
const MAP_BYTES: usize = 640;

/// About how many bytes of memory a value takes.
pub fn footprint(value: &Value) -> usize {
    let inner = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(footprint).sum(),
        Value::Object(fields) => {
            let entries =
                fields.iter().map(|(key, field)| size_of::<String>() + key.len() + footprint(field));
            MAP_BYTES * usize::from(!fields.is_empty()) + entries.sum::<usize>()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    size_of::<Value>() + inner
}

/// Leaves out the middle of a message that has more than `bytes`. Messages quote files, whose values have any length.
pub fn shorten(message: &str, bytes: usize) -> String {
    if message.len() <= bytes {
        return message.to_owned();
    }
    let (start, end) =
        (message.floor_char_boundary(bytes / 2), message.floor_char_boundary(message.len() - bytes / 2));
    format!("{} … {}", &message[..start], &message[end..])
}
