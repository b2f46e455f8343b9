//! Tells the leader about damage that a command's job has found, so that it stays in the BackupConfig's status.

use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams};
use litek8s_crds::backup::{ANNOTATION_DAMAGE_REPORT, BackupConfig, NAME};
use litek8s_daemon::errln;
use litek8s_protocol::backup::files::Paths;
use litek8s_protocol::backup::{Failure, Reason, Snapshot, Task};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::jobs::{self, Jobs};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// The failure of a job that has found damage.
pub(crate) fn of(error: &anyhow::Error) -> Option<&Failure> {
    error.downcast_ref::<Failure>().filter(|failure| failure.reason == Reason::Damaged)
}

/// A report that fails is only a warning, because the command goes on to fail with the damage itself.
pub(crate) async fn report(jobs: &Jobs, message: &str) {
    match annotate(jobs, message).await {
        Ok(()) => errln!(
            "The damage is now in the status of the BackupConfig. The next backup run repairs the repository and stores \
             the affected files again; `litek8s backup run` starts one."
        ),
        Err(error) => errln!("warning: failed to record the damage in the BackupConfig: {error:#}"),
    }
}

/// Reports that the backup `id` could not be restored, unless the status has that already.
pub(crate) async fn report_backup(jobs: &Jobs, id: &str, claim: &str, failure: &Failure) {
    let status = jobs::config(&jobs.client).await.ok().and_then(|config| config.status).unwrap_or_default();
    if !status.current_damage().is_some_and(|damage| damage.snapshots.iter().any(|it| id.starts_with(it))) {
        report(jobs, &format!("failed to restore the backup {id:.8} of {claim}: {failure}")).await;
    }
}

/// The same for a backup that was restored without the `missing` files. Their names stay out of the status.
pub(crate) async fn report_missing(jobs: &Jobs, backup: &Snapshot, missing: &Paths) {
    let message = format!("the repository is damaged: {} of the files cannot be read", missing.count);
    report_backup(jobs, &backup.id, &backup.tags.claim, &Failure::new(Reason::Damaged, message)).await;
}

async fn annotate(jobs: &Jobs, message: &str) -> Result<()> {
    // Another disk may have been attached since the leader last opened the repository. Without an ID, it assumes that one.
    let opened = jobs.run_anywhere(Task::Open { init: false }, "reading the repository").await;
    let repository = opened.map(|it| format!("{} ", it.repository_id)).unwrap_or_default();
    let word = Timestamp::now().to_string();
    let annotations = json!({ANNOTATION_DAMAGE_REPORT: format!("{word} {repository}{message}")});
    let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
    Api::<BackupConfig>::all(jobs.client.clone()).patch(NAME, &PatchParams::default(), &patch).await?;
    let taken = async {
        while jobs::config(&jobs.client).await?.status.is_none_or(|status| status.damage_report != word) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    timeout(LEADER_TIMEOUT, taken).await.context("the leader has not taken the report yet")?
}
