//! Which snapshots have expired. The policy is that of `restic forget`, for each volume of each claim by itself. It counts
//! periods that have a backup, so the backups of a claim that fails or is gone never age out.
//! Only a snapshot that the claim's own job has reported displaces others.
//!
//! Any node that can add snapshots can give them any tags and any time, so a compromised one could otherwise push out
//! the real backups. A snapshot that was not reported is kept as long as a reported one of the same date would be. The
//! status holds a limited number of IDs, so older backups may never expire if the policy keeps more than a claim's
//! share.

use std::collections::BTreeMap;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use litek8s_crds::backup::{BackupConfigStatus, Keep};
use litek8s_protocol::backup::Snapshot;

/// A snapshot that is further ahead of the leader's clock is kept, and displaces no other.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(10);

pub(crate) struct Retention<'a> {
    pub(crate) keep: Keep,
    pub(crate) zone: &'a TimeZone,
    pub(crate) status: &'a BackupConfigStatus,
    pub(crate) now: Timestamp,
}

impl Retention<'_> {
    /// The IDs to forget, of this cluster's snapshots with the oldest first.
    pub(crate) fn expired(&self, snapshots: &[&Snapshot]) -> Vec<String> {
        let mut series = BTreeMap::<_, Vec<&Snapshot>>::new();
        for snapshot in
            snapshots.iter().rev().filter(|it| it.time.0.duration_since(self.now) <= MAX_CLOCK_SKEW)
        {
            let tags = &snapshot.tags;
            series.entry((tags.complete, &tags.claim, &tags.volume)).or_default().push(snapshot);
        }
        let mut expired = Vec::new();
        for ((is_complete, claim, volume), newest_first) in series {
            if is_complete {
                let task =
                    if claim.is_empty() { Some(&self.status.server) } else { self.status.claims.get(claim) };
                let task = task.filter(|task| task.volume == *volume);
                expired.extend(self.beyond_policy(newest_first, task.map_or(&[], |task| &task.confirmed)));
            } else {
                // The newest partial one is the parent of the claim's next backup.
                let has_next = self.status.claims.get(claim).is_some_and(|task| task.volume == *volume);
                expired.extend(newest_first.into_iter().skip(usize::from(has_next)));
            }
        }
        // A node whose clock is behind makes its last backups look like old ones.
        for task in self.status.tasks() {
            let present =
                task.confirmed.iter().rev().filter(|id| snapshots.iter().any(|it| it.id.starts_with(*id)));
            let confirmed = present.take(self.keep.last.try_into().unwrap_or(0));
            // A pass can take longer than the policy keeps a backup, and one that is gone cannot count as verified.
            let named = task.last_backup.iter().chain(&task.verifying).map(|it| &it.snapshot);
            for id in confirmed.chain(named).chain(task.verified.iter().map(|it| &it.snapshot)) {
                expired.retain(|snapshot| !snapshot.id.starts_with(id));
            }
        }
        expired.into_iter().map(|snapshot| snapshot.id.clone()).collect()
    }

    /// A snapshot that is not `confirmed` is kept as long as a confirmed one of its time would be.
    fn beyond_policy<'s>(
        &self,
        mut newest_first: Vec<&'s Snapshot>,
        confirmed: &[String],
    ) -> Vec<&'s Snapshot> {
        let Keep { mut last, hourly, daily, weekly, monthly, yearly, .. } = self.keep;
        if self.keep == Keep::default() {
            return Vec::new();
        }
        let rules = [(hourly, "%F %H"), (daily, "%F"), (weekly, "%G %V"), (monthly, "%Y %m"), (yearly, "%Y")];
        let mut rules = rules.map(|(left, format)| (left, format, String::new()));
        newest_first.retain(|snapshot| {
            let time = self.zone.to_datetime(snapshot.time.0);
            let mut is_kept = last > 0;
            let counts = confirmed.iter().any(|id| snapshot.id.starts_with(id));
            last = last.saturating_sub(counts.into());
            for (left, format, previous) in &mut rules {
                let period = time.strftime(*format).to_string();
                if *left > 0 && period != *previous {
                    is_kept = true;
                    if counts {
                        (*left, *previous) = (*left - 1, period);
                    }
                }
            }
            !is_kept
        });
        newest_first
    }
}
