//! Timestamps: seconds and nanoseconds in protobuf, text in JSON.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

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

/// The seconds since the Unix epoch of a text exactly as [`seconds_text`] writes it. Nearly all times are such.
pub(crate) fn canonical_seconds(text: &str) -> Option<i64> {
    const SHAPE: &[u8; 20] = b"0000-00-00T00:00:00Z";
    let bytes: [u8; 20] = text.as_bytes().try_into().ok()?;
    if bytes.map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }) != *SHAPE {
        return None;
    }
    let pair = |at: usize| ((bytes[at] - b'0') * 10 + (bytes[at + 1] - b'0')).cast_signed();
    let year = i16::from(pair(0)) * 100 + i16::from(pair(2));
    let civil = DateTime::new(year, pair(5), pair(8), pair(11), pair(14), pair(17), 0).ok()?;
    Offset::UTC.to_timestamp(civil).ok().map(Timestamp::as_second)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_time_is_canonical_if_it_is_written_again_as_it_is(
            text in "[0-9]{4}-[01][0-9]-[0-3][0-9][TTTt][0-2][0-9]:[0-6][0-9]:(60|[0-5][0-9])(Z|Z|Z|z|.5Z)",
        ) {
            let seconds = parse(&text).map(|(seconds, _)| seconds);
            prop_assert_eq!(canonical_seconds(&text), seconds.filter(|it| seconds_text(*it, 0).unwrap() == text));
        }
    }
}
