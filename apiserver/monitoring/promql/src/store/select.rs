//! Finds the series of a selector, and copies them out of the store, still compressed.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use promql_parser::label::{MatchOp, Matcher};

use super::Store;
use super::chunk::Chunk;
use super::target::Target;
use crate::budget::Budget;
use crate::labels::{Labels, NAME};
use crate::{Result, exposition};

/// The work of parsing a key and matching its labels, in samples.
const MATCH_WORK: usize = 256;

/// The samples of a series. It has several parts if its target has changed the order of its labels.
#[derive(Debug, Default)]
pub(crate) struct Selected(Vec<(Arc<[i64]>, Chunk)>);

impl Selected {
    /// Times and values, ascending. `None` is a stale marker: the series has ended there.
    pub(crate) fn decode(&self, budget: &Budget<'_>) -> Result<Vec<(i64, Option<f64>)>> {
        let mut samples = Vec::new();
        for (times, chunk) in &self.0 {
            budget.work(times.len())?;
            let mut present = false;
            let all = times.iter().copied().zip(chunk.decode());
            samples
                .extend(all.filter(|(_, value)| std::mem::replace(&mut present, value.is_some()) || present));
        }
        if self.0.len() > 1 {
            samples.sort_by_key(|(time, value)| (*time, value.is_none()));
            samples.dedup_by_key(|(time, _)| *time);
        }
        Ok(samples)
    }
}

impl Store {
    /// The series that match, of the targets that were scraped `during` these times.
    pub(crate) fn select(
        &self,
        matchers: &[Matcher],
        during: &RangeInclusive<i64>,
        budget: &Budget<'_>,
    ) -> Result<BTreeMap<Labels, Selected>> {
        let mut selected = BTreeMap::<Labels, Selected>::new();
        for (labels, target) in &self.read().targets {
            let mut shared: Option<Arc<[i64]>> = None;
            scan(labels, target, matchers, during, budget, &mut |labels, chunk| {
                let times = if shared.is_none() { size_of_val(&target.times[..]) } else { 0 };
                budget.allocate(labels.bytes() + 4 * size_of::<Chunk>() + chunk.heap_bytes() + times)?;
                let times = shared.get_or_insert_with(|| target.times[..].into());
                selected.entry(labels).or_default().0.push((times.clone(), chunk.clone()));
                Ok(())
            })?;
        }
        Ok(selected)
    }

    /// Like `select`, but shows only the labels, and keeps nothing.
    pub(crate) fn visit(
        &self,
        matchers: &[Matcher],
        during: &RangeInclusive<i64>,
        budget: &Budget<'_>,
        visit: &mut dyn FnMut(Labels) -> Result<()>,
    ) -> Result<()> {
        self.read().targets.iter().try_for_each(|(labels, target)| {
            scan(labels, target, matchers, during, budget, &mut |labels, _| visit(labels))
        })
    }
}

fn scan(
    target_labels: &Labels,
    target: &Target,
    matchers: &[Matcher],
    during: &RangeInclusive<i64>,
    budget: &Budget<'_>,
    visit: &mut dyn FnMut(Labels, &Chunk) -> Result<()>,
) -> Result<()> {
    let first = target.times.get(target.times.partition_point(|time| time < during.start()));
    let excludes = |matcher: &Matcher| {
        let value = target_labels.get(&matcher.name);
        !value.is_empty() && !matcher.is_match(value)
    };
    budget.work(MATCH_WORK)?;
    if first.is_none_or(|first| first > during.end()) || matchers.iter().any(excludes) {
        return Ok(());
    }
    // Keys begin with the name, so their order is the index.
    let by_name = || matchers.iter().filter(|matcher| matcher.name == NAME);
    let prefix =
        by_name().find(|matcher| matcher.op == MatchOp::Equal).map_or("", |name| name.value.as_str());
    let candidates = target.series.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    for (key, chunk) in candidates.take_while(|(key, _)| key.starts_with(prefix)) {
        budget.work(MATCH_WORK)?;
        if by_name().all(|matcher| matcher.is_match(exposition::metric_name(key)))
            && let Some(labels) = exposition::labels(key).map(|own| with_target(own, target_labels))
            && matchers.iter().all(|matcher| matcher.is_match(labels.get(&matcher.name)))
        {
            visit(labels, chunk)?;
        }
    }
    Ok(())
}

/// Adds the target's labels. As in Prometheus, a label of the series with the same name gets the prefix `exported_`, so
/// no node can speak for another.
fn with_target(mut labels: Labels, target: &Labels) -> Labels {
    for (name, value) in target.iter() {
        let own = labels.get(name).to_owned();
        if !own.is_empty() {
            let mut exported = format!("exported_{name}");
            while !labels.get(&exported).is_empty() {
                exported.insert_str(0, "exported_");
            }
            labels.set(&exported, &own);
        }
        labels.set(name, value);
    }
    labels
}
