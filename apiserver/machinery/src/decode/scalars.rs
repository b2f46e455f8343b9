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

/// Rewrites a scalar in its canonical notation. Text that is no valid quantity or time stays as it is.
pub(super) fn normalize(wire: Wire, value: &mut Value) {
    let rewritten = match (wire, &*value) {
        (Wire::Time | Wire::MicroTime, Value::String(text)) if text.starts_with(ZERO_TIME) => {
            *value = Value::Null;
            return;
        }
        // Without a line break and without padding there is one notation only.
        (Wire::Bytes, Value::String(text)) if text.ends_with('=') || text.contains(['\r', '\n']) => {
            bytes(text).ok().map(|bytes| STANDARD.encode(bytes))
        }
        (Wire::Quantity, Value::String(text)) => quantity::canonical(text.trim()),
        (Wire::Quantity, Value::Number(number)) => {
            let text = number.to_string();
            quantity::canonical(&text).or(Some(text))
        }
        (Wire::Time, Value::String(text)) => {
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
