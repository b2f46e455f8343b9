//! Random numbers for a simulation, all derived from one seed.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The SplitMix64 generator. Clones draw from the same sequence.
#[derive(Clone)]
pub(crate) struct Random(Arc<Mutex<u64>>);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(seed)))
    }

    /// A new sequence whose seed is drawn from this one.
    pub(crate) fn fork(&self) -> Self {
        Self::new(self.draw())
    }

    pub(crate) fn draw(&self) -> u64 {
        let mut state = self.0.lock().unwrap();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn wide(&self) -> u128 {
        u128::from(self.draw()) << 64 | u128::from(self.draw())
    }

    pub(crate) fn within(&self, range: Range<u64>) -> u64 {
        range.start + self.draw() % (range.end - range.start)
    }

    pub(crate) fn chance(&self, percent: u64) -> bool {
        self.within(0..100) < percent
    }

    pub(crate) fn pick<'a, T>(&self, among: &'a [T]) -> Option<&'a T> {
        let at = usize::try_from(self.draw()).unwrap().checked_rem(among.len())?;
        among.get(at)
    }

    pub(crate) fn millis(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.within(range))
    }
}
