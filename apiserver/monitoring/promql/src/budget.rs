//! Bounds the memory and the time of one query.

use std::cell::Cell;

use crate::{Error, Result};

/// The most that one query may allocate for series, their labels and its result. What it frees is not credited.
pub const MAX_QUERY_BYTES: usize = 64 << 20;
/// The work between two questions to the caller, in samples.
const CHECK_EVERY: usize = 1 << 14;

/// What a query has used.
pub(crate) struct Budget<'a> {
    bytes: Cell<usize>,
    unchecked: Cell<usize>,
    cancelled: &'a dyn Fn() -> bool,
}

impl<'a> Budget<'a> {
    pub(crate) fn new(cancelled: &'a dyn Fn() -> bool) -> Self {
        Self { bytes: Cell::new(0), unchecked: Cell::new(CHECK_EVERY), cancelled }
    }

    /// Accounts for memory that is kept beyond the handling of one series.
    pub(crate) fn allocate(&self, bytes: usize) -> Result<()> {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        if self.bytes.get() > MAX_QUERY_BYTES { Err(Error::TooLarge) } else { self.work(bytes / 8) }
    }

    /// Accounts for about as much work as reading this many samples.
    pub(crate) fn work(&self, samples: usize) -> Result<()> {
        let unchecked = self.unchecked.get().saturating_add(samples).saturating_add(1);
        let due = unchecked >= CHECK_EVERY;
        self.unchecked.set(if due { 0 } else { unchecked });
        if due && (self.cancelled)() { Err(Error::Cancelled) } else { Ok(()) }
    }
}
