//! `histogram_quantile` of classic histograms, whose buckets are series with the label `le`.

use super::Evaluator;
use super::series::{Series, without_names};
use super::statistics::out_of_range;
use crate::Result;

const UPPER_BOUND: &str = "le";

#[derive(Debug, Clone, Copy)]
struct Bucket {
    upper_bound: f64,
    /// The observations up to the bound.
    count: f64,
}

impl Evaluator<'_> {
    pub(super) fn histogram_quantile(&self, quantile: &[f64], all: Vec<Series>) -> Result<Vec<Series>> {
        let bounded = |series: Series| {
            let upper_bound: f64 = series.labels.get(UPPER_BOUND).parse().ok()?;
            Some((upper_bound, series))
        };
        let histograms = self.groups(all.into_iter().filter_map(bounded), |(_, series)| {
            series.labels.filter(|label| label != UPPER_BOUND)
        })?;
        let (mut results, mut buckets) = (Vec::new(), Vec::new());
        for (labels, mut members) in histograms {
            members.sort_by(|one, other| one.0.total_cmp(&other.0));
            results.push(self.series(labels, |step| {
                self.budget.work(members.len())?;
                buckets.clear();
                buckets.extend(members.iter().filter_map(|(upper_bound, series)| {
                    Some(Bucket { upper_bound: *upper_bound, count: series.values.get(step)? })
                }));
                Ok((!buckets.is_empty()).then(|| interpolate(quantile[step], &mut buckets)))
            })?);
        }
        without_names(results)
    }
}

/// Assumes that the observations in a bucket are spread evenly, and that the first bucket begins at 0.
fn interpolate(quantile: f64, buckets: &mut Vec<Bucket>) -> f64 {
    if let Some(result) = out_of_range(quantile) {
        return result;
    }
    // Two spellings of a bound, such as 1 and 1.0, are one bucket.
    buckets.dedup_by(|next, kept| {
        let same = next.upper_bound == kept.upper_bound;
        kept.count += if same { next.count } else { 0.0 };
        same
    });
    // Buckets that were not read at the same moment can decrease.
    let mut most = f64::NEG_INFINITY;
    for bucket in buckets.iter_mut().filter(|bucket| !bucket.count.is_nan()) {
        most = most.max(bucket.count);
        bucket.count = most;
    }
    let Some((total, finite @ [.., highest])) = buckets.split_last() else { return f64::NAN };
    if total.upper_bound != f64::INFINITY || total.count == 0.0 {
        return f64::NAN;
    }
    let rank = quantile * total.count;
    let Some(at) = finite.iter().position(|bucket| bucket.count >= rank) else { return highest.upper_bound };
    let upper = finite[at];
    let lower = match at.checked_sub(1) {
        Some(before) => finite[before],
        None if upper.upper_bound <= 0.0 => return upper.upper_bound,
        None => Bucket { upper_bound: 0.0, count: 0.0 },
    };
    let share = (rank - lower.count) / (upper.count - lower.count);
    lower.upper_bound + (upper.upper_bound - lower.upper_bound) * share
}
