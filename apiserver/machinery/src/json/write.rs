//! Writes a value as the same compact text as `serde_json`, which looks at the bytes of a string one by one. Most strings
//! need no escapes, and those of Secrets are long.

use serde_json::Value;

/// The bytes that are reserved beyond a string, so that a long one is not moved again for the fields after it.
const HEADROOM: usize = 2048;

/// The value as compact JSON.
pub fn to_vec(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out, value);
    out
}

fn write(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::String(text) => string(out, text),
        Value::Array(items) => sequence(out, *b"[]", items, write),
        Value::Object(fields) => sequence(out, *b"{}", fields, |out, (name, value)| {
            string(out, name);
            out.push(b':');
            write(out, value);
        }),
        // Writing into a vector cannot fail.
        Value::Null | Value::Bool(_) | Value::Number(_) => _ = serde_json::to_writer(out, value),
    }
}

fn sequence<T>(
    out: &mut Vec<u8>,
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    write: impl Fn(&mut Vec<u8>, T),
) {
    out.push(open);
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        write(out, item);
    }
    out.push(close);
}

fn string(out: &mut Vec<u8>, text: &str) {
    if out.capacity() - out.len() < text.len() + 2 {
        out.reserve(text.len() + HEADROOM);
    }
    // Without a branch, so that the compiler tests many bytes at once.
    if text.bytes().fold(false, |any, byte| any | (byte < b' ') | (byte == b'"') | (byte == b'\\')) {
        _ = serde_json::to_writer(out, text);
    } else {
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
        out.push(b'"');
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::decode::tests::any_json;

    #[test]
    fn the_same_characters_are_escaped() {
        for character in ('\0'..='ÿ').chain(['\u{2028}', '𝄞']) {
            let value = json!({character.to_string(): [format!("{character:a^99}"), 0.5]});
            assert_eq!(to_vec(&value), serde_json::to_vec(&value).unwrap());
        }
    }

    proptest! {
        #[test]
        fn the_text_is_that_of_serde_json(value in any_json()) {
            prop_assert_eq!(to_vec(&value), serde_json::to_vec(&value).unwrap());
        }
    }
}
