//! Values, times and durations as Prometheus writes them.

/// The largest time or duration in milliseconds, some 30,000 years. Sums of a few hundred of them do not overflow.
pub(crate) const MAX_MILLIS: i64 = 1_000_000_000_000_000;

/// The integer part of `value`; the nearest integer if it is out of range, and 0 for NaN.
#[expect(clippy::cast_possible_truncation, reason = "truncation is the purpose")]
pub(crate) fn truncate(value: f64) -> i64 {
    value as i64
}

pub(crate) fn seconds(millis: i64) -> f64 {
    millis as f64 / 1000.0
}

/// Seconds as milliseconds; `None` if they are no number or out of range.
pub fn seconds_to_millis(seconds: f64) -> Option<i64> {
    let millis = (seconds * 1000.0).round();
    (millis.abs() <= MAX_MILLIS as f64).then(|| truncate(millis))
}

/// The milliseconds of a duration such as `1h30m`, or of a number of seconds; `None` unless it is at least 1 ms.
pub fn parse_duration(text: &str) -> Option<i64> {
    let seconds = match text.parse() {
        Ok(seconds) => seconds,
        Err(_) if has_overflowing_part(text) => return None,
        Err(_) => promql_parser::util::parse_duration(text).ok()?.as_secs_f64(),
    };
    seconds_to_millis(seconds).filter(|millis| *millis > 0)
}

/// Whether `text` is a duration with units of which a number exceeds 32 bits. The parser would read that number as 0.
pub(crate) fn has_overflowing_part(text: &str) -> bool {
    let is_unit = |c: char| "ywdhms".contains(c);
    text.starts_with(|c: char| c.is_ascii_digit())
        && text.ends_with(is_unit)
        && text.chars().all(|c| c.is_ascii_digit() || is_unit(c))
        && text.split(is_unit).any(|number| !number.is_empty() && number.parse::<u32>().is_err())
}

/// The shortest decimal that reads back as `value`, or `NaN`, `+Inf` or `-Inf`.
pub fn format_value(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_positive_and_finite() {
        assert_eq!(parse_duration("1h30m"), Some(5_400_000));
        assert_eq!(parse_duration("0.25"), Some(250));
        for text in ["", "0", "0s", "-5", "NaN", "inf", "1e300", "5 m", "0.0001", "1m5000000000s"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }
}
