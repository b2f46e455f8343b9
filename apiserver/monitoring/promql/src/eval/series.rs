//! A series during evaluation: its labels, and at most one value for each step.

use std::collections::BTreeMap;

use super::{Evaluator, Sample};
use crate::labels::{Labels, NAME};
use crate::{Error, Result};

/// A signalling NaN. No text and no arithmetic yields one, so it can stand for "no value" at half the size of an
/// `Option`.
const ABSENT: u64 = 0x7ff0_0000_0000_0002;

#[derive(Debug)]
pub(super) struct Series {
    pub(super) labels: Labels,
    pub(super) values: Values,
}

#[derive(Debug, Default)]
pub(super) struct Values(Vec<u64>);

impl Values {
    pub(super) fn get(&self, step: usize) -> Option<f64> {
        self.0.get(step).filter(|bits| **bits != ABSENT).map(|bits| f64::from_bits(*bits))
    }

    pub(super) fn set(&mut self, step: usize, value: Option<f64>) {
        self.0[step] = value.map_or(ABSENT, f64::to_bits);
    }

    /// The steps that have a value, with it.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, f64)> {
        (0..self.0.len()).filter_map(|step| Some((step, self.get(step)?)))
    }

    /// Replaces or removes each value.
    pub(super) fn update(&mut self, mut new: impl FnMut(usize, f64) -> Option<f64>) {
        for step in 0..self.0.len() {
            self.set(step, self.get(step).and_then(|value| new(step, value)));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }
}

impl Evaluator<'_> {
    /// A series with the `value` of each step. The caller has accounted for the labels.
    pub(super) fn series(
        &self,
        labels: Labels,
        mut value: impl FnMut(usize) -> Result<Option<f64>>,
    ) -> Result<Series> {
        self.budget.allocate(size_of::<Series>() + self.steps * size_of::<u64>())?;
        let mut values = Values(vec![ABSENT; self.steps]);
        for step in 0..self.steps {
            values.set(step, value(step)?);
        }
        Ok(Series { labels, values })
    }

    pub(super) fn samples(&self, values: &Values) -> Vec<Sample> {
        let mut samples = Vec::with_capacity(values.iter().count());
        samples.extend(values.iter().map(|(step, value)| Sample { time: self.time(step), value }));
        samples
    }

    /// Whether any series has a value, for each step.
    pub(super) fn presence<'s>(&self, all: impl IntoIterator<Item = &'s Series>) -> Result<Vec<bool>> {
        self.budget.allocate(self.steps)?;
        let mut present = vec![false; self.steps];
        for series in all {
            self.budget.work(self.steps)?;
            series.values.iter().for_each(|(step, _)| present[step] = true);
        }
        Ok(present)
    }

    /// Sorts series, or references to them, into groups.
    pub(super) fn groups<S>(
        &self,
        all: impl IntoIterator<Item = S>,
        group_of: impl Fn(&S) -> Labels,
    ) -> Result<BTreeMap<Labels, Vec<S>>> {
        let mut groups = BTreeMap::<Labels, Vec<S>>::new();
        for series in all {
            let group = group_of(&series);
            self.budget.allocate(if groups.contains_key(&group) { size_of::<S>() } else { group.bytes() })?;
            groups.entry(group).or_default().push(series);
        }
        Ok(groups)
    }
}

pub(super) fn same_labels(labels: &Labels) -> Error {
    Error::Execution(format!("vector cannot contain metrics with the same labelset: {labels}"))
}

/// Joins series that have the same labels, and drops those without values. The order stays.
///
/// # Errors
/// When two of them have a value at the same step.
pub(super) fn merge(mut all: Vec<Series>) -> Result<Vec<Series>> {
    let mut order: Vec<usize> = (0..all.len()).collect();
    order.sort_by_key(|at| &all[*at].labels);
    let mut first = order.first().copied().unwrap_or_default();
    for at in order.into_iter().skip(1) {
        if all[at].labels != all[first].labels {
            first = at;
            continue;
        }
        let values = std::mem::take(&mut all[at].values);
        for (step, value) in values.iter() {
            if all[first].values.get(step).is_some() {
                return Err(same_labels(&all[first].labels));
            }
            all[first].values.set(step, Some(value));
        }
    }
    all.retain(|series| !series.values.is_empty());
    Ok(all)
}

/// Removes the names of metrics, as every function does that changes what a value means.
pub(super) fn without_names(mut all: Vec<Series>) -> Result<Vec<Series>> {
    all.iter_mut().for_each(|series| series.labels.set(NAME, ""));
    merge(all)
}
