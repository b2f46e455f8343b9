//! `litek8s restore cluster`: makes this machine the server of a cluster from a backup or a snapshot file. It needs no
//! running cluster, and writes nothing to the repository.

mod keys;
mod points;
mod repository;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use litek8s_cluster::snapshot::lost::Lost;
use litek8s_cluster::snapshot::{Destination, Plan, Source};
use litek8s_daemon::files::{Draft, PRIVATE_FILE};
use litek8s_daemon::{errln, mounts, outln, print};
use litek8s_protocol::backup::Snapshot;
use tempfile::NamedTempFile;

use super::consent::Consent;
use super::when::When;
use crate::repository::catalog::{Choice, describe, moment};
use crate::repository::recovery_file::Values;
use keys::{KeyFlags, Keys};
use repository::Backups;

#[derive(Debug, clap::Args)]
pub(super) struct Cluster {
    #[command(flatten)]
    keys: KeyFlags,
    /// Restore this snapshot file instead of a backup from the repository
    #[arg(long, value_name = "FILE", conflicts_with_all = ["at", "points", "list", "export"])]
    snapshot: Option<PathBuf>,
    #[command(flatten)]
    when: When,
    /// List the cluster's restore points, and restore nothing
    #[arg(long, conflicts_with_all = ["export", "at", "points"])]
    list: bool,
    /// Only save the encrypted snapshot to this file, for --snapshot on a machine that cannot reach
    /// the repository
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    export: Option<PathBuf>,
    #[command(flatten)]
    lost: Lost,
    /// The server's data directory. Stop the server first
    #[arg(long, value_name = "DIR", default_value = "/var/lib/litek8s")]
    data_dir: PathBuf,
    /// The name that the restored server will run under; the hostname by default
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

impl Cluster {
    pub(super) async fn run(self) -> Result<()> {
        mounts::wait(&self.data_dir).await;
        match &self.snapshot {
            Some(file) => self.restore_file(file).await,
            None if self.list => self.print_points().await,
            None => self.restore_backup().await,
        }
    }

    async fn print_points(&self) -> Result<()> {
        let files = points::files(&self.data_dir);
        if !files.is_empty() && !self.keys.name_a_repository() {
            errln!(
                "these are only the snapshots on this machine; pass --recovery-file to list the backups too"
            );
            return points::print(&[], &files);
        }
        let keys = self.keys.for_repository()?;
        points::print(&keys.open_repositories().await?, &files)
    }

    async fn restore_file(&self, file: &Path) -> Result<()> {
        let keys = self.keys.for_file(&self.data_dir)?;
        let source = keys.decrypt(file, true).await?;
        let taken = source.time().map(|time| format!(", taken at {time:.0}")).unwrap_or_default();
        let newer = points::newer_file(&self.data_dir, points::time_of(file).or(source.time()));
        let title = format!("the snapshot {}{taken}", file.display());
        let secrets = keys.secrets_for(&source, keys.origin().as_slice());
        self.restore(source, secrets, &title, Vec::from_iter(newer)).await
    }

    async fn restore_backup(&self) -> Result<()> {
        let (keys, choice) = (self.keys.for_repository()?, self.when.choice());
        let repositories = keys.open_repositories().await?;
        let (backups, backup, download, source) = read_newest(&keys, &repositories, &choice).await?;
        let mut warnings = backups.warnings(backup, &source);
        if let Some(path) = &self.export {
            export(download.path(), path).with_context(|| format!("failed to write {}", path.display()))?;
            warnings.iter().for_each(|warning| errln!("warning: {warning}"));
            outln!("saved the {} to {}", describe(backup), path.display());
            return Ok(());
        }
        warnings.extend(points::newer_file(&self.data_dir, Some(moment(backup))));
        let secrets =
            keys.secrets_for(&source, &Vec::from_iter(repositories.iter().map(|it| it.location.as_str())));
        self.restore(source, secrets, &format!("the {}", describe(backup)), warnings).await
    }

    async fn restore(
        &self,
        source: Source,
        secrets: Vec<(String, Values)>,
        title: &str,
        warnings: Vec<String>,
    ) -> Result<()> {
        let mut destination =
            Destination::new(self.data_dir.clone(), self.node_name.clone(), self.lost.clone());
        destination.backup_secrets = secrets;
        let plan = source.plan(&destination)?;
        print_plan(title, &plan, &warnings);
        if !self.consent.ask().await? {
            return Ok(());
        }
        destination.replace = plan.replaces_server;
        source.restore(&destination).await?;
        print!("{}", plan.next_steps());
        Ok(())
    }
}

/// The chosen backup, from the repository that has the newest one. If that cannot be read, the same backup is tried in
/// the other repository, but never an older one.
async fn read_newest<'a>(
    keys: &Keys,
    repositories: &'a [Backups],
    choice: &Choice,
) -> Result<(&'a Backups, &'a Snapshot, NamedTempFile, Source)> {
    let chosen = repositories.iter().map(|backups| backups.choose(choice).map(|backup| (backups, backup)));
    let mut chosen = keys::any(chosen.collect())?;
    chosen.sort_by_key(|(_, backup)| Reverse(moment(backup)));
    let newest = chosen.first().map(|(_, backup)| moment(backup));
    let mut attempts = Vec::new();
    for (backups, backup) in chosen.into_iter().filter(|(_, backup)| Some(moment(backup)) == newest) {
        let read = async {
            let download = backups.download(backup).await?;
            let source = keys.decrypt(download.path(), !choice.is_newest()).await;
            let source = source
                .with_context(|| format!("nothing was changed: failed to open the {}", describe(backup)))?;
            Ok((backups, backup, download, source))
        };
        attempts.push(read.await);
        if attempts.last().is_some_and(Result::is_ok) {
            break;
        }
    }
    keys::any(attempts)?.pop().context("no repository has the backup")
}

fn print_plan(title: &str, plan: &Plan, warnings: &[String]) {
    outln!("Restore the cluster from {title}:");
    for step in &plan.steps {
        outln!("  - {step}");
    }
    for warning in warnings.iter().chain(&plan.warnings) {
        errln!("warning: {warning}");
    }
}

fn export(from: &Path, to: &Path) -> Result<()> {
    anyhow::ensure!(to.symlink_metadata().is_err(), "it exists already");
    litek8s_daemon::gitignore::add(to)?;
    let mut draft = Draft::create(to, PRIVATE_FILE)?;
    std::io::copy(&mut std::fs::File::open(from)?, &mut draft)?;
    Ok(draft.publish()?)
}
