//! Waits for a condition: checks it regularly, up to a time limit, and reports its last failure.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// The time limit for a condition on a busy machine. Performance is measured by the `bench` crate, not here.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The interval between two checks grows with the time waited, within these limits. A check is often a run of kubectl,
/// and a long wait would otherwise keep a processor busy.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(25);
const LONGEST_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until `condition` returns a value.
///
/// # Errors
/// The condition's last error, after [`PATIENCE`].
pub fn eventually<T>(what: &str, condition: impl FnMut() -> Result<T>) -> Result<T> {
    within(PATIENCE, what, condition)
}

/// The same with another time limit, for conditions that take longer by design.
///
/// # Errors
/// The condition's last error, after `patience`.
pub fn within<T>(patience: Duration, what: &str, mut condition: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match condition() {
            Ok(value) => return Ok(value),
            Err(error) if start.elapsed() > patience => {
                return Err(error).with_context(|| format!("waited {} s for {what}", patience.as_secs()));
            }
            Err(_) => std::thread::sleep((start.elapsed() / 20).clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL)),
        }
    }
}
