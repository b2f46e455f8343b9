//! Reads the text formats of metrics: Prometheus' 0.0.4 and OpenMetrics 1.0. Timestamps and exemplars are ignored.
//!
//! A line is only split. The text before its value is the key of the series, and is parsed when the series is new or is
//! queried.

use crate::labels::{Labels, NAME, is_label_name, is_metric_name};

/// A line of a scrape.
#[derive(Debug, PartialEq)]
pub(crate) enum Line<'a> {
    Sample { key: &'a str, value: f64 },
    Help { metric: &'a str, text: &'a str },
    Type { metric: &'a str, kind: &'a str },
    Comment,
    Invalid,
}

impl<'a> Line<'a> {
    pub(crate) fn parse(line: &'a str) -> Self {
        let line = line.trim_ascii();
        if line.is_empty() || line.starts_with('#') {
            let mut words = line.splitn(4, ' ').skip(1);
            return match (words.next(), words.next(), words.next()) {
                (Some("HELP"), Some(metric), Some(text)) => Self::Help { metric, text },
                (Some("TYPE"), Some(metric), Some(kind)) => Self::Type { metric, kind },
                _ => Self::Comment,
            };
        }
        let sample = key_length(line).and_then(|length| {
            let (key, rest) = line.split_at(length);
            Some(Self::Sample { key, value: rest.split_ascii_whitespace().next()?.parse().ok()? })
        });
        sample.unwrap_or(Self::Invalid)
    }
}

/// The length of the name, and of the labels if there are any.
fn key_length(line: &str) -> Option<usize> {
    // Only an exemplar, which follows a `#`, has braces after the labels. These two searches take a word at a time.
    if !line.contains('#')
        && let Some(last) = line.rfind('}')
    {
        return Some(last + 1);
    }
    let bytes = line.as_bytes();
    let name = bytes.iter().position(|byte| matches!(byte, b'{' | b' ' | b'\t'))?;
    if bytes[name] != b'{' {
        return Some(name);
    }
    let (mut at, mut quoted) = (name, false);
    loop {
        match bytes.get(at)? {
            b'\\' if quoted => at += 1,
            b'"' => quoted = !quoted,
            b'}' if !quoted => return Some(at + 1),
            _ => {}
        }
        at += 1;
    }
}

/// The name of the metric in a key.
pub(crate) fn metric_name(key: &str) -> &str {
    key.split_once('{').map_or(key, |(name, _)| name)
}

/// The labels in a key, with the name; `None` if it is malformed.
pub(crate) fn labels(key: &str) -> Option<Labels> {
    let (metric, mut rest) = key.split_once('{').unwrap_or((key, "}"));
    let mut labels: Labels = is_metric_name(metric).then(|| [(NAME, metric)].into_iter().collect())?;
    let mut value = String::new();
    while rest.trim_ascii() != "}" {
        let (name, quoted) = rest.split_once('=')?;
        let name = name.trim_ascii();
        if !is_label_name(name) || !labels.get(name).is_empty() {
            return None;
        }
        value.clear();
        rest = unquote(quoted.trim_ascii_start(), &mut value)?.trim_ascii_start();
        labels.set(name, &value);
        if rest != "}" {
            rest = rest.strip_prefix(',')?;
        }
    }
    Some(labels)
}

/// Appends the string at the start of `text` to `value`, and returns what follows it.
fn unquote<'a>(text: &'a str, value: &mut String) -> Option<&'a str> {
    let mut characters = text.strip_prefix('"')?.chars();
    loop {
        match characters.next()? {
            '"' => return Some(characters.as_str()),
            '\\' => match characters.next()? {
                'n' => value.push('\n'),
                escaped @ ('\\' | '"') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            other => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lines_of_both_formats_are_split() {
        let sample = |key, value| Line::Sample { key, value };
        for (line, expected) in [
            ("up 1", sample("up", 1.0)),
            ("cpu{pod=\"a b\"} 1.5e3 1700000000000\r", sample("cpu{pod=\"a b\"}", 1500.0)),
            (r#"x{a="}\""} +Inf # {trace="1"} 2"#, sample(r#"x{a="}\""}"#, f64::INFINITY)),
            ("# HELP up Whether it is.", Line::Help { metric: "up", text: "Whether it is." }),
            ("# TYPE up gauge", Line::Type { metric: "up", kind: "gauge" }),
            ("# EOF", Line::Comment),
            ("", Line::Comment),
            ("up", Line::Invalid),
            ("up one", Line::Invalid),
            ("up{a=\"#} 1", Line::Invalid),
        ] {
            assert_eq!(Line::parse(line), expected, "{line}");
        }
    }

    #[test]
    fn labels_are_unescaped_and_checked() {
        let parsed = labels(r#"x{b="1\n\"\\", a = "ü",empty="",}"#).unwrap();
        assert_eq!(parsed.iter().collect::<Vec<_>>(), [(NAME, "x"), ("a", "ü"), ("b", "1\n\"\\")]);
        for key in [
            "",
            "1x",
            "<html>",
            "x{a=1}",
            r#"x{a="1}"#,
            "x 1 }",
            r#"x{a="1",a="2"}"#,
            r#"x{__name__="y"}"#,
            r#"x{a="1"b="2"}"#,
        ] {
            assert_eq!(labels(key), None, "{key}");
        }
    }

    proptest! {
        #[test]
        fn the_labels_of_any_line_are_valid_or_refused(line in r#"[a{}=",\\ ü1#]{0,16}"#) {
            if let Line::Sample { key, .. } = Line::parse(&line) && let Some(labels) = labels(key) {
                prop_assert_eq!(labels.get(NAME), metric_name(key));
            }
        }
    }
}
