//! Writes a value as the same compact text as `serde_json`, which looks at the bytes of a string one by one. Most strings
//! need no escapes, and those of Secrets are long.

use serde_json::Value;
use wide::u8x16;

/// The bytes that are reserved beyond a string, so that a long one is not moved again for the fields after it.
const HEADROOM: usize = 2048;

/// The value as compact JSON.
pub fn to_vec(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out, value);
    out
}

/// Appends the value.
pub(crate) fn write(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::String(text) => string(out, text),
        Value::Array(items) => sequence(out, *b"[]", items, write),
        Value::Object(fields) => object(out, fields, |out, _, value| write(out, value)),
        // Writing into a vector cannot fail.
        Value::Null | Value::Bool(_) | Value::Number(_) => _ = serde_json::to_writer(out, value),
    }
}

/// Appends an object whose values `write` appends.
pub(crate) fn object<T>(
    out: &mut Vec<u8>,
    fields: impl IntoIterator<Item = (impl AsRef<str>, T)>,
    write: impl Fn(&mut Vec<u8>, &str, T),
) {
    sequence(out, *b"{}", fields, |out, (name, value)| {
        string(out, name.as_ref());
        out.push(b':');
        write(out, name.as_ref(), value);
    });
}

/// Appends items with commas between them, in brackets.
pub(crate) fn sequence<T>(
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

/// Appends a string.
pub(crate) fn string(out: &mut Vec<u8>, text: &str) {
    if out.capacity() - out.len() < text.len() + 2 {
        out.reserve(text.len() + HEADROOM);
    }
    if needs_escapes(text) {
        _ = serde_json::to_writer(out, text);
    } else {
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
        out.push(b'"');
    }
}

/// Whether a text has a character that JSON escapes. Its start and end are tested as parts that may overlap, so that
/// a name takes no loop.
#[inline]
pub(crate) fn needs_escapes(text: &str) -> bool {
    let any = |bytes: [u8; 16]| {
        let bytes = u8x16::from_array(bytes);
        let controls = bytes.min(u8x16::splat(0x1f)).simd_eq(bytes);
        (controls | bytes.simd_eq(u8x16::splat(b'"')) | bytes.simd_eq(u8x16::splat(b'\\'))).to_bitmask() != 0
    };
    let any_of = |low: u64, high: u64| any(((u128::from(high) << 64) | u128::from(low)).to_le_bytes());
    let bytes = text.as_bytes();
    if let Some(last) = bytes.last_chunk() {
        any(*last) || bytes.as_chunks().0.iter().copied().any(any)
    } else if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        any_of(u64::from_le_bytes(*first), u64::from_le_bytes(*last))
    } else if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let both = (u64::from(u32::from_le_bytes(*first)) << 32) | u64::from(u32::from_le_bytes(*last));
        any_of(both, both)
    } else {
        bytes.iter().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\'))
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

    #[test]
    fn an_escape_is_found_at_every_place() {
        for (before, after) in (0..40).flat_map(|before| (0..40).map(move |after| (before, after))) {
            let found = ['"', '\\', '\0', '\u{1f}', ' ', 'é']
                .map(|it| needs_escapes(&format!("{}{it}{}", "a".repeat(before), "a".repeat(after))));
            assert_eq!(found, [true, true, true, true, false, false], "{before} {after}");
        }
    }

    proptest! {
        #[test]
        fn the_text_is_that_of_serde_json(value in any_json()) {
            prop_assert_eq!(to_vec(&value), serde_json::to_vec(&value).unwrap());
        }
    }
}
