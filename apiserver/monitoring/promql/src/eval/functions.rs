//! The functions of single values, and those of the samples in a range.

use super::Sample;
use super::statistics::{self, Statistic};
use crate::number::seconds;

/// A function of a value and up to two scalars; `None` removes the value.
pub(crate) type Elementwise = fn(f64, [f64; 2]) -> Option<f64>;

pub(crate) fn elementwise(name: &str) -> Option<Elementwise> {
    Some(match name {
        "abs" => |value, _| Some(value.abs()),
        "ceil" => |value, _| Some(value.ceil()),
        "floor" => |value, _| Some(value.floor()),
        "sqrt" => |value, _| Some(value.sqrt()),
        "exp" => |value, _| Some(value.exp()),
        "ln" => |value, _| Some(value.ln()),
        "log2" => |value, _| Some(value.log2()),
        "log10" => |value, _| Some(value.log10()),
        "sgn" => |value, _| Some(if value == 0.0 { value } else { value.signum() }),
        // By the inverse, a multiple of 0.1 is the float that one would write.
        "round" => |value, [nearest, _]| Some((value * nearest.recip() + 0.5).floor() / nearest.recip()),
        "clamp_min" => |value, [least, _]| Some(at_least(value, least)),
        "clamp_max" => |value, [most, _]| Some(-at_least(-value, -most)),
        "clamp" => |value, [least, most]| {
            if most < least { None } else { Some(at_least(-at_least(-value, -most), least)) }
        },
        _ => return None,
    })
}

/// The larger of two values; unlike `f64::max`, NaN if either is.
fn at_least(value: f64, least: f64) -> f64 {
    if value < least || least.is_nan() { least } else { value }
}

/// The samples of a series that one step sees.
pub(crate) struct Window<'a> {
    pub(super) samples: &'a [Sample],
    pub(super) start: i64,
    pub(super) end: i64,
    /// The time of the step, which differs from `end` with `offset` or `@`.
    pub(super) now: i64,
    /// The function's scalar.
    pub(super) parameter: f64,
}

/// A function of a range vector.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OverTime {
    /// Of the values alone.
    Statistic(Statistic),
    Samples(fn(&Window<'_>) -> Option<f64>),
}

impl OverTime {
    pub(super) fn apply(self, window: &Window<'_>, scratch: &mut Vec<f64>) -> Option<f64> {
        match self {
            _ if window.samples.is_empty() => None,
            Self::Samples(function) => function(window),
            Self::Statistic(statistic) => {
                scratch.clear();
                scratch.extend(window.samples.iter().map(|sample| sample.value));
                Some(statistic(scratch, window.parameter))
            }
        }
    }
}

pub(crate) fn over_time(name: &str) -> Option<OverTime> {
    Some(OverTime::Samples(match name {
        "rate" => |window| Some(extrapolated(window, true)? / seconds(window.end - window.start)),
        "increase" => |window| extrapolated(window, true),
        "delta" => |window| extrapolated(window, false),
        "irate" => |window| {
            let (previous, last) = pairs(window).next_back()?;
            let increase = if last.value < previous.value { last.value } else { last.value - previous.value };
            Some(increase / seconds(last.time - previous.time))
        },
        "idelta" => |window| pairs(window).next_back().map(|(previous, last)| last.value - previous.value),
        "resets" => |window| Some(pairs(window).filter(|(one, next)| next.value < one.value).count() as f64),
        "changes" => |window| {
            let differ = |one: f64, next: f64| one != next && !(one.is_nan() && next.is_nan());
            Some(pairs(window).filter(|(one, next)| differ(one.value, next.value)).count() as f64)
        },
        "deriv" => |window| Some(regression(window.samples, window.samples.first()?.time)?.0),
        "predict_linear" => |window| {
            let (slope, intercept) = regression(window.samples, window.now)?;
            Some(slope * window.parameter + intercept)
        },
        _ => return statistics::of_samples(name.strip_suffix("_over_time")?).map(OverTime::Statistic),
    }))
}

/// Each sample with the next.
fn pairs(window: &Window<'_>) -> impl DoubleEndedIterator<Item = (Sample, Sample)> {
    window.samples.windows(2).map(|pair| (pair[0], pair[1]))
}

/// The change over the window. It is extended to an end of the window that is about one interval from the samples, and
/// by half an interval where the series begins or ends inside.
fn extrapolated(window: &Window<'_>, is_counter: bool) -> Option<f64> {
    let [first, .., last] = window.samples else { return None };
    let mut change = last.value - first.value;
    if is_counter {
        change +=
            pairs(window).filter(|(one, next)| next.value < one.value).map(|(one, _)| one.value).sum::<f64>();
    }
    let sampled = seconds(last.time - first.time);
    let interval = sampled / (window.samples.len() - 1) as f64;
    let mut before = seconds(first.time - window.start);
    if is_counter && change > 0.0 && first.value >= 0.0 {
        // A counter was never below zero.
        before = before.min(sampled * (first.value / change));
    }
    let extension = |gap: f64| if gap < interval * 1.1 { gap } else { interval / 2.0 };
    Some(change * ((sampled + extension(before) + extension(seconds(window.end - last.time))) / sampled))
}

/// The least-squares line: its slope per second, and its value at `origin`.
fn regression(samples: &[Sample], origin: i64) -> Option<(f64, f64)> {
    let [first, _, ..] = samples else { return None };
    if first.value.is_finite() && samples.iter().all(|sample| sample.value == first.value) {
        return Some((0.0, first.value));
    }
    let count = samples.len() as f64;
    let points = || samples.iter().map(|sample| (seconds(sample.time - origin), sample.value));
    let mean_x = points().map(|(x, _)| x).sum::<f64>() / count;
    let mean_y = points().map(|(_, y)| y).sum::<f64>() / count;
    let covariance: f64 = points().map(|(x, y)| (x - mean_x) * (y - mean_y)).sum();
    let slope = covariance / points().map(|(x, _)| (x - mean_x).powi(2)).sum::<f64>();
    Some((slope, mean_y - slope * mean_x))
}
