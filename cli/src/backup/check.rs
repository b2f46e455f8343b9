//! `litek8s backup check`. A node checks the repository, and the command reports the result to the leader.

use anyhow::Result;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams};
use litek8s_crds::backup::{ANNOTATION_CHECK_REPORT, BackupConfig, BackupConfigStatus, NAME};
use litek8s_daemon::{errln, outln};
use litek8s_protocol::backup::Task;
use serde_json::json;

use crate::repository::damage;
use crate::repository::jobs::{self, Jobs};

pub(super) async fn check(jobs: &Jobs, read_data: bool) -> Result<()> {
    let before = jobs::config(&jobs.client).await?.status.unwrap_or_default();
    let task = Task::Check { read_data: read_data.then(|| "100%".to_owned()) };
    if let Err(error) = jobs.run_anywhere(task, "checking the repository").await {
        if let Some(failure) = damage::of(&error) {
            damage::report(jobs, &failure.message).await;
        }
        return Err(error);
    }
    if read_data {
        if let Err(error) = report_verified(jobs, &before).await {
            errln!("warning: failed to record the check in the BackupConfig: {error:#}");
        }
        outln!("the repository and all of its data are intact");
    } else {
        outln!("the repository's structure is intact; --read-data checks the data too");
    }
    if let Some(damage) = jobs::config(&jobs.client).await?.status.unwrap_or_default().current_damage() {
        errln!(
            "warning: damage was found earlier, and stays reported until `litek8s backup run` finds it repaired: {}",
            damage.message
        );
    }
    Ok(())
}

/// Reports the last backups that existed `before` the check. Only those that the repository lists count, because another
/// disk may have been attached since they were made.
async fn report_verified(jobs: &Jobs, before: &BackupConfigStatus) -> Result<()> {
    let listed = jobs.run_anywhere(Task::Open { init: false }, "reading the repository").await?.snapshots;
    let last = before.tasks().filter_map(|task| Some(task.last_backup.as_ref()?.snapshot.as_str()));
    let read: Vec<&str> = last.filter(|id| listed.iter().any(|it| it.id.starts_with(id))).collect();
    let report = format!("{} {}", Timestamp::now(), read.join(" "));
    let patch =
        Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION_CHECK_REPORT: report.trim_end()}}}));
    Api::<BackupConfig>::all(jobs.client.clone()).patch(NAME, &PatchParams::default(), &patch).await?;
    Ok(())
}
