//! The binary operators, and how the series of two vectors are matched.

use std::collections::BTreeMap;

use super::Evaluator;
use super::series::{Series, merge, without_names};
use crate::labels::{Labels, NAME};
use crate::query::tree::{Binary, Grouping, Operator, SetOperator};
use crate::{Error, Result};

impl Operator {
    /// The result. A comparison without `bool` is a filter: it yields `kept` or nothing.
    fn apply(self, return_bool: bool, left: f64, right: f64, kept: f64) -> Option<f64> {
        match self {
            Self::Arithmetic(function) => Some(function(left, right)),
            Self::Atan2 => Some(left.atan2(right)),
            Self::Comparison(holds) if return_bool => Some(f64::from(holds(left, right))),
            Self::Comparison(holds) => holds(left, right).then_some(kept),
        }
    }

    fn drops_name(self, return_bool: bool) -> bool {
        return_bool || matches!(self, Self::Arithmetic(_))
    }
}

pub(super) fn of_scalars(operator: Operator, left: Vec<f64>, right: &[f64]) -> Vec<f64> {
    let apply = |(left, right): (f64, &f64)| operator.apply(true, left, *right, left).unwrap_or(f64::NAN);
    left.into_iter().zip(right).map(apply).collect()
}

pub(super) fn with_scalar(
    operator: Operator,
    return_bool: bool,
    scalar: &[f64],
    scalar_is_left: bool,
    mut all: Vec<Series>,
) -> Result<Vec<Series>> {
    for series in &mut all {
        series.values.update(|step, value| {
            let (left, right) = if scalar_is_left { (scalar[step], value) } else { (value, scalar[step]) };
            operator.apply(return_bool, left, right, value)
        });
    }
    if operator.drops_name(return_bool) { without_names(all) } else { Ok(all) }
}

impl Evaluator<'_> {
    /// Pairs each series of the "many" side with the series of the "one" side in its group.
    pub(super) fn binary(&self, binary: &Binary, left: &[Series], right: &[Series]) -> Result<Vec<Series>> {
        let (many, one) = if binary.group_right { (right, left) } else { (left, right) };
        let groups = self.groups(one, |series| binary.matching.group_of(&series.labels))?;
        self.check_unique(binary, &groups, &self.presence(many)?)?;
        let mut results = Vec::new();
        // For one-to-one matching: the steps at which a group has had its pair.
        let mut paired = BTreeMap::<&Labels, Vec<bool>>::new();
        for series in many {
            let Some((group, partners)) = groups.get_key_value(&binary.matching.group_of(&series.labels))
            else {
                continue;
            };
            for partner in partners {
                let value = |step| {
                    let (own, other) = (series.values.get(step)?, partner.values.get(step)?);
                    let (left, right) = if binary.group_right { (other, own) } else { (own, other) };
                    binary.operator.apply(binary.return_bool, left, right, left)
                };
                self.budget.work(self.steps)?;
                if (0..self.steps).all(|step| value(step).is_none()) {
                    continue;
                }
                let labels = result_labels(binary, &series.labels, &partner.labels);
                self.budget.allocate(labels.bytes() + self.steps)?;
                let result = self.series(labels, |step| Ok(value(step)))?;
                if binary.include.is_none() {
                    let paired = paired.entry(group).or_insert_with(|| vec![false; self.steps]);
                    if result.values.iter().any(|(step, _)| std::mem::replace(&mut paired[step], true)) {
                        return Err(Error::Execution(format!(
                            "multiple matches for labels {group}: many-to-one matching must be explicit \
                             (group_left/group_right)"
                        )));
                    }
                }
                results.push(result);
            }
        }
        merge(results)
    }

    /// Checks that no group of the "one" side has two values at a step at which the other side has any.
    fn check_unique(
        &self,
        binary: &Binary,
        groups: &BTreeMap<Labels, Vec<&Series>>,
        used: &[bool],
    ) -> Result<()> {
        for (group, members) in groups.iter().filter(|(_, members)| members.len() > 1) {
            self.budget.work(members.len() * self.steps)?;
            for step in (0..self.steps).filter(|step| used[*step]) {
                let mut present = members.iter().filter(|series| series.values.get(step).is_some());
                if let (Some(first), Some(second)) = (present.next(), present.next()) {
                    let side = if binary.group_right { "left" } else { "right" };
                    return Err(Error::Execution(format!(
                        "found duplicate series for the match group {group} on the {side} side of the operation: \
                         {} and {}; matching labels must be unique on one side",
                        first.labels, second.labels
                    )));
                }
            }
        }
        Ok(())
    }

    /// `and`, `or` and `unless`: the values of one side, by whether the other side has any in their group.
    pub(super) fn set(
        &self,
        operator: SetOperator,
        matching: &Grouping,
        left: Vec<Series>,
        right: Vec<Series>,
    ) -> Result<Vec<Series>> {
        let (mut filtered, mut other) =
            if operator == SetOperator::Or { (right, left) } else { (left, right) };
        let mut present = BTreeMap::new();
        for (group, members) in self.groups(&other, |series| matching.group_of(&series.labels))? {
            present.insert(group, self.presence(members)?);
        }
        for series in &mut filtered {
            self.budget.work(self.steps)?;
            let present = present.get(&matching.group_of(&series.labels));
            let keeps = |step: usize| present.is_some_and(|at| at[step]) == (operator == SetOperator::And);
            series.values.update(|step, value| keeps(step).then_some(value));
        }
        if operator != SetOperator::Or {
            return Ok(filtered);
        }
        other.append(&mut filtered);
        merge(other)
    }
}

fn result_labels(binary: &Binary, many: &Labels, one: &Labels) -> Labels {
    let mut labels = many.filter(|label| binary.include.is_some() || binary.matching.keeps(label));
    if binary.operator.drops_name(binary.return_bool) {
        labels.set(NAME, "");
    }
    for label in binary.include.iter().flatten() {
        labels.set(label, one.get(label));
    }
    labels
}
