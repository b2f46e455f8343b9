//! `litek8s backup check`. A node checks each repository, and the command reports the result to the leader.

use anyhow::{Result, anyhow};
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams};
use litek8s_crds::backup::{ANNOTATION_CHECK_REPORT, BackupConfig, BackupConfigStatus, NAME};
use litek8s_daemon::{errln, outln};
use litek8s_protocol::backup::Task;
use serde_json::json;

use crate::repository::damage;
use crate::repository::jobs::{Jobs, Runner};

/// Checks each repository that is in force, also after another one has failed.
pub(super) async fn check(jobs: &Jobs, read_data: bool) -> Result<()> {
    let in_force = Vec::from_iter(jobs.runners.iter().filter_map(|it| Some((it, it.status.as_ref()?))));
    let (mut verified, mut result) = (Vec::new(), Ok(()));
    for &(runner, before) in &in_force {
        if in_force.len() > 1 {
            outln!("{}:", runner.place.location());
        }
        match check_one(runner, before, read_data).await {
            Ok(ids) => verified.extend(ids),
            Err(error) if in_force.len() > 1 => {
                errln!("{error:#}");
                result = Err(anyhow!("{} has not passed the check", runner.place.location()));
            }
            Err(error) => result = Err(error),
        }
    }
    if !verified.is_empty()
        && let Err(error) = report_verified(jobs, &verified).await
    {
        errln!("warning: failed to record the check in the BackupConfig: {error:#}");
    }
    result
}

/// Returns the last backups that existed `before` the check, if all their data was read. Only those that the repository
/// lists count, because another disk may have been attached since they were made.
async fn check_one(runner: &Runner, before: &BackupConfigStatus, read_data: bool) -> Result<Vec<String>> {
    let task = Task::Check { read_data: read_data.then(|| "100%".to_owned()) };
    if let Err(error) = runner.run_anywhere(task, "checking the repository").await {
        if let Some(failure) = damage::of(&error) {
            runner.report_damage(&failure.message).await;
        }
        return Err(error);
    }
    if let Some(damage) = before.current_damage() {
        errln!(
            "warning: damage was found earlier, and stays reported until `litek8s backup run` finds it repaired: {}",
            damage.message
        );
    }
    if !read_data {
        outln!("the repository's structure is intact; --read-data checks the data too");
        return Ok(Vec::new());
    }
    outln!("the repository and all of its data are intact");
    let listed = runner.list().await.map(|it| it.snapshots).unwrap_or_else(|error| {
        errln!("warning: failed to record the check in the BackupConfig: {error:#}");
        Vec::new()
    });
    let last = before.tasks().filter_map(|task| Some(task.last_backup.as_ref()?.snapshot.clone()));
    Ok(last.filter(|id| listed.iter().any(|it| it.id.starts_with(id))).collect())
}

async fn report_verified(jobs: &Jobs, read: &[String]) -> Result<()> {
    let report = format!("{} {}", Timestamp::now(), read.join(" "));
    let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION_CHECK_REPORT: report}}}));
    Api::<BackupConfig>::all(jobs.client.clone()).patch(NAME, &PatchParams::default(), &patch).await?;
    Ok(())
}
