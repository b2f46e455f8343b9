//! Decides from the probes' results whether a disk has failed, and which probe is next. Pure.
//!
//! Time is counted in intervals that the agent has seen pass, so a pause of the machine is not held against its disk.

use std::path::PathBuf;
use std::time::Duration;

use rustix::io::Errno;

/// Between two probes, and between two looks at one that has not returned.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);
/// Between two probes that write, while all is well. Flash memory wears with each.
const WRITE_INTERVAL: Duration = Duration::from_secs(300);
/// How long a probe may be pending while the device completes no write at all.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The same if its writes cannot be counted: the kernel's `hung_task_timeout_secs`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(120);
/// How many results in a row change the verdict.
const THRESHOLD: u32 = 2;

/// How a disk has failed, with the directory that showed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    ReadOnly(PathBuf),
    Io(PathBuf, Errno),
    Hung,
}

/// What a probe asks of the device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

#[derive(Default)]
pub(super) struct Detector {
    health: Option<Result<(), Fault>>,
    /// The results in a row that contradict `health`.
    contrary: u32,
    since_write: Duration,
    /// For how long the present probe has been pending with this count of the device's writes.
    stall: Option<(Option<u64>, Duration)>,
}

impl Detector {
    /// `None` until there is a verdict.
    pub(super) fn health(&self) -> Option<&Result<(), Fault>> {
        self.health.as_ref()
    }

    /// Only a write settles a doubt: a worn card still reads.
    pub(super) fn next_access(&mut self) -> Access {
        self.since_write += INTERVAL;
        if self.health == Some(Ok(())) && self.contrary == 0 && self.since_write < WRITE_INTERVAL {
            return Access::Read;
        }
        self.since_write = Duration::ZERO;
        Access::Write
    }

    /// Another interval has passed without the probe's result. A device that completes other `writes` is only slow.
    pub(super) fn record_pending(&mut self, writes: Option<u64>) {
        let stalled = match self.stall {
            Some((before, stalled)) if before == writes => stalled + INTERVAL,
            Some(_) | None => Duration::ZERO,
        };
        self.stall = Some((writes, stalled));
        let timeout = if writes.is_some() { STALL_TIMEOUT } else { PROBE_TIMEOUT };
        if stalled >= timeout {
            (self.health, self.contrary) = (Some(Err(Fault::Hung)), 0);
        }
    }

    pub(super) fn record_result(&mut self, result: Result<(), Fault>) {
        self.stall = None;
        self.contrary += 1;
        if result.is_ok() == self.health.as_ref().is_none_or(Result::is_ok) || self.contrary >= THRESHOLD {
            (self.health, self.contrary) = (Some(result), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_failed(detector: &Detector) -> bool {
        detector.health().is_some_and(Result::is_err)
    }

    /// A day with a disk that reads well. Returns the number of writes, and the verdict after each probe.
    fn day(write: &Result<(), Fault>) -> (usize, Vec<bool>) {
        let (mut detector, mut writes, mut verdicts) = (Detector::default(), 0, Vec::new());
        detector.record_result(Ok(()));
        for _ in 0..24 * 3600 / INTERVAL.as_secs() {
            let is_write = detector.next_access() == Access::Write;
            writes += usize::from(is_write);
            detector.record_result(if is_write { write.clone() } else { Ok(()) });
            verdicts.push(has_failed(&detector));
        }
        verdicts.dedup();
        (writes, verdicts)
    }

    #[test]
    fn a_good_disk_is_seldom_written_and_one_that_only_reads_stays_failed() {
        assert_eq!(day(&Ok(())), (288, vec![false]));
        assert_eq!(day(&Err(Fault::Io("/data".into(), Errno::IO))).1, [false, true]);
    }

    #[test]
    fn a_single_result_changes_nothing() {
        let mut detector = Detector::default();
        let verdicts = "x.x.xx.x..".chars().map(|result| {
            detector.record_result(if result == 'x' { Err(Fault::ReadOnly("/data".into())) } else { Ok(()) });
            if has_failed(&detector) { 'x' } else { '.' }
        });
        assert_eq!(String::from_iter(verdicts), ".....xxxx.");
    }

    #[test]
    fn a_disk_hangs_only_if_it_completes_nothing() {
        let hung_after = |writes: fn(u64) -> Option<u64>| {
            let mut detector = Detector::default();
            (5..3600).step_by(5).find(|second| {
                detector.record_pending(writes(*second));
                has_failed(&detector)
            })
        };
        assert_eq!(hung_after(|_| Some(7)), Some(35));
        assert_eq!(hung_after(|_| None), Some(125));
        assert_eq!(hung_after(|second| Some(second / 25)), None);
    }

    #[test]
    fn short_stalls_do_not_add_up() {
        let mut detector = Detector::default();
        for _ in 0..10 {
            (0..5).for_each(|_| detector.record_pending(Some(7)));
            assert!(!has_failed(&detector));
            detector.record_result(Ok(()));
        }
    }
}
