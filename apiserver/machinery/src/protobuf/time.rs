//! Timestamps: seconds and nanoseconds in protobuf, text in JSON.

use jiff::Timestamp;

/// RFC 3339 to the second, as `2024-01-02T03:04:05Z`.
pub(crate) fn seconds_text(seconds: i64, nanos: i32) -> Option<String> {
    let at = Timestamp::new(seconds, nanos).ok()?;
    Some(at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string())
}

/// RFC 3339 with microseconds, as `2024-01-02T03:04:05.000006Z`.
pub(crate) fn micros_text(seconds: i64, nanos: i32) -> Option<String> {
    let at = Timestamp::new(seconds, nanos).ok()?;
    Some(at.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string())
}

/// The seconds and nanoseconds since the Unix epoch of a timestamp in RFC 3339.
pub(crate) fn parse(text: &str) -> Option<(i64, i32)> {
    let at: Timestamp = text.parse().ok()?;
    Some((at.as_second(), at.subsec_nanosecond()))
}
