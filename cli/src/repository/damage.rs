//! Damage that a restore has met, which is reported for the repository that it has read.

use litek8s_protocol::backup::files::Paths;
use litek8s_protocol::backup::{Failure, Reason, Snapshot};

use super::jobs::Jobs;

/// The failure of a job that has found damage.
pub(crate) fn of(error: &anyhow::Error) -> Option<&Failure> {
    error.downcast_ref::<Failure>().filter(|failure| failure.reason == Reason::Damaged)
}

/// Reports that the backup `id` could not be restored.
pub(crate) async fn report_backup(jobs: &Jobs, id: &str, claim: &str, failure: &Failure) {
    if let Ok((runner, stored)) = jobs.holder(id) {
        runner
            .report_snapshot(&stored, &format!("failed to restore the backup {id:.8} of {claim}: {failure}"))
            .await;
    }
}

/// The same for a backup that was restored without the `missing` files. Their names stay out of the status.
pub(crate) async fn report_missing(jobs: &Jobs, backup: &Snapshot, missing: &Paths) {
    let message = format!("the repository is damaged: {} of the files cannot be read", missing.count);
    report_backup(jobs, &backup.id, &backup.tags.claim, &Failure::new(Reason::Damaged, message)).await;
}
