//! The canonical notation of quantities, times and bytes.

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use serde_json::Value;

use crate::protobuf::time;
use crate::quantity;
use crate::schema::Wire;

/// How Go writes a time that is not set. Where typed clients need a time, it is the default.
const ZERO_TIME: &str = "0001-01-01T00:00:00";

/// Decodes base64 like Go, which skips line breaks and does not look at the unused bits of the last character.
pub(crate) fn bytes(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
    LENIENT.decode(text).or_else(|_| LENIENT.decode(text.replace(['\r', '\n'], "")))
}

/// The number of bytes that a text encodes, if it is canonical base64 (RFC 4648, 3.5). Much faster than decoding it.
pub fn base64_len(text: &str) -> Option<usize> {
    let (whole, last) = text.as_bytes().split_at(text.len().saturating_sub(4));
    // Without a branch, so that the compiler tests many bytes at once.
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() | (byte == b'/') | (byte == b'+');
    let is_valid =
        whole.len().is_multiple_of(4) && whole.iter().fold(true, |all, byte| all & is_digit(*byte));
    is_valid.then_some(whole.len() / 4 * 3 + STANDARD.decode(last).ok()?.len())
}

/// Rewrites a scalar in its canonical notation. Text that is no valid quantity or time stays as it is.
pub(super) fn normalize(wire: Wire, value: &mut Value) {
    let rewritten = match (wire, &*value) {
        (Wire::Time | Wire::MicroTime, Value::String(text)) if text.starts_with(ZERO_TIME) => {
            *value = Value::Null;
            return;
        }
        (Wire::Bytes, Value::String(text)) if base64_len(text).is_none() => {
            bytes(text).ok().map(|bytes| STANDARD.encode(bytes))
        }
        (Wire::Quantity, Value::String(text)) => quantity::canonical(text.trim()),
        (Wire::Quantity, Value::Number(number)) => {
            let text = number.to_string();
            quantity::canonical(&text).or(Some(text))
        }
        (Wire::Time, Value::String(text)) if time::canonical_seconds(text).is_none() => {
            time::parse(text).and_then(|(seconds, _)| time::seconds_text(seconds, 0))
        }
        (Wire::MicroTime, Value::String(text)) => {
            time::parse(text).and_then(|(seconds, nanos)| time::micros_text(seconds, nanos))
        }
        _ => None,
    };
    if let Some(text) = rewritten {
        *value = Value::String(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_is_that_of_the_decoded_bytes_whichever_character_is_wrong() {
        for length in [0, 1, 2, 3, 4, 5, 6, 100] {
            let valid = STANDARD.encode(vec![0xfb_u8; length]);
            assert_eq!(base64_len(&valid), Some(length));
            for (at, other) in (0..valid.len()).flat_map(|at| ('\0'..='ÿ').map(move |other| (at, other))) {
                for rest in [&valid[at + 1..], &valid[at..], ""] {
                    let text = format!("{}{other}{rest}", &valid[..at]);
                    assert_eq!(
                        base64_len(&text),
                        STANDARD.decode(&text).ok().map(|bytes| bytes.len()),
                        "{text:?}"
                    );
                }
            }
        }
    }
}
