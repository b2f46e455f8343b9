//! Rebuilds with the recovery file: the cluster's objects on an empty server, and then the volumes. The work is done by
//! `litek8s restore` on the machines.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use litek8s_cli::RecoveryFile;
use litek8s_daemon::{outln, text};
use serde_json::json;

use crate::api::{Api, BACKUP_CONFIG};
use crate::file::ClusterFile;
use crate::health::retry;
use crate::host::{CACHE, Host};
use crate::plan::Situation;
use crate::session::join;
use crate::survey::Survey;

const SNAPSHOT: &str = "cluster.snap";

pub(crate) struct Recovery {
    content: Vec<u8>,
    /// The UID of the cluster that it belongs to.
    pub(crate) cluster: String,
    repository: String,
    /// The machine that has the repository, if that is a directory.
    pub(crate) keeper: Option<usize>,
    has_moved: bool,
}

impl Recovery {
    pub(crate) fn read(path: &Path, moved_to: Option<&str>, file: &ClusterFile) -> Result<Self> {
        let recovery = RecoveryFile::read(path)?;
        let (repository, node) = match moved_to.map(|location| (location, location.split_once(':'))) {
            Some((_, Some((name, path)))) if path.starts_with('/') && file.position(name).is_some() => {
                (path, Some(name))
            }
            Some((location, _)) => (location, recovery.node().filter(|_| location.starts_with('/'))),
            None => (recovery.repository(), recovery.node()),
        };
        let keeper = match repository.starts_with('/') {
            true => Some(node.and_then(|name| file.position(name)).with_context(|| {
                format!("the repository {repository} is on no machine of the file: pass --repository MACHINE:/PATH")
            })?),
            false => None,
        };
        Ok(Self {
            content: text::read_bytes(path)?,
            cluster: recovery.cluster().to_owned(),
            repository: repository.to_owned(),
            keeper,
            has_moved: moved_to.is_some(),
        })
    }

    /// Prints what a restore on `server` would do. This shows that the repository opens, and changes nothing.
    pub(crate) async fn preview(
        &self,
        survey: &Survey<'_>,
        situation: &Situation<'_>,
        server: usize,
    ) -> Result<()> {
        let reader = self.keeper.unwrap_or(server);
        if survey.facts[reader].as_ref().is_some_and(|facts| !facts.has_restic) {
            survey.host(reader)?.say("the backups will be read once restic is installed");
            return Ok(());
        }
        let mut commands = self.prepare(survey, situation, server, "--dry-run").await?;
        commands.insert(0, "each".to_owned());
        let log = survey.host(server)?.run("reading the backup", &commands).await;
        let log = log.context("the cluster cannot be restored")?;
        log.lines()
            .filter(|line| line.starts_with("warning") || line.contains(" backup "))
            .for_each(|line| outln!("{line}"));
        Ok(())
    }

    /// Puts on `server` what it needs, and returns the commands that restore the cluster there.
    pub(crate) async fn prepare(
        &self,
        survey: &Survey<'_>,
        situation: &Situation<'_>,
        server: usize,
        consent: &str,
    ) -> Result<Vec<String>> {
        let (host, machine) = (survey.host(server)?, &survey.file.machines[server]);
        let bring_restic = |index: usize| {
            let facts = survey.facts[index].as_ref().context("it is unreachable")?;
            join(&["bring_restic", situation.release.sum(facts.architecture)?])
        };
        let mut commands = Vec::new();
        let source = match self.keeper.filter(|keeper| *keeper != server) {
            // The server may have no way to the machine with the directory, so the snapshot passes through this one.
            Some(index) => {
                let keeper = survey.host(index).context("the backups are out of reach")?;
                let snapshot = self.export(keeper, bring_restic(index)?).await;
                host.upload_bytes(
                    SNAPSHOT,
                    &snapshot.with_context(|| format!("failed to read the backups on {}", keeper.name))?,
                )
                .await?;
                format!("--snapshot={CACHE}/{SNAPSHOT}")
            }
            None => {
                commands.push(bring_restic(server)?);
                format!("--repository={}", self.repository)
            }
        };
        let mut restore = self.restore_command(host, source).await?;
        restore.extend([format!("--node-name={}", machine.name), consent.to_owned()]);
        restore.extend(machine.is_node().then(|| format!("--lost={}", machine.name)));
        restore.extend(machine.setting("data-dir").map(|directory| format!("--data-dir={directory}")));
        commands.extend([join(&restore)?, join(&["discard", SNAPSHOT])?]);
        Ok(commands)
    }

    async fn restore_command(&self, host: &Host, source: String) -> Result<Vec<String>> {
        let file = format!("--recovery-file={}", host.save_secret("recovery", &self.content).await?);
        Ok(["unpacked", "restore", "cluster"].map(str::to_owned).into_iter().chain([file, source]).collect())
    }

    async fn export(&self, keeper: &Host, bring_restic: String) -> Result<Vec<u8>> {
        let mut export = self.restore_command(keeper, format!("--repository={}", self.repository)).await?;
        export.push(format!("--export={CACHE}/{SNAPSHOT}"));
        let commands = ["each".to_owned(), bring_restic, join(&["discard", SNAPSHOT])?, join(&export)?];
        let log = keeper.run("reading the backups", &commands).await?;
        let saved = log.lines().find_map(|line| line.strip_prefix("saved ")?.rsplit_once(" to "));
        keeper.say(format_args!("read {}", saved.map_or("the newest backup", |(backup, _)| backup)));
        let snapshot = keeper.download(SNAPSHOT).await?;
        keeper.call(&["discard", SNAPSHOT]).await?;
        Ok(snapshot)
    }

    pub(crate) async fn restore_claims(&self, api: &Api, file: &ClusterFile) -> Result<()> {
        if self.has_moved {
            let node = self.keeper.map(|index| &file.machines[index].name);
            api.patch(BACKUP_CONFIG, &json!({"spec": {"repository": self.repository, "node": node}})).await?;
        }
        // Only a node can say that it has no newer data than the backup.
        retry("every node to report its volumes", async || {
            let (_, warnings) = api.volumes().await?;
            ensure!(warnings.trim().is_empty(), "{}", warnings.trim());
            Ok(())
        })
        .await?;
        outln!("restoring the volumes");
        let log =
            api.host.run("restoring the volumes", &api.admin_command("restore claim --missing --yes")).await;
        log.context("failed to restore the volumes")?.lines().for_each(|line| outln!("  {line}"));
        Ok(())
    }
}
