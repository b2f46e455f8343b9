//! The recent samples of all targets, within a fixed budget of memory.
//!
//! Series may take three quarters of it without their samples, and those of one target a fifth. When the targets want
//! more than there is, the largest lose first: their series beyond a fair share, and their oldest samples. So no target
//! can take the room of one that is smaller.

mod chunk;
mod index;
mod select;
mod share;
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
/// The least limit of one target. A small budget is for a small cluster, in which one server has most of the series.
const MIN_SHARE: usize = 1 << 20;
/// A target loses its last scrapes only when all others are down to as few. `rate` needs some.
const MIN_SCRAPES: usize = 5;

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
        state.divide();
        state.shorten_largest(self.budget);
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

    /// Sets the share of a target for the next round, and drops the series beyond it.
    fn divide(&mut self) {
        let used = self.targets.values().map(Target::used).sum();
        self.index.divide(used, self.targets.values().map(Target::demand));
        let share = self.index.share;
        let dropped: usize = self.targets.values_mut().map(|target| target.trim(share)).sum();
        if dropped > 0 {
            self.index.remove(dropped);
        }
    }

    /// Drops the oldest samples of the targets whose samples take the most memory, until the store fits into `budget`.
    fn shorten_largest(&mut self, budget: usize) {
        let mut excess = self.bytes().saturating_sub(budget);
        if excess == 0 {
            return;
        }
        let mut targets: Vec<_> =
            self.targets.values_mut().map(|target| (target.history_bytes(), target)).collect();
        let mut ended = 0;
        while excess > 0 {
            let long = targets.iter_mut().filter(|(_, target)| target.times.len() > MIN_SCRAPES);
            let Some((history, target)) = long.max_by_key(|(history, _)| *history) else { break };
            let (before, first_kept) = (target.bytes(), target.times[target.times.len().div_ceil(8)]);
            ended += target.drop_before(first_kept);
            excess = excess.saturating_sub(before.saturating_sub(target.bytes()));
            *history = target.history_bytes();
        }
        self.index.remove(ended);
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
