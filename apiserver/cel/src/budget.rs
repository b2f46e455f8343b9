//! The budget for evaluating the CEL rules of one object: loop iterations, memory and CPU time.
//!
//! The CEL interpreter has no limits of its own. `program` therefore rewrites expressions: the condition of every
//! loop calls [`step`], and everything that produces strings or lists is wrapped in [`charge`]. Functions whose
//! result can be much larger than their input call [`reserve`] before they build it. Once a limit is reached, every
//! further call fails, so the evaluation ends soon.

use std::cell::Cell;
use std::time::Duration;

use kube_cel::cel::{ExecutionError, Value};
use nix::time::{ClockId, clock_gettime};

/// The error message when a limit is reached.
pub const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";
/// The limit of iterations of all loops together.
const MAX_STEPS: u64 = 1_000_000;
/// The limit for one validation rule. Upstream allows it a cost of a million, and an iteration costs at least two there.
const MAX_RULE_STEPS: u64 = 500_000;
/// The limit of what is produced during evaluation: bytes of strings plus elements of lists.
pub(crate) const MAX_MADE: u64 = 64 * 1024 * 1024;
/// The limit of CPU time for all rules of one object. It is not wall time, so the load of the machine does not change
/// the result.
const MAX_TIME: Duration = Duration::from_secs(1);

thread_local! {
    static LEFT: Cell<Left> = const { Cell::new(Left { steps: 0, reserved: 0, made: 0, calls: 0, until: None, exhausted: true }) };
}

#[derive(Clone, Copy)]
struct Left {
    steps: u64,
    /// The part of `steps` that the current rule cannot use.
    reserved: u64,
    made: u64,
    /// The number of calls to [`spend`]; the clock is read only on every 64th.
    calls: u64,
    until: Option<Duration>,
    exhausted: bool,
}

/// Opens a budget for this thread, which replaces the previous one.
pub(crate) fn open() {
    let until = used().and_then(|used| used.checked_add(MAX_TIME));
    LEFT.set(Left { steps: MAX_STEPS, reserved: 0, made: MAX_MADE, calls: 0, until, exhausted: false });
}

/// Whether a limit was reached since [`open`].
pub(crate) fn exhausted() -> bool {
    LEFT.get().exhausted
}

/// Whether more than half of the budget is left. A rule that exhausts the rest is too expensive by itself.
pub(crate) fn is_ample() -> bool {
    let left = LEFT.get();
    left.steps > MAX_STEPS / 2 && left.made > MAX_MADE / 2
}

/// Charges one loop iteration, and returns the loop's condition unchanged.
pub(crate) fn step(condition: Value) -> Result<Value, ExecutionError> {
    spend(1, 0)?;
    Ok(condition)
}

/// Charges one rule for one element. It does not check the CPU time: the number of these calls is bounded by the
/// object's size, and a slow machine should not refuse an object that others accept.
pub(crate) fn rule() -> Result<(), ExecutionError> {
    let mut left = LEFT.get();
    match left.steps.checked_sub(1).filter(|_| !left.exhausted) {
        Some(steps) => left.steps = steps,
        None => left.exhausted = true,
    }
    left.reserved = left.steps.saturating_sub(MAX_RULE_STEPS);
    LEFT.set(left);
    if left.exhausted { Err(exceeded()) } else { Ok(()) }
}

/// Charges the size of a value that was just produced, and returns the value.
pub(crate) fn charge(value: Value) -> Result<Value, ExecutionError> {
    let size = if let Value::String(text) = &value {
        text.len()
    } else if let Value::List(items) = &value {
        items.len()
    } else if let Value::Bytes(bytes) = &value {
        bytes.len()
    } else {
        0
    };
    spend(0, u64::try_from(size).unwrap_or(u64::MAX))?;
    Ok(value)
}

/// Charges bytes that are about to be produced, or an equivalent number of comparisons.
pub(crate) fn reserve(made: u64) -> Result<(), ExecutionError> {
    spend(0, made)
}

/// The CPU time that this thread has used.
fn used() -> Option<Duration> {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).ok().map(Duration::from)
}

fn exceeded() -> ExecutionError {
    ExecutionError::function_error("budget", "cost limit exceeded")
}

fn spend(steps: u64, made: u64) -> Result<(), ExecutionError> {
    let mut left = LEFT.get();
    let late = || left.until.zip(used()).is_none_or(|(until, used)| used > until);
    left.calls += 1;
    let within = left.steps >= left.reserved + steps
        && left.made >= made
        && !(left.calls.is_multiple_of(64) && late());
    if left.exhausted || !within {
        left.exhausted = true;
        LEFT.set(left);
        return Err(exceeded());
    }
    left.steps -= steps;
    left.made -= made;
    LEFT.set(left);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_rule_cannot_spend_what_two_can() {
        open();
        for _ in 0..2 {
            assert!(rule().is_ok() && spend(400_000, 0).is_ok());
        }
        open();
        assert!(rule().is_ok() && spend(800_000, 0).is_err() && exhausted());
    }
}
