//! The aggregation operators, and sorting.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::Evaluator;
use super::series::Series;
use super::statistics::{Statistic, compare};
use crate::number::{format_value, truncate};
use crate::query::tree::Grouping;
use crate::{Error, Result};

impl Evaluator<'_> {
    pub(super) fn aggregate(
        &self,
        statistic: Statistic,
        parameter: &[f64],
        grouping: &Grouping,
        all: Vec<Series>,
    ) -> Result<Vec<Series>> {
        let (mut results, mut values) = (Vec::new(), Vec::new());
        for (labels, members) in self.groups(all, |series| grouping.group_of(&series.labels))? {
            results.push(self.series(labels, |step| {
                self.budget.work(members.len())?;
                values.clear();
                values.extend(members.iter().filter_map(|series| series.values.get(step)));
                Ok((!values.is_empty()).then(|| statistic(&mut values, parameter[step])))
            })?);
        }
        Ok(results)
    }

    /// `topk` and `bottomk`.
    pub(super) fn top(
        &self,
        k: &[f64],
        descending: bool,
        grouping: &Grouping,
        all: Vec<Series>,
    ) -> Result<Vec<Series>> {
        if let Some(k) = k.iter().find(|k| k.is_nan() || k.abs() > i64::MAX as f64) {
            return Err(Error::Execution(format!("{} is not a number of series", format_value(*k))));
        }
        let mut results = Vec::new();
        for mut members in self.groups(all, |series| grouping.group_of(&series.labels))?.into_values() {
            for (step, k) in k.iter().enumerate() {
                self.budget.work(members.len())?;
                let values = members.iter().map(|series| series.values.get(step)).enumerate();
                let mut ranked: Vec<(usize, f64)> =
                    values.filter_map(|(at, value)| Some((at, value?))).collect();
                ranked.sort_by(|one, other| compare(one.1, other.1, descending));
                for (at, _) in ranked.into_iter().skip(usize::try_from(truncate(*k)).unwrap_or(0)) {
                    members[at].values.set(step, None);
                }
            }
            members.retain(|series| !series.values.is_empty());
            sort(&mut members, descending);
            results.append(&mut members);
        }
        Ok(results)
    }

    pub(super) fn count_values(
        &self,
        label: &str,
        grouping: &Grouping,
        all: Vec<Series>,
    ) -> Result<Vec<Series>> {
        let mut results = BTreeMap::new();
        for Series { mut labels, values } in all {
            for (step, value) in values.iter() {
                self.budget.work(labels.bytes() / 8)?;
                labels.set(label, &format_value(value));
                let counts = match results.entry(grouping.group_of(&labels)) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => {
                        self.budget.allocate(new.key().bytes())?;
                        new.insert(self.series(Default::default(), |_| Ok(None))?.values)
                    }
                };
                let count = counts.get(step).unwrap_or(0.0);
                counts.set(step, Some(count + 1.0));
            }
        }
        Ok(results.into_iter().map(|(labels, values)| Series { labels, values }).collect())
    }
}

/// Sorts by the value at the first step. Only an instant query keeps the order.
pub(super) fn sort(all: &mut [Series], descending: bool) {
    let value = |series: &Series| series.values.get(0).unwrap_or(f64::NAN);
    all.sort_by(|one, other| compare(value(one), value(other), descending));
}
