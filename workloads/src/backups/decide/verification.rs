//! Reads the repository back, as many portions in each run as the budget allows. A pass reads every portion once, and so
//! verifies the backups that existed when it began.
//!
//! `restic check --read-data-subset N/T` reads the pack files whose first byte, modulo `T`, is `N - 1`. Portion `P` consists of
//! the files whose first byte is `P` with its bits reversed. In that order, each aligned group of 2, 4, 8… portions is one
//! such subset, so the amount can change from run to run without skipping or repeating a file.
//!
//! A later backup may have added packs to portions that were already read, so the pass does not verify it. A prune
//! during a pass verifies the blobs that it moves, but their new pack may not be read until the next pass.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::{ANNOTATION_CHECK_REPORT, Backup, Task, Verification, Verified};

use super::Pass;

const PORTIONS: u16 = Verification::PORTIONS;
const DEFAULT_BYTES_PER_DAY: u64 = 1 << 30;
/// Reading a directory causes no traffic, so by default a pass over one takes no longer than this.
const FOLDER_DAYS: u64 = 29;
/// Unused budget is saved for so many days, so that a weekly schedule reads as much as a nightly one.
const SAVED_DAYS: u64 = 7;
const DAY_SECONDS: u64 = 86_400;

impl Pass<'_> {
    pub(super) fn follow_verification(&mut self) {
        if self.status.verification.timeline != self.timeline {
            self.status.verification.timeline = self.timeline;
            self.forget_verification();
        }
        self.follow_budget();
        self.take_check_report();
    }

    fn follow_budget(&mut self) {
        let Ok(settings) = self.settings else { return };
        let verification = &mut self.status.verification;
        let size = verification.repository_bytes.filter(|_| settings.repository.is_folder()).unwrap_or(0);
        let default = DEFAULT_BYTES_PER_DAY.max(size.div_ceil(FOLDER_DAYS));
        verification.bytes_per_day = settings.verify_bytes_per_day.unwrap_or(default);
    }

    /// Takes in the backups that `litek8s backup check --read-data` has read.
    fn take_check_report(&mut self) {
        let report = self.annotation(ANNOTATION_CHECK_REPORT);
        let words: Vec<&str> = report.iter().flat_map(|report| report.split(' ')).collect();
        let Some((word, snapshots)) = words.split_first() else { return };
        if *word == self.status.verification.check_report {
            return;
        }
        (*word).clone_into(&mut self.status.verification.check_report);
        let now = self.now;
        for task in self.backup_tasks() {
            if let Some(last) = task.last_backup.as_ref().filter(|it| snapshots.contains(&&*it.snapshot)) {
                (task.verified, task.verifying) = (Some(Verified::new(last, Time(now))), None);
            }
        }
    }

    /// Whether the budget may allow for a portion, so that the repository's size is needed.
    pub(super) fn should_measure(&self) -> bool {
        let size = self.status.verification.repository_bytes.unwrap_or(0);
        self.status.verification.bytes_per_day > 0 && cost(size, 1) <= self.credit(size)
    }

    /// `None` if the node could not measure the repository, because it is damaged or the agent is too old.
    pub(super) fn take_size(&mut self, measured: Option<u64>) {
        let estimate = || {
            let is_folder = self.settings.as_ref().is_ok_and(|settings| settings.repository.is_folder());
            let known = self.status.verification.repository_bytes.or(is_folder.then_some(0))?;
            let sizes = self.status.tasks().filter_map(|task| task.last_backup.as_ref()?.bytes);
            Some(sizes.fold(0, u64::saturating_add).max(known))
        };
        self.status.verification.repository_bytes = measured.or_else(estimate);
        self.follow_budget();
    }

    /// Takes the next portions out of the budget, and returns their `--read-data-subset`. A read that fails has caused
    /// traffic too, so nothing is refunded.
    pub(super) fn begin_reading(&mut self) -> Option<String> {
        self.status.verification.portions_reading = 0;
        let Verification { repository_bytes, bytes_per_day, next_portion, .. } = self.status.verification;
        let size = repository_bytes.filter(|_| bytes_per_day > 0)?;
        let credit = self.credit(size);
        let verification = &mut self.status.verification;
        (verification.credit_bytes, verification.credit_time) = (credit, Some(Time(self.now)));
        let mut counts = (0..=PORTIONS.ilog2()).rev().map(|power| 1_u16 << power);
        let count = counts.find(|&count| {
            (count == PORTIONS || next_portion.is_multiple_of(count)) && cost(size, count) <= credit
        })?;
        self.status.verification.credit_bytes -= cost(size, count);
        self.begin_portions(count);
        let subsets = PORTIONS / count;
        let first_byte = u16::from(u8::try_from(next_portion).unwrap_or(0).reverse_bits());
        Some(format!("{}/{subsets}", first_byte % subsets + 1))
    }

    /// For a repair, which reads all data whatever the budget is.
    pub(super) fn begin_reading_all(&mut self) -> String {
        self.begin_portions(PORTIONS);
        "100%".to_owned()
    }

    fn begin_portions(&mut self, count: u16) {
        self.status.verification.portions_reading = count;
        if count == PORTIONS || self.status.verification.portions_read == 0 {
            self.status.verification.portions_read = 0;
            for task in self.backup_tasks() {
                let last = task.last_backup.as_ref();
                task.verifying = last.map(|last| Backup::new(last.snapshot.clone(), last.time.clone()));
            }
        }
    }

    /// The job has read its portions, and has found no damage apart from that of the `incomplete` snapshots.
    pub(super) fn finish_reading(&mut self, incomplete: &[String]) {
        let is_incomplete = |short: &str| incomplete.iter().any(|id| id.starts_with(short));
        for task in self.backup_tasks() {
            task.verifying.take_if(|it| is_incomplete(&it.snapshot));
            task.verified.take_if(|it| is_incomplete(&it.snapshot));
        }
        let (verification, now) = (&mut self.status.verification, self.now);
        let count = std::mem::take(&mut verification.portions_reading);
        verification.next_portion = verification.next_portion.wrapping_add(count) % PORTIONS;
        verification.portions_read = verification.portions_read.saturating_add(count);
        if verification.portions_read >= PORTIONS {
            (verification.portions_read, verification.last_pass_time) = (0, Some(Time(now)));
            for task in self.backup_tasks() {
                if let Some(backup) = task.verifying.take() {
                    task.verified = Some(Verified::new(&backup, Time(now)));
                }
            }
        }
    }

    /// Nothing counts as verified any more. The next pass begins at the current portion, so that disks which take turns
    /// do not always get the same one read.
    pub(super) fn forget_verification(&mut self) {
        let verification = &mut self.status.verification;
        (verification.portions_read, verification.portions_reading) = (0, 0);
        verification.last_pass_time = None;
        for task in self.backup_tasks() {
            (task.verifying, task.verified) = (None, None);
        }
    }

    /// The bytes that may be read now. A repository whose portions exceed a week's budget can still save up for one.
    fn credit(&self, size: u64) -> u64 {
        let Verification { bytes_per_day, credit_bytes, credit_time, .. } = &self.status.verification;
        let seconds = credit_time.as_ref().map_or(DAY_SECONDS, |time| {
            u64::try_from(self.now.duration_since(time.0).as_secs()).unwrap_or(0)
        });
        let earned = u128::from(*bytes_per_day) * u128::from(seconds) / u128::from(DAY_SECONDS);
        let most = bytes_per_day.saturating_mul(SAVED_DAYS).max(cost(size, 1));
        credit_bytes.saturating_add(earned.try_into().unwrap_or(u64::MAX)).min(most)
    }

    fn backup_tasks(&mut self) -> impl Iterator<Item = &mut Task> {
        self.status.claims.values_mut().chain([&mut self.status.server])
    }
}

/// The expected size of `count` portions. The names of pack files are hashes, so the portions are about equal.
fn cost(size: u64, count: u16) -> u64 {
    size.div_ceil(u64::from(PORTIONS / count))
}
