//! `litek8s backup run`: asks the leader for a run, and follows the BackupConfig's status.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use litek8s_command::output::{Format, Output, describe_size};
use litek8s_crds::backup::{
    ANNOTATION_BACKUP, ANNOTATION_REQUEST, APPLIED, Backup, BackupConfig, BackupConfigStatus, COPIED, NAME,
    State, Task,
};
use litek8s_daemon::errln;
use litek8s_protocol::backup::name_some;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::bind::Claim;
use crate::progress::{Meter, describe};
use crate::repository::jobs;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// At first the status is read more often, so that the command ends soon after a short backup.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(25);
const SERVER: &str = "the server";

#[derive(Debug, Default, clap::Args)]
pub(super) struct Run {
    /// Back up only these PVCs and any that share a pod with them. By default, all PVCs and the
    /// cluster state are backed up
    #[arg(value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse)]
    claims: Vec<Claim>,
    #[command(flatten)]
    output: Output,
}

impl Run {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let mut claims = Vec::new();
        for claim in &self.claims {
            let claim = claim.resolve(client).await?;
            claim.require(client).await?;
            claims.push(claim.to_string());
        }
        let mut meter = Meter::new();
        let before = request(client, &claims, &mut meter).await?;
        let began = Instant::now();
        let config = loop {
            sleep((began.elapsed() / 20).clamp(FIRST_POLL_INTERVAL, POLL_INTERVAL)).await;
            let config = jobs::retry(|| jobs::config(client)).await?;
            let is_done =
                if claims.is_empty() { config.is_settled() } else { config.is_settled_for(&claims) };
            if is_done {
                break config;
            }
            meter.show(&activity(&config));
        };
        drop(meter);
        let failed = |type_| config.condition(type_).filter(|it| it.status == "False");
        if let Some(applied) = failed(APPLIED).filter(|_| !config.is_restore_unconfirmed()) {
            errln!("warning: {}", applied.message);
        }
        if let Some(copied) = failed(COPIED).filter(|_| !config.is_restore_unconfirmed()) {
            errln!("warning: the second repository lacks backups: {}", copied.message);
        }
        let status = config.status.unwrap_or_default();
        if let Some(closed) =
            status.why_closed().filter(|_| status.each().all(|it| it.why_closed().is_some()))
        {
            bail!("{}", closed.message);
        }
        report(&status, &before, &claims, self.output.format)
    }
}

/// Never replaces a request that the leader has yet to take. Returns the BackupConfig with the status from before it.
async fn request(client: &Client, claims: &[String], meter: &mut Meter) -> Result<BackupConfig> {
    let request = format!("{} {}", Timestamp::now(), claims.join(" "));
    loop {
        let config = jobs::config(client).await?;
        let taken = config.status.as_ref().map(|status| &status.request);
        if config.annotations().get(ANNOTATION_REQUEST).is_none_or(|earlier| Some(earlier) == taken) {
            let annotations = json!({ANNOTATION_REQUEST: request.trim_end()});
            let metadata = json!({"resourceVersion": config.resource_version(), "annotations": annotations});
            let patch = Patch::Merge(json!({"metadata": metadata}));
            match Api::<BackupConfig>::all(client.clone()).patch(NAME, &PatchParams::default(), &patch).await
            {
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                result => return result.context("failed to request a backup"),
            }
        }
        meter.show("waiting for an earlier request");
        sleep(POLL_INTERVAL).await;
    }
}

fn activity(config: &BackupConfig) -> String {
    let tasks = config.status.iter().flat_map(BackupConfigStatus::each).flat_map(|status| {
        let others = [
            ("opening the repository", &status.repository),
            (SERVER, &status.server),
            ("copying to the second repository", &status.copying),
            ("trying new settings", &status.change),
            ("maintaining the repository", &status.maintenance),
        ];
        status.claims.iter().map(|(claim, task)| (claim.as_str(), task)).chain(others)
    });
    let running: Vec<String> = tasks
        .filter_map(|(label, task)| {
            task.job.as_ref().map(|job| describe(label, &job.phase, job.done_bytes, job.total_bytes))
        })
        .collect();
    if running.is_empty() { "waiting for the leader".to_owned() } else { running.join("; ") }
}

/// The backup that the second repository has taken directly since `before`.
fn taken_directly<'a>(
    status: &'a BackupConfigStatus,
    before: &BackupConfig,
    claim: Option<&str>,
) -> Option<&'a Backup> {
    let last = |status: Option<&BackupConfigStatus>| status?.task_of(claim)?.last_backup.clone();
    let copy = status.copy.as_deref()?;
    let task =
        copy.task_of(claim).filter(|it| it.failure.is_none() && copy.state_of(it) != State::Damaged)?;
    let is_new = |backup: &&Backup| {
        last(before.copy_status()).is_none_or(|earlier| earlier.snapshot != backup.snapshot)
            && last(Some(status)).is_none_or(|first| first.time < backup.time)
    };
    task.last_backup.as_ref().filter(is_new)
}

fn report(
    status: &BackupConfigStatus,
    before: &BackupConfig,
    claims: &[String],
    format: Format,
) -> Result<()> {
    let tasks: Vec<(&str, Option<&Task>)> = if claims.is_empty() {
        let all = status.claims.iter().map(|(claim, task)| (claim.as_str(), Some(task)));
        all.chain([(SERVER, Some(&status.server))]).collect()
    } else {
        claims.iter().map(|claim| (claim.as_str(), status.claims.get(claim))).collect()
    };
    let (mut failed, mut text, mut results) = (0, String::new(), Vec::new());
    let damage = status.current_damage().filter(|damage| damage.affects_new_backups());
    // For each backup that went to the second repository, why the first one could not take it.
    let mut diverted = Vec::new();
    for (label, task) in &tasks {
        let claim = Some(label).filter(|label| **label != SERVER);
        let direct = taken_directly(status, before, claim.copied());
        let outcome = outcome(status, label, *task)
            .and_then(|words| direct.and(damage).map_or(Ok(words), |damage| bail!("{}", damage.message)));
        match (outcome, direct) {
            (Err(error), Some(backup)) => {
                diverted.push(error.to_string());
                text += &format!("{label}: {}, in the second repository\n", describe_backup(backup));
                results.push(json!({"claim": claim, "backup": backup}));
            }
            (Ok(words), _) => {
                text += &format!("{label}: {words}\n");
                results
                    .push(json!({"claim": claim, "backup": task.and_then(|task| task.last_backup.as_ref())}));
            }
            (Err(error), None) => {
                errln!("{label}: {error}");
                results.push(json!({"claim": claim, "error": error.to_string()}));
                failed += 1;
            }
        }
    }
    format.print(text, &results)?;
    for cause in BTreeSet::from_iter(&diverted) {
        errln!("warning: the first repository has failed: {cause}");
    }
    for (claim, reason) in status.not_covered.iter().filter(|(_, it)| claims.is_empty() && it.is_at_risk()) {
        errln!("warning: {claim} is not backed up, because {reason}");
    }
    warn_of_same_disk(status, |name| claims.is_empty() || claims.iter().any(|claim| claim == name));
    for (own, name) in status.each().zip(["the repository", "the second repository"]) {
        if let Some(failure) = own.maintenance.failure.as_ref().filter(|_| own.why_closed().is_none()) {
            errln!("warning: failed to maintain {name}: {}", failure.message);
        }
    }
    ensure!(failed == 0, "{failed} of {} backups failed", tasks.len());
    if let Some(damage) = damage.filter(|_| diverted.len() < tasks.len()) {
        bail!("these backups may not restore: {}", damage.message);
    }
    Ok(())
}

/// Names the listed claims, and the cluster state, whose backups would be lost together with their data.
pub(super) fn warn_of_same_disk(status: &BackupConfigStatus, is_listed: impl Fn(&str) -> bool) {
    let claims =
        name_some(&status.all_on_same_disk().filter(|name| is_listed(name)).map(str::to_owned).collect());
    if !claims.is_empty() {
        errln!(
            "warning: these backups do not protect {claims}, because the repository {} is on the same disk. Move the \
             backups to another disk or machine with `litek8s backup init REPOSITORY`",
            status.location
        );
    }
}

fn outcome(status: &BackupConfigStatus, claim: &str, task: Option<&Task>) -> Result<String> {
    if let Some(reason) = status.not_covered.get(claim) {
        bail!("it is not backed up, because {reason}");
    }
    let task = task.with_context(|| {
        format!("it is not a local-path PVC that a pod has mounted, or it has {ANNOTATION_BACKUP}=false")
    })?;
    if let Some(failure) = &task.failure {
        bail!("{}", failure.message);
    }
    Ok(task.last_backup.as_ref().map_or_else(|| "nothing to back up yet".to_owned(), describe_backup))
}

fn describe_backup(backup: &Backup) -> String {
    let size = backup.bytes.map(|bytes| format!(", {}", describe_size(bytes))).unwrap_or_default();
    let frozen =
        backup.frozen_milliseconds.filter(|time| *time > 0).map(|time| format!(", frozen for {time} ms"));
    let excluded = if backup.has_exclusions { ", without the excluded paths" } else { "" };
    format!(
        "backup {:.8} of {:.0}{size}{}{excluded}",
        backup.snapshot,
        backup.time.0,
        frozen.unwrap_or_default()
    )
}
