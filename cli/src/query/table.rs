//! Series as rows, with a column for each label.

use std::collections::BTreeSet;

use litek8s_command::output::align;
use litek8s_promql::{NAME, format_value};

use super::result::Series;
use super::unit::Unit;

/// The table of an instant vector.
pub(super) fn vector(all: &[Series], unit: Option<Unit>) -> String {
    let value =
        |series: &Series| vec![number(series.value.as_ref().map_or(f64::NAN, |point| point.value()), unit)];
    rows(&all.iter().collect::<Vec<_>>(), &["VALUE"], value)
}

/// The head and a row for each series: its labels, then its `numbers`, which are aligned to the right.
pub(super) fn rows(all: &[&Series], titles: &[&str], numbers: impl Fn(&Series) -> Vec<String>) -> String {
    let mut names: BTreeSet<&str> =
        all.iter().flat_map(|series| series.metric.keys().map(String::as_str)).collect();
    // For the series of nodes the two are equal.
    if all.iter().all(|series| series.metric.get("instance") == series.metric.get("node")) {
        names.remove("instance");
    }
    let title = |name: &&str| if *name == NAME { "METRIC".to_owned() } else { name.to_uppercase() };
    let mut cells: Vec<Vec<String>> =
        vec![names.iter().map(title).chain(titles.iter().map(|t| (*t).to_owned())).collect()];
    for series in all {
        let label = |name: &&str| series.metric.get(*name).map_or("-", String::as_str).to_owned();
        cells.push(names.iter().map(label).chain(numbers(series)).collect());
    }
    align(cells.into_iter(), titles.len())
}

/// A value in its unit, or else with six significant digits, and with all that are before the point.
pub(super) fn number(value: f64, unit: Option<Unit>) -> String {
    if let Some(unit) = unit.filter(|_| value.is_finite()) {
        return unit.describe(value);
    }
    let rounded =
        if value.abs() >= 1e5 { value.round() } else { format!("{value:.5e}").parse().unwrap_or(value) };
    let is_extreme = rounded.is_finite() && rounded != 0.0 && !(1e-6..1e16).contains(&rounded.abs());
    if is_extreme { format!("{rounded:.3e}") } else { format_value(rounded) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_are_columns_and_stay_text() {
        let all: Vec<Series> = serde_json::from_value(json!([
            {"metric": {"__name__": "x", "instance": "n1", "node": "n1", "pod": "a\u{1b}[2J\n"}, "value": [1, "0.12345678"]},
            {"metric": {"__name__": "x", "instance": "n2", "node": "n2"}, "value": [1, "+Inf"]},
        ]))
        .unwrap();
        let expected = [
            "METRIC   NODE   POD               VALUE",
            "x        n1     a\\u{1b}[2J\\n   0.123457",
            "x        n2     -                  +Inf",
        ];
        assert_eq!(vector(&all, None).lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn numbers_are_short() {
        let all = [0.0, 0.1 + 0.2, -1234.56789, 123_456_789.4, 1e-9, 1e300, f64::NAN];
        assert_eq!(
            all.map(|value| number(value, None)),
            ["0", "0.3", "-1234.57", "123456789", "1.000e-9", "1.000e300", "NaN"]
        );
    }
}
