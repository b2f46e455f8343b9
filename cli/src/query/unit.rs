//! The unit of a query's result, where the names of its metrics and functions leave no doubt.

/// The result of these has the unit of their argument, also with `_over_time`.
const KEEP_UNIT: &str = "sum min max avg last topk bottomk sort sort_desc increase delta abs";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Bytes,
    BytesPerSecond,
}

impl Unit {
    pub(super) fn of(mut query: &str) -> Option<Self> {
        let (mut unit, mut has_bytes) = (Self::Bytes, false);
        loop {
            query =
                query.trim_start_matches(|c: char| c.is_whitespace() || "(),+-<>=.0123456789".contains(c));
            let rest = query.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_');
            let word = query.strip_suffix(rest)?;
            query = rest;
            match word {
                "" if rest.is_empty() => return has_bytes.then_some(unit),
                "" if rest.starts_with('{') => query = rest.split_once('}')?.1,
                "" if rest.starts_with('[') => query = rest.split_once(']')?.1,
                "by" | "without" => query = rest.split_once(')')?.1,
                "rate" | "irate" => unit = Self::BytesPerSecond,
                _ if word.trim_end_matches("_total").ends_with("_bytes") => has_bytes = true,
                _ if KEEP_UNIT.split(' ').any(|name| name == word.trim_end_matches("_over_time")) => {}
                _ => return None,
            }
        }
    }

    pub(super) fn describe(self, value: f64) -> String {
        let mut prefixes = [(4, "Ti"), (3, "Gi"), (2, "Mi"), (1, "Ki")].into_iter();
        let (power, prefix) =
            prefixes.find(|(power, _)| value.abs() >= 1024_f64.powi(*power)).unwrap_or((0, ""));
        let per = if self == Self::BytesPerSecond { "/s" } else { "" };
        format!("{:.3} {prefix}B{per}", value / 1024_f64.powi(power))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_get_a_unit() {
        let shown = |query| Unit::of(query).map(|unit| unit.describe(-1536.0));
        assert_eq!(shown(r#"sum by (pod) (a_bytes{path="/"}) - b_bytes"#).unwrap(), "-1.500 KiB");
        assert_eq!(shown("topk(5, rate(a_bytes_total[5m]))").unwrap(), "-1.500 KiB/s");
        for query in
            ["1", "up", "a_bytes / b_bytes", "a_bytes * 8", "count(a_bytes)", "a_bytes > bool 1", "a_bytes{"]
        {
            assert_eq!(shown(query), None, "{query}");
        }
    }
}
