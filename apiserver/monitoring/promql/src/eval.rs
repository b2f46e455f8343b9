//! Evaluates a query. Each node of the tree is visited once and yields its values for all steps; an instant query is a
//! range of one step.

mod aggregate;
mod binary;
pub(crate) mod functions;
mod histogram;
mod relabel;
mod select;
mod series;
pub(crate) mod statistics;

use std::ops::RangeInclusive;

use crate::budget::Budget;
use crate::labels::Labels;
use crate::number::{MAX_MILLIS, seconds};
use crate::query::tree::{Expression, Function, Scalar, Vector};
use crate::store::Store;
use crate::{Error, Result};
use series::{Series, merge, without_names};

/// The most steps of a range query, as in Prometheus.
pub const MAX_STEPS: usize = 11_000;

/// A value at a time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    /// Milliseconds since the Unix epoch.
    pub time: i64,
    /// The value.
    pub value: f64,
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A string literal.
    String(String),
    /// A number.
    Scalar(f64),
    /// One value for each series.
    Vector(Vec<(Labels, f64)>),
    /// The samples of each series, sorted by labels and by time.
    Matrix(Vec<(Labels, Vec<Sample>)>),
}

pub(crate) fn instant(query: &Expression, store: &Store, time: i64, budget: &Budget<'_>) -> Result<Value> {
    let at = Evaluator::new(store, &(time..=time), 1, budget)?;
    Ok(match query {
        Expression::String(text) => Value::String(text.clone()),
        Expression::Scalar(scalar) => Value::Scalar(at.scalar(scalar)?[0]),
        Expression::Vector(vector) => {
            let sample = |series: Series| series.values.get(0).map(|value| (series.labels, value));
            Value::Vector(at.vector(vector)?.into_iter().filter_map(sample).collect())
        }
        Expression::Range(range) => Value::Matrix(at.range_vector(range)?),
    })
}

pub(crate) fn range(
    query: &Expression,
    store: &Store,
    during: &RangeInclusive<i64>,
    step: i64,
    budget: &Budget<'_>,
) -> Result<Value> {
    let over = Evaluator::new(store, during, step, budget)?;
    let mut all = match query {
        Expression::Scalar(scalar) => over.of_scalar(scalar)?,
        Expression::Vector(vector) => over.vector(vector)?,
        Expression::String(_) | Expression::Range(_) => {
            return Err(Error::Invalid("a range query must be a scalar or an instant vector".to_owned()));
        }
    };
    all.sort_by(|one, other| one.labels.cmp(&other.labels));
    let mut matrix = Vec::new();
    for Series { labels, values } in all {
        let samples = over.samples(&values);
        budget.allocate(size_of_val(&samples[..]))?;
        matrix.extend((!samples.is_empty()).then_some((labels, samples)));
    }
    Ok(Value::Matrix(matrix))
}

/// Evaluates nodes at `steps` times, `step` apart, from `start` on.
#[derive(Clone, Copy)]
struct Evaluator<'a> {
    store: &'a Store,
    budget: &'a Budget<'a>,
    start: i64,
    step: i64,
    steps: usize,
    /// The start and end of the whole query, for `@ start()` and `@ end()`.
    query: (i64, i64),
}

impl<'a> Evaluator<'a> {
    fn new(
        store: &'a Store,
        during: &RangeInclusive<i64>,
        step: i64,
        budget: &'a Budget<'a>,
    ) -> Result<Self> {
        let (start, end) = (*during.start(), *during.end());
        let invalid = |why: &str| Error::Invalid(why.to_owned());
        if start < -MAX_MILLIS || end > MAX_MILLIS {
            return Err(invalid("a time is out of range"));
        }
        if end < start {
            return Err(invalid("the end is before the start"));
        }
        if step < 1 {
            return Err(invalid("the step must be at least 1ms"));
        }
        let intervals = usize::try_from((end - start) / step).ok().filter(|steps| *steps <= MAX_STEPS);
        let too_many = || invalid(&format!("the range has more than {MAX_STEPS} steps: use a longer step"));
        Ok(Self {
            store,
            budget,
            start,
            step,
            steps: intervals.ok_or_else(too_many)? + 1,
            query: (start, end),
        })
    }

    fn time(&self, step: usize) -> i64 {
        self.start + self.step * step as i64
    }

    /// The value at each step.
    fn scalar(&self, scalar: &Scalar) -> Result<Vec<f64>> {
        self.budget.allocate(self.steps * size_of::<f64>())?;
        Ok(match scalar {
            Scalar::Number(number) => vec![*number; self.steps],
            Scalar::Time => (0..self.steps).map(|step| seconds(self.time(step))).collect(),
            Scalar::Binary(operator, left, right) => {
                binary::of_scalars(*operator, self.scalar(left)?, &self.scalar(right)?)
            }
            Scalar::OfVector(vector) => self.only_values(&self.vector(vector)?)?,
        })
    }

    /// The series, which may lack values at some or all steps. No two have the same labels.
    fn vector(&self, vector: &Vector) -> Result<Vec<Series>> {
        match vector {
            Vector::Select(selector) => self.select(selector, |sample| sample.value),
            Vector::Timestamp(selector) => {
                without_names(self.select(selector, |sample| seconds(sample.time))?)
            }
            Vector::OfScalar(scalar) => self.of_scalar(scalar),
            Vector::OverTime { function, range, parameter, keep_name } => {
                self.over_time(*function, range, &self.scalar(parameter)?, *keep_name)
            }
            Vector::Apply(function, operand) => self.apply(function, self.vector(operand)?),
            Vector::Binary(binary, left, right) => {
                self.binary(binary, &self.vector(left)?, &self.vector(right)?)
            }
            Vector::Set(operator, matching, left, right) => {
                self.set(*operator, matching, self.vector(left)?, self.vector(right)?)
            }
        }
    }

    fn apply(&self, function: &Function, mut all: Vec<Series>) -> Result<Vec<Series>> {
        self.budget.work(all.len() * self.steps)?;
        match function {
            Function::Elementwise(function, [first, second]) => {
                let (first, second) = (self.scalar(first)?, self.scalar(second)?);
                for series in &mut all {
                    series.values.update(|step, value| function(value, [first[step], second[step]]));
                }
                without_names(all)
            }
            Function::WithScalar { operator, return_bool, scalar, scalar_is_left } => {
                binary::with_scalar(*operator, *return_bool, &self.scalar(scalar)?, *scalar_is_left, all)
            }
            Function::Aggregate(statistic, parameter, grouping) => {
                self.aggregate(*statistic, &self.scalar(parameter)?, grouping, all)
            }
            Function::Top { k, descending, grouping } => {
                self.top(&self.scalar(k)?, *descending, grouping, all)
            }
            Function::CountValues(label, grouping) => self.count_values(label, grouping, all),
            Function::HistogramQuantile(quantile) => self.histogram_quantile(&self.scalar(quantile)?, all),
            Function::Absent(labels) => {
                let mut absent = self.series(labels.clone(), |_| Ok(Some(1.0)))?;
                let present = self.presence(&all)?;
                absent.values.update(|step, one| (!present[step]).then_some(one));
                Ok(vec![absent])
            }
            Function::Sort { descending } => {
                aggregate::sort(&mut all, *descending);
                Ok(all)
            }
            Function::LabelReplace { destination, replacement, source, regex } => {
                merge(self.relabel(all, destination, |labels| {
                    relabel::replace(labels.get(source), regex, replacement)
                })?)
            }
            Function::LabelJoin { destination, separator, sources } => {
                merge(self.relabel(all, destination, |labels| {
                    relabel::join(labels, sources, separator).map(Some)
                })?)
            }
        }
    }

    fn of_scalar(&self, scalar: &Scalar) -> Result<Vec<Series>> {
        let values = self.scalar(scalar)?;
        Ok(vec![self.series(Labels::default(), |step| Ok(Some(values[step])))?])
    }

    /// At each step the value of the only series that has one; NaN if there are none or several.
    fn only_values(&self, all: &[Series]) -> Result<Vec<f64>> {
        self.budget.work(all.len() * self.steps)?;
        let only = |step| {
            let mut values = all.iter().filter_map(|series| series.values.get(step));
            values.next().filter(|_| values.next().is_none()).unwrap_or(f64::NAN)
        };
        Ok((0..self.steps).map(only).collect())
    }
}
