//! Durations in Go's notation, such as `1h2m3.5s`, as nanoseconds. The only parser of them in this project.

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3600 * SECOND;
/// The units of `time.ParseDuration`. Both the micro sign and the Greek mu occur.
const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", SECOND),
    ("m", 60 * SECOND),
    ("h", HOUR),
];
/// The units of OpenAPI's format `duration`: abbreviations, and the beginning of the word.
const WORDS: [(&[&str], &str, u64); 8] = [
    (&["ns"], "nano", 1),
    (&["us", "µs"], "micro", 1_000),
    (&["ms"], "milli", 1_000_000),
    (&["s"], "sec", SECOND),
    (&["m"], "min", 60 * SECOND),
    (&["h", "hr"], "hour", HOUR),
    (&["d"], "day", 24 * HOUR),
    (&["w", "wk"], "week", 7 * 24 * HOUR),
];
/// Further digits of a fraction of an hour are less than a nanosecond.
const MAX_FRACTION_DIGITS: usize = 18;

/// Parses like Go's `time.ParseDuration`: a sign, then numbers with units. `None` also if the value does not fit.
pub fn parse(text: &str) -> Option<i64> {
    let (sign, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Some(0);
    }
    let in_number = |c: char| c == '.' || c.is_ascii_digit();
    let mut total = 0_i128;
    loop {
        let (number, after) = split_while(rest, in_number);
        let (unit, after) = split_while(after, |c| !in_number(c));
        let (_, size) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
        total = total.checked_add(scaled(number, size.into())?)?;
        if after.is_empty() {
            return i64::try_from(sign * total).ok();
        }
        rest = after;
    }
}

/// Parses OpenAPI's format `duration` like kube-apiserver: Go's notation, or else the sum of all whole numbers in the
/// text that are followed by a unit, as in `3 days`. Other parts of the text are ignored.
pub fn parse_format(text: &str) -> Option<i64> {
    parse(text).or_else(|| {
        let (mut total, mut rest) = (None, text);
        while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
            let (number, after) = split_while(&rest[start..], |c| c.is_ascii_digit());
            let (unit, after) =
                split_while(after.trim_ascii_start(), |c| c.is_ascii_alphabetic() || c == 'µ');
            let unit = unit.to_ascii_lowercase();
            if let Some((.., size)) =
                WORDS.iter().find(|(short, word, _)| short.contains(&unit.as_str()) || unit.starts_with(word))
            {
                let nanos = number.parse::<i64>().ok()?.saturating_mul(size.cast_signed());
                total = Some(nanos.saturating_add(total.unwrap_or(0)));
            }
            rest = after;
        }
        total
    })
}

/// Writes like Go's `Duration.String`.
pub fn format(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let all = nanos.unsigned_abs();
    if all == 0 {
        return "0s".to_owned();
    }
    if all < SECOND {
        let (unit, size) = match all {
            1_000_000.. => ("ms", 1_000_000),
            1_000.. => ("µs", 1_000),
            _ => ("ns", 1),
        };
        return format!("{sign}{}{unit}", decimal(all / size, all % size, size));
    }
    let (seconds, fraction) = (all / SECOND, all % SECOND);
    let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
    let rest = format!("{}s", decimal(seconds % 60, fraction, SECOND));
    match (hours, minutes) {
        (0, 0) => format!("{sign}{rest}"),
        (0, minutes) => format!("{sign}{minutes}m{rest}"),
        (hours, minutes) => format!("{sign}{hours}h{minutes}m{rest}"),
    }
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

/// A decimal number times `size`, rounded towards zero.
fn scaled(number: &str, size: i128) -> Option<i128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.contains('.') || whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let fraction = fraction.get(..MAX_FRACTION_DIGITS).unwrap_or(fraction);
    let value = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<i128>().ok() };
    let part = value(fraction)? * size / 10_i128.pow(u32::try_from(fraction.len()).ok()?);
    value(whole)?.checked_mul(size)?.checked_add(part)
}

fn decimal(whole: u64, fraction: u64, size: u64) -> String {
    if fraction == 0 {
        return whole.to_string();
    }
    let width = size.to_string().len() - 1;
    let digits = format!("{fraction:0width$}");
    format!("{whole}.{}", digits.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_are_written_as_go_writes_them() {
        for (nanos, text) in [
            (0, "0s"),
            (1, "1ns"),
            (1_500, "1.5µs"),
            (2_000_000, "2ms"),
            (61_000_000_000, "1m1s"),
            (3_600_000_000_000, "1h0m0s"),
            (-5_000_000_000, "-5s"),
            (i64::MIN, "-2562047h47m16.854775808s"),
        ] {
            assert_eq!(format(nanos), text);
        }
    }

    #[test]
    fn durations_are_read_as_go_reads_them() {
        for (text, nanos) in [
            ("-0", 0),
            ("+5s", 5_000_000_000),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("1μs", 1_000),
            ("1.9ns", 1),
            ("1s1h", 3_601_000_000_000),
            ("0.100000000000000000000h", 360_000_000_000),
            ("9007199254740993ns", 9_007_199_254_740_993),
        ] {
            assert_eq!(parse(text), Some(nanos), "{text}");
        }
        for text in
            ["", "-", "1", "s", ".s", "1x", "1d", "1.2.3s", "1e3s", "1h 2m", " 1s", "1h30", "2562048h"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn the_openapi_format_also_has_words() {
        for (text, seconds) in
            [("1h30m", 5400), ("1d", 86_400), ("2 Weeks", 1_209_600), ("1 hr, 5 mins", 3900)]
        {
            assert_eq!(parse_format(text), Some(seconds * 1_000_000_000), "{text}");
        }
        for text in ["", "5", "day", "5 moons"] {
            assert_eq!(parse_format(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back(nanos: i64) {
            prop_assert_eq!(parse(&format(nanos)), Some(nanos));
        }
    }
}
