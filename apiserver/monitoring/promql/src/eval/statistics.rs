//! Statistics of a set of values: of the series in a group, and of the samples in a range.

use std::cmp::Ordering;

use crate::number::truncate;

/// Reduces at least one value to one, and may reorder them. The parameter is that of `quantile`.
pub(crate) type Statistic = fn(&mut [f64], f64) -> f64;

/// The statistic of the aggregation operator with this name.
pub(crate) fn of_series(name: &str) -> Option<Statistic> {
    Some(match name {
        "group" => one,
        // A single series has no variance in Prometheus 2.42, even if its value is no number.
        "stdvar" => |values, _| if values.len() == 1 { 0.0 } else { variance(values) },
        "stddev" => |values, _| if values.len() == 1 { 0.0 } else { variance(values).sqrt() },
        _ => return common(name),
    })
}

/// The statistic of the function `NAME_over_time`.
pub(super) fn of_samples(name: &str) -> Option<Statistic> {
    Some(match name {
        "present" => one,
        "last" => |values, _| values.last().copied().unwrap_or(f64::NAN),
        "stdvar" => |values, _| variance(values),
        "stddev" => |values, _| variance(values).sqrt(),
        _ => return common(name),
    })
}

fn common(name: &str) -> Option<Statistic> {
    Some(match name {
        "count" => |values, _| values.len() as f64,
        "sum" => |values, _| values.iter().sum(),
        "avg" => |values, _| mean(values),
        // Both prefer any number to NaN.
        "min" => |values, _| values.iter().copied().fold(f64::NAN, f64::min),
        "max" => |values, _| values.iter().copied().fold(f64::NAN, f64::max),
        "quantile" => quantile,
        _ => return None,
    })
}

pub(crate) fn one(_: &mut [f64], _: f64) -> f64 {
    1.0
}

fn mean(values: &[f64]) -> f64 {
    let (sum, count) = (values.iter().sum::<f64>(), values.len() as f64);
    // The sum may overflow where the mean does not.
    if sum.is_finite() { sum / count } else { values.iter().map(|value| value / count).sum() }
}

/// The variance of the population, by Welford's method.
fn variance(values: &[f64]) -> f64 {
    let (mut count, mut mean, mut squares) = (0.0, 0.0, 0.0);
    for value in values {
        count += 1.0;
        let distance = value - mean;
        mean += distance / count;
        squares += distance * (value - mean);
    }
    squares / count
}

/// The result for a quantile that is not between 0 and 1.
pub(super) fn out_of_range(quantile: f64) -> Option<f64> {
    (!(0.0..=1.0).contains(&quantile)).then_some(quantile * f64::INFINITY)
}

/// Interpolates between the two nearest ranks.
fn quantile(values: &mut [f64], quantile: f64) -> f64 {
    out_of_range(quantile).unwrap_or_else(|| {
        // Ascending, with NaN first.
        values.sort_unstable_by(|one, other| compare(*other, *one, true));
        let rank = quantile * (values.len() - 1) as f64;
        let lower = usize::try_from(truncate(rank)).unwrap_or_default();
        let upper = (lower + 1).min(values.len() - 1);
        values[lower] * (1.0 - rank.fract()) + values[upper] * rank.fract()
    })
}

/// A total order in which NaN comes last, in either direction.
pub(super) fn compare(one: f64, other: f64, descending: bool) -> Ordering {
    match one.partial_cmp(&other) {
        Some(order) if descending => order.reverse(),
        Some(order) => order,
        None => one.is_nan().cmp(&other.is_nan()),
    }
}
