//! Selectors and subqueries: which samples a step sees. Series are decoded one at a time.

use super::functions::{OverTime, Window};
use super::series::{Series, same_labels};
use super::{Evaluator, Sample};
use crate::labels::{Labels, NAME};
use crate::query::tree::{At, Range, Selector, Shift, Source};
use crate::{Error, Result};

/// The oldest sample that an instant selector takes, in milliseconds.
const LOOKBACK: i64 = 5 * 60 * 1000;
const MAX_SUBQUERY_STEPS: usize = 100_000;

impl Evaluator<'_> {
    /// The time that a step looks at.
    fn shifted(&self, step: usize, shift: Shift) -> i64 {
        let time = match shift.at {
            None => self.time(step),
            Some(At::Start) => self.query.0,
            Some(At::End) => self.query.1,
            Some(At::Time(time)) => time,
        };
        time - shift.offset
    }

    /// At each step, the `field` of the latest sample, unless it is too old or the series has ended since.
    pub(super) fn select(&self, selector: &Selector, field: fn(Sample) -> f64) -> Result<Vec<Series>> {
        let during =
            self.shifted(0, selector.shift) - LOOKBACK..=self.shifted(self.steps - 1, selector.shift);
        let mut all = Vec::new();
        for (labels, selected) in self.store.select(&selector.matchers, &during, self.budget)? {
            let samples = selected.decode(self.budget)?;
            let latest = |step| {
                let now = self.shifted(step, selector.shift);
                let (time, value) = *samples[..samples.partition_point(|(time, _)| *time <= now)].last()?;
                value.filter(|_| time >= now - LOOKBACK).map(|value| field(Sample { time, value }))
            };
            let series = self.series(labels, |step| Ok(latest(step)))?;
            all.extend((!series.values.is_empty()).then_some(series));
        }
        Ok(all)
    }

    /// At each step, `function` of the samples in the range.
    pub(super) fn over_time(
        &self,
        function: OverTime,
        range: &Range,
        parameter: &[f64],
        keep_name: bool,
    ) -> Result<Vec<Series>> {
        let (mut all, mut scratch) = (Vec::new(), Vec::new());
        self.for_each_series(range, &mut |mut labels, samples| {
            if !keep_name {
                labels.set(NAME, "");
            }
            let series = self.series(labels, |step| {
                let window = self.window(range, step, samples, parameter[step]);
                self.budget.work(window.samples.len())?;
                Ok(function.apply(&window, &mut scratch))
            })?;
            all.extend((!series.values.is_empty()).then_some(series));
            Ok(())
        })?;
        // Prometheus refuses these even if their values are at different steps.
        all.sort_by(|one, other| one.labels.cmp(&other.labels));
        match all.windows(2).find(|pair| pair[0].labels == pair[1].labels) {
            Some(pair) => Err(same_labels(&pair[0].labels)),
            None => Ok(all),
        }
    }

    /// The samples in the range at the first step.
    pub(super) fn range_vector(&self, range: &Range) -> Result<Vec<(Labels, Vec<Sample>)>> {
        let mut all = Vec::new();
        self.for_each_series(range, &mut |labels, samples| {
            let samples = self.window(range, 0, samples, 0.0).samples;
            self.budget.allocate(size_of_val(samples))?;
            all.extend((!samples.is_empty()).then(|| (labels, samples.to_vec())));
            Ok(())
        })?;
        all.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(all)
    }

    /// A range includes both of its ends in Prometheus 2.
    fn window<'s>(&self, range: &Range, step: usize, samples: &'s [Sample], parameter: f64) -> Window<'s> {
        let end = self.shifted(step, range.shift);
        let start = end - range.duration;
        let samples = &samples[..samples.partition_point(|sample| sample.time <= end)];
        let samples = &samples[samples.partition_point(|sample| sample.time < start)..];
        Window { samples, start, end, now: self.time(step), parameter }
    }

    /// Shows `visit` each series of a range vector, with at least the samples that any step sees.
    fn for_each_series(
        &self,
        range: &Range,
        visit: &mut dyn FnMut(Labels, &[Sample]) -> Result<()>,
    ) -> Result<()> {
        let (from, to) =
            (self.shifted(0, range.shift) - range.duration, self.shifted(self.steps - 1, range.shift));
        match &range.source {
            Source::Select(matchers) => {
                for (labels, selected) in self.store.select(matchers, &(from..=to), self.budget)? {
                    let samples = selected.decode(self.budget)?.into_iter();
                    let samples = samples.filter_map(|(time, value)| Some(Sample { time, value: value? }));
                    visit(labels, &samples.collect::<Vec<_>>())?;
                }
            }
            Source::Subquery { vector, step } => {
                let Some(inner) = self.subquery(from, to, *step)? else { return Ok(()) };
                for series in inner.vector(vector)? {
                    visit(series.labels, &inner.samples(&series.values))?;
                }
            }
        }
        Ok(())
    }

    /// The evaluator for the multiples of `step` between two times; `None` if there are none.
    fn subquery(&self, from: i64, to: i64, step: i64) -> Result<Option<Self>> {
        let start = from + (-from).rem_euclid(step);
        if start > to {
            return Ok(None);
        }
        match usize::try_from((to - start) / step + 1) {
            Ok(steps @ ..=MAX_SUBQUERY_STEPS) => Ok(Some(Self { start, step, steps, ..*self })),
            _ => Err(Error::Invalid(format!(
                "a subquery has more than {MAX_SUBQUERY_STEPS} steps: use a longer step"
            ))),
        }
    }
}
