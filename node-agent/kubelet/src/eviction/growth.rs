//! Decides from repeated measurements whose files are filling a disk. Pure. Size alone is no evidence, and nothing is
//! stopped while the disk is above its threshold.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use litek8s_volume::usage::Recent;

use super::Signal;
use super::forecast::{fast_rate, per_second, step};
use crate::disk_source::Source;

/// How long a fast writer stays a suspect while the disk hardly changes.
const MEMORY: Duration = Duration::from_secs(3);
/// A suspect accounts for at least the disk's loss divided by this.
const SHARE_DIVISOR: u64 = 4;
/// On a short disk, a pod's own files may slowly grow by the threshold divided by this.
const POD_DIVISOR: u64 = 4;

/// One walk through a source's files.
#[derive(Debug, Clone, Copy)]
pub(super) struct Measurement {
    pub(super) used: u64,
    pub(super) finished: Instant,
    /// What the disk had left before and after the walk.
    pub(super) before: u64,
    pub(super) after: u64,
    /// What the files' times say may be new since the [`Onset`], if there is one.
    pub(super) recent: Recent,
}

/// The last reading before a disk began to fill fast. A single `fallocate` can end before any walk begins, so that two
/// walks would show no growth.
#[derive(Debug, Clone)]
pub(super) struct Onset {
    pub(super) at: Instant,
    pub(super) available: u64,
    /// The last known bytes of the sources that were measured for other reasons. They may be hours old.
    pub(super) sizes: BTreeMap<Source, u64>,
}

impl Onset {
    /// What a walk at that time would have found. A file that has merely changed, as a database's does all the time, counts
    /// only as far as its source is known to have grown.
    fn measurement(&self, source: &Source, first: Measurement) -> Measurement {
        let known_growth = self.sizes.get(source).map_or(0, |size| first.used.saturating_sub(*size));
        let growth = first.recent.created.max(first.recent.changed.min(known_growth));
        let used = first.used.saturating_sub(growth);
        Measurement { used, finished: self.at, before: self.available, after: self.available, ..first }
    }
}

struct Record {
    last: Measurement,
    /// When it was last seen to grow fast, and by how much it has done so without a break.
    spurt: Option<(Instant, u64)>,
    /// The least that it has used since the disk became short, or since its writers were stopped.
    baseline: Option<u64>,
}

/// What is known of the sources on one disk.
pub(super) struct Growth {
    signal: Signal,
    records: BTreeMap<Source, Record>,
    /// What the first measurement of each source is compared with.
    pub(super) onset: Option<Onset>,
}

impl Growth {
    pub(super) fn new(signal: Signal) -> Self {
        Self { signal, records: BTreeMap::new(), onset: None }
    }

    /// Takes a measurement, and returns whether the source's writers have to be stopped.
    pub(super) fn record(&mut self, source: &Source, new: Measurement, threshold: u64) -> bool {
        let earlier = self.onset.as_ref().map_or(new, |onset| onset.measurement(source, new));
        let first = Record { last: earlier, spurt: None, baseline: None };
        let record = self.records.entry(source.clone()).or_insert(first);
        let (last, step) = (std::mem::replace(&mut record.last, new), step(threshold));
        let (growth, loss) = (new.used.saturating_sub(last.used), last.after.saturating_sub(new.before));
        if growth.max(loss) > step / 2 {
            let is_fast = per_second(growth, new.finished.duration_since(last.finished))
                >= fast_rate(self.signal)
                && growth >= loss / SHARE_DIVISOR;
            let so_far = record.spurt.map_or(0, |(_, amount)| amount);
            record.spurt = is_fast.then_some((new.finished, so_far + growth));
        }
        record.spurt.take_if(|(at, _)| new.finished.duration_since(*at) > MEMORY);
        if new.after >= threshold {
            record.baseline = None;
            return false;
        }
        let baseline = *record.baseline.insert(record.baseline.unwrap_or(new.used).min(new.used));
        let allowance = match source {
            Source::Claim(_) | Source::HostPath(_) => step,
            Source::Pod(_) => threshold / POD_DIVISOR,
        };
        let is_culprit =
            new.used - baseline > allowance || record.spurt.is_some_and(|(_, amount)| amount > step);
        if is_culprit {
            (record.spurt, record.baseline) = (None, Some(new.used));
        }
        is_culprit
    }

    /// Whether the source was growing fast when it was last measured.
    pub(super) fn is_suspect(&self, source: &Source, now: Instant) -> bool {
        let spurt = self.records.get(source).and_then(|record| record.spurt);
        spurt.is_some_and(|(at, _)| now.duration_since(at) <= MEMORY)
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&Source) -> bool) {
        self.records.retain(|source, _| keep(source));
    }

    /// What each persistent source used when it was last measured.
    pub(super) fn persistent(&self) -> BTreeMap<Source, u64> {
        let records = self.records.iter().filter(|(source, _)| source.is_persistent());
        records.map(|(source, it)| (source.clone(), it.last.used)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays rows of (milliseconds, free MiB, MiB of each source) with a threshold of 2000 MiB. Returns the row and the
    /// number of each source that is stopped.
    fn stopped<const N: usize>(kind: fn(String) -> Source, rows: &[(u64, u64, [u64; N])]) -> Vec<[usize; 2]> {
        let (mut growth, start, mut all) = (Growth::new(Signal::Disk), Instant::now(), Vec::new());
        for (row, &(millis, free, usage)) in rows.iter().enumerate() {
            let (finished, free) = (start + Duration::from_millis(millis), free << 20);
            for (number, used) in usage.into_iter().enumerate() {
                let recent = Recent::default();
                let measurement =
                    Measurement { used: used << 20, finished, before: free, after: free, recent };
                if growth.record(&kind(number.to_string()), measurement, 2000 << 20) {
                    all.push([row, number]);
                }
            }
        }
        all
    }

    const KINDS: [fn(String) -> Source; 2] = [Source::Claim, Source::Pod];

    #[test]
    fn a_fast_writer_is_stopped_at_the_threshold_and_not_the_busy_database_beside_it() {
        let rows = [(0, 4100, [90_000, 0]), (2000, 2040, [90_060, 2000]), (2050, 1990, [90_062, 2048])];
        for kind in KINDS {
            assert_eq!(stopped(kind, &rows), [[2, 1]]);
            assert!(stopped(kind, &rows[..2]).is_empty());
        }
    }

    #[test]
    fn a_writer_that_has_finished_is_not_blamed_for_what_fills_the_disk_next() {
        for kind in KINDS {
            let (first, second) = ((0, 4000, [0]), (1000, 2010, [1990]));
            assert!(stopped(kind, &[first, second, (1100, 500, [1990])]).is_empty());
            assert!(stopped(kind, &[first, second, (9000, 1995, [1990])]).is_empty());
        }
    }

    #[test]
    fn of_slow_writers_the_one_that_grows_is_stopped_and_not_the_largest() {
        let rows = [
            (0, 1900, [90_000, 500]),
            (60_000, 1750, [90_070, 580]),
            (120_000, 1670, [90_070, 660]),
            // The pod that deletes files goes on.
            (180_000, 1680, [90_070, 650]),
        ];
        assert_eq!(stopped(Source::Claim, &rows), [[2, 1]]);
        assert!(stopped(Source::Pod, &rows).is_empty());
        assert_eq!(stopped(Source::Pod, &[(0, 1900, [0]), (600_000, 1300, [600])]), [[1, 0]]);
    }

    #[test]
    fn one_large_allocation_is_traced_to_its_source_by_the_first_walk() {
        // In GiB. The disk has lost 40 of them in three seconds.
        let is_stopped = |known: Option<u64>, used: u64, [changed, created]: [u64; 2]| {
            let (mut growth, at, source) =
                (Growth::new(Signal::Disk), Instant::now(), Source::Claim("a".into()));
            let sizes = BTreeMap::from_iter(known.map(|size| (source.clone(), size << 30)));
            growth.onset = Some(Onset { at, available: 40 << 30, sizes });
            let recent = Recent { changed: changed << 30, created: created << 30 };
            let finished = at + Duration::from_secs(3);
            growth.record(
                &source,
                Measurement { used: used << 30, finished, before: 0, after: 0, recent },
                2 << 30,
            )
        };
        assert!(is_stopped(None, 41, [40, 40]), "a new file");
        assert!(is_stopped(Some(1), 41, [41, 0]), "a file that was extended");
        assert!(!is_stopped(Some(90), 91, [91, 1]) && !is_stopped(None, 91, [91, 1]), "a busy database");
        assert!(!is_stopped(Some(1), 91, [0, 0]), "a volume that grew earlier");
    }

    #[test]
    fn many_writers_with_small_shares_are_all_stopped() {
        let rows = [(0, 1990, [0; 6]), (600, 1330, [110; 6])];
        assert_eq!(stopped(Source::Claim, &rows).len(), 6);
    }
}
