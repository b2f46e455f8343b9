//! The recent samples of all targets, within a fixed budget of memory.
//!
//! When the budget is used up, the oldest samples go first. Series may take three quarters of it without their
//! samples; beyond that new ones are dropped and counted. So are those of a target that has taken a fifth of it.

mod chunk;
mod index;
mod select;
mod target;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::labels::Labels;
use index::Index;
pub use index::Metadata;
use target::Target;

/// How long samples are kept if the budget allows it, in milliseconds.
pub const RETENTION: i64 = 2 * 60 * 60 * 1000;
/// How much older samples may get before they are dropped together, which encodes every series again.
const RETENTION_SLACK: i64 = 10 * 60 * 1000;
/// A clock that is set back by less than this is waited for. After a larger step the history is dropped.
const MAX_CLOCK_STEP: i64 = 60 * 1000;
/// The least share of a target. A small budget is for a small cluster, in which one server has most of the series.
const MIN_SHARE: usize = 1 << 20;

/// Time series. Queries and the one writer may use it at the same time; a query locks it only while it selects.
#[derive(Debug)]
pub struct Store {
    state: RwLock<State>,
    budget: usize,
}

#[derive(Debug)]
struct State {
    targets: BTreeMap<Labels, Target>,
    index: Index,
}

impl Store {
    /// An empty store that takes at most `budget` bytes after each [`Store::finish_round`].
    pub fn new(budget: usize) -> Self {
        let index = Index::new(budget / 4 * 3, (budget / 5).max(MIN_SHARE));
        let state = State { targets: BTreeMap::new(), index };
        Self { state: RwLock::new(state), budget }
    }

    /// Adds a scrape of the target with these labels; without `text` it has failed. Series that the target had before
    /// and lacks now become stale. A scrape that is not later than the target's last is ignored.
    ///
    /// Returns the number of samples that were dropped: malformed, repeated, or of new series without room.
    pub fn append(&self, target: &Labels, time: i64, text: Option<&str>) -> usize {
        let State { targets, index } = &mut *self.write();
        let target = targets.entry(target.clone()).or_default();
        if target.times.last().is_some_and(|last| *last >= time) {
            0
        } else {
            target.append(index, time, text)
        }
    }

    /// Ends the scrapes of one time: the series of targets that had none become stale, and what is too old or over the
    /// budget is dropped.
    pub fn finish_round(&self, time: i64) {
        let mut state = self.write();
        for target in state.targets.values_mut() {
            if target.times.last().is_some_and(|last| *last < time) {
                target.end(time);
            }
        }
        let newest = state.targets.values().filter_map(|target| target.times.last().copied()).max();
        if newest.is_some_and(|newest| newest > time + MAX_CLOCK_STEP) {
            state.drop_before(i64::MAX);
        }
        if state.oldest().is_some_and(|oldest| oldest < time - RETENTION - RETENTION_SLACK) {
            state.drop_before(time - RETENTION);
        }
        while state.bytes() > self.budget
            && let Some(oldest) = state.oldest()
        {
            state.drop_before(oldest + (time - oldest).max(0) / 8 + 1);
        }
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        self.read().bytes()
    }

    /// The number of series, with those that have ended and still have samples.
    pub fn series(&self) -> usize {
        self.read().targets.values().map(|target| target.series.len()).sum()
    }

    /// The time of the oldest sample.
    pub fn oldest(&self) -> Option<i64> {
        self.read().oldest()
    }

    /// The types and descriptions of metrics, by their names.
    pub fn metadata(&self) -> BTreeMap<String, Metadata> {
        self.read().index.metadata.clone()
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn bytes(&self) -> usize {
        let targets: usize =
            self.targets.iter().map(|(labels, target)| labels.bytes() + target.bytes()).sum();
        self.index.bytes() + targets
    }

    fn oldest(&self) -> Option<i64> {
        self.targets.values().filter_map(|target| target.times.first().copied()).min()
    }

    fn drop_before(&mut self, time: i64) {
        let mut ended = 0;
        self.targets.retain(|_, target| {
            ended += target.drop_before(time);
            !target.times.is_empty()
        });
        self.index.remove(ended);
    }
}
