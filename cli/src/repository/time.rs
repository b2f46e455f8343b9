//! The value of `--at`: a date, a time or an age.

use k8s_openapi::jiff::civil::DateTime;
use k8s_openapi::jiff::tz::TimeZone;
use k8s_openapi::jiff::{Span, Timestamp};

pub(crate) fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    time_before(Timestamp::now(), text)
        .ok_or("expected a time such as 2026-03-01T18:00, or an age such as 36h or 7d")
}

fn time_before(now: Timestamp, text: &str) -> Option<Timestamp> {
    let civil = || TimeZone::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok();
    let age =
        || Some(now.to_zoned(TimeZone::UTC).checked_sub(text.parse::<Span>().ok()?.abs()).ok()?.timestamp());
    text.parse().ok().or_else(civil).or_else(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_date_or_an_age_in_any_unit() {
        let now = "2026-03-15T12:00Z".parse().unwrap();
        for (text, expected) in [
            ("36h", Some("2026-03-14T00:00:00Z")),
            ("7d", Some("2026-03-08T12:00:00Z")),
            ("2w", Some("2026-03-01T12:00:00Z")),
            ("1d12h", Some("2026-03-14T00:00:00Z")),
            ("1mo", Some("2026-02-15T12:00:00Z")),
            ("2026-03-01", Some("2026-03-01T00:00:00Z")),
            ("2026-03-01T18:00+01:00", Some("2026-03-01T17:00:00Z")),
            ("7", None),
            ("yesterday", None),
        ] {
            assert_eq!(time_before(now, text).map(|it| it.to_string()).as_deref(), expected, "{text}");
        }
    }
}
