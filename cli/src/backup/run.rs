//! `litek8s backup run`: asks the leader for a run, and follows the BackupConfig's status.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use litek8s_command::output::{Format, Output, describe_size};
use litek8s_crds::backup::{
    ANNOTATION_BACKUP, ANNOTATION_REQUEST, BackupConfig, BackupConfigStatus, NAME, READY, Task,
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
        request(client, &claims, &mut meter).await?;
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
        if let Some(ready) = config.condition(READY).filter(|ready| ready.status == "False") {
            bail!("{}", ready.message);
        }
        report(&config.status.unwrap_or_default(), &claims, self.output.format)
    }
}

/// Never replaces a request that the leader has yet to take.
async fn request(client: &Client, claims: &[String], meter: &mut Meter) -> Result<()> {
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
                result => return result.map(drop).context("failed to request a backup"),
            }
        }
        meter.show("waiting for an earlier request");
        sleep(POLL_INTERVAL).await;
    }
}

fn activity(config: &BackupConfig) -> String {
    let tasks = config.status.iter().flat_map(|status| {
        let others = [
            ("opening the repository", &status.repository),
            (SERVER, &status.server),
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

fn report(status: &BackupConfigStatus, claims: &[String], format: Format) -> Result<()> {
    let tasks: Vec<(&str, Option<&Task>)> = if claims.is_empty() {
        let all = status.claims.iter().map(|(claim, task)| (claim.as_str(), Some(task)));
        all.chain([(SERVER, Some(&status.server))]).collect()
    } else {
        claims.iter().map(|claim| (claim.as_str(), status.claims.get(claim))).collect()
    };
    let (mut failed, mut text, mut results) = (0, String::new(), Vec::new());
    for (label, task) in &tasks {
        let claim = Some(label).filter(|label| **label != SERVER);
        match outcome(status, label, *task) {
            Ok(words) => {
                text += &format!("{label}: {words}\n");
                results
                    .push(json!({"claim": claim, "backup": task.and_then(|task| task.last_backup.as_ref())}));
            }
            Err(error) => {
                errln!("{label}: {error}");
                results.push(json!({"claim": claim, "error": error.to_string()}));
                failed += 1;
            }
        }
    }
    format.print(text, &results)?;
    for (claim, reason) in status.not_covered.iter().filter(|(_, it)| claims.is_empty() && it.is_at_risk()) {
        errln!("warning: {claim} is not backed up, because {reason}");
    }
    warn_of_same_disk(status, |name| claims.is_empty() || claims.iter().any(|claim| claim == name));
    if let Some(failure) = &status.maintenance.failure {
        errln!("warning: failed to maintain the repository: {}", failure.message);
    }
    ensure!(failed == 0, "{failed} of {} backups failed", tasks.len());
    if let Some(damage) = status.current_damage().filter(|damage| damage.affects_new_backups()) {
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
            "warning: these backups do not protect {claims}, because the repository {} is on the same disk. Move it \
             to another disk or machine, and set its new location with `kubectl edit backupconfig default`",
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
    let Some(backup) = &task.last_backup else { return Ok("nothing to back up yet".to_owned()) };
    let size = backup.bytes.map(|bytes| format!(", {}", describe_size(bytes))).unwrap_or_default();
    let frozen =
        backup.frozen_milliseconds.filter(|time| *time > 0).map(|time| format!(", frozen for {time} ms"));
    let excluded = if backup.has_exclusions { ", without the excluded paths" } else { "" };
    Ok(format!(
        "backup {:.8} of {:.0}{size}{}{excluded}",
        backup.snapshot,
        backup.time.0,
        frozen.unwrap_or_default()
    ))
}
