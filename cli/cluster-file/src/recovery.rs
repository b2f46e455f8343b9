//! Rebuilds with the recovery file: the cluster's objects on an empty server, and then the volumes.
//!
//! There is no mesh yet when the snapshot is needed. So a machine that reaches a repository reads the snapshot, which is
//! encrypted, and it passes through this computer to the server.

mod readers;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, bail};
use litek8s_cli::RecoveryFile;
use litek8s_cli::restore::rebuild;
use litek8s_daemon::{errln, outln, text};
use serde_json::json;

use crate::api::{Api, BACKUP_CONFIG};
use crate::checks;
use crate::file::ClusterFile;
use crate::host::{CACHE, Host};
use crate::plan::Situation;
use crate::release::is_before;
use crate::session::join;
use crate::survey::Survey;
use readers::{Readers, Repository};

const SNAPSHOT: &str = "cluster.snap";

pub(crate) struct Recovery {
    content: Vec<u8>,
    /// The UID of the cluster that it belongs to.
    pub(crate) cluster: String,
    /// The first repository comes first.
    repositories: Vec<Repository>,
    /// Whether `--repository` names a place that the recovery file does not.
    has_moved: bool,
    /// It is read only once, so the server gets the backup that the plan has shown.
    snapshot: OnceCell<Snapshot>,
}

struct Snapshot {
    content: Vec<u8>,
    /// The location of its repository.
    repository: String,
    /// When its backup was made, in RFC 3339 and UTC.
    time: String,
}

impl Recovery {
    /// `only` is the value of `--repository`.
    pub(crate) fn read(path: &Path, only: Option<&str>, file: &ClusterFile) -> Result<Self> {
        let recovery = RecoveryFile::read(path)?;
        let known =
            recovery.places().into_iter().map(|it| Repository { location: it.location, node: it.node });
        let (repositories, has_moved) = readers::select(known.collect(), only, file);
        Ok(Self {
            content: text::read_bytes(path)?,
            cluster: recovery.cluster().to_owned(),
            repositories,
            has_moved,
            snapshot: OnceCell::new(),
        })
    }

    /// Prints what a restore on `server` would do. This shows that a repository opens, and changes nothing.
    pub(crate) async fn preview(
        &self,
        survey: &Survey<'_>,
        situation: &Situation<'_>,
        server: usize,
    ) -> Result<()> {
        let readers = self.readers(survey, situation, server).await;
        let firsts = readers.iter().filter_map(|it| it.machines.first());
        let lacks_restic =
            |index: &&usize| situation.facts[**index].as_ref().is_some_and(|it| !it.has_restic);
        if let Some(&index) = firsts.clone().find(lacks_restic) {
            survey.host(index)?.say("the backups will be read once restic is installed");
            return Ok(());
        }
        let mut commands = self.prepare(survey, situation, server, "--dry-run").await?;
        commands.insert(0, "each".to_owned());
        let log = survey.host(server)?.run("checking the backup", &commands).await;
        print_warnings(&log.context("the cluster cannot be restored")?);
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
        let snapshot = match self.snapshot.get() {
            Some(snapshot) => snapshot,
            None => {
                let newest = self.read_newest(survey, situation, server).await?;
                self.snapshot.get_or_init(|| newest)
            }
        };
        host.upload_bytes(SNAPSHOT, &snapshot.content).await?;
        let mut restore = self.restore_command(host).await?;
        restore.extend([format!("--snapshot={CACHE}/{SNAPSHOT}"), format!("--node-name={}", machine.name)]);
        // 0.4.0 refuses both flags together.
        if !is_before(&situation.release.version, "0.5.0-0") {
            restore.push(format!("--repository={}", snapshot.repository));
        }
        restore.push(consent.to_owned());
        restore.extend(machine.is_node().then(|| format!("--lost={}", machine.name)));
        restore.extend(machine.setting("data-dir").map(|directory| format!("--data-dir={directory}")));
        Ok(vec![join(&restore)?, join(&["discard", SNAPSHOT])?])
    }

    async fn readers(
        &self,
        survey: &Survey<'_>,
        situation: &Situation<'_>,
        server: usize,
    ) -> Vec<Readers<'_>> {
        let each = self.repositories.iter().map(|it| Readers::find(it, survey, situation, server));
        let mut all = futures::future::join_all(each).await;
        all.sort_by_key(|it| !it.has_answered);
        all
    }

    /// Either repository can have the newer backup, because the second one is written while the first is away.
    async fn read_newest(
        &self,
        survey: &Survey<'_>,
        situation: &Situation<'_>,
        server: usize,
    ) -> Result<Snapshot> {
        let (mut newest, mut failures) = (None::<Snapshot>, Vec::new());
        for Readers { repository, machines, has_answered } in self.readers(survey, situation, server).await {
            // Only a repository that is needed is waited for.
            let machines = if has_answered || newest.is_none() { machines } else { Vec::new() };
            let (mut causes, mut read) = (Vec::new(), None);
            for index in machines {
                match self.export(survey, situation, index, &repository.location).await {
                    Ok(snapshot) => read = Some(snapshot),
                    Err(error) => causes.push(format!("on {}: {error:#}", survey.file.machines[index].name)),
                }
                if read.is_some() {
                    break;
                }
            }
            match read {
                Some(read) if newest.as_ref().is_none_or(|it| it.time < read.time) => newest = Some(read),
                Some(_) => {}
                None if causes.is_empty() => failures.push(repository.describe_absence()),
                None => {
                    failures.push(format!("failed to read {} {}", repository.location, causes.join("\n")))
                }
            }
        }
        let Some(newest) = newest else { bail!("no repository can be read:\n{}", failures.join("\n")) };
        failures.iter().for_each(|failure| errln!("warning: {failure}"));
        outln!("The cluster is restored from its backup of {} in {}.", newest.time, newest.repository);
        Ok(newest)
    }

    async fn restore_command(&self, host: &Host) -> Result<Vec<String>> {
        let file = host.save_secret("recovery", &self.content).await?;
        Ok(vec!["restore_cluster".to_owned(), format!("--recovery-file={file}")])
    }

    /// Has one machine read the newest snapshot of a repository.
    async fn export(
        &self,
        survey: &Survey<'_>,
        situation: &Situation<'_>,
        index: usize,
        repository: &str,
    ) -> Result<Snapshot> {
        let (host, facts) = (survey.host(index)?, situation.facts[index].as_ref().context("it is left out")?);
        checks::upload(survey, situation, [index].into()).await?;
        let mut export = self.restore_command(host).await?;
        export.extend([format!("--repository={repository}"), format!("--export={CACHE}/{SNAPSHOT}")]);
        let bring_restic = join(&["bring_restic", situation.release.sum(facts.architecture)?])?;
        let commands = ["each".to_owned(), bring_restic, join(&["discard", SNAPSHOT])?, join(&export)?];
        let log = host.run("reading the backups", &commands).await?;
        let (backup, time) = saved_backup(&log).context("it has not said which backup it has read")?;
        host.say(format_args!("read {backup} from {repository}"));
        print_warnings(&log);
        let content = host.download(SNAPSHOT).await?;
        host.call(&["discard", SNAPSHOT]).await?;
        Ok(Snapshot { content, repository: repository.to_owned(), time: time.to_owned() })
    }

    /// Returns what is still missing afterwards. `running` names the machines that this run has reached.
    pub(crate) async fn restore_claims(&self, api: &Api, running: BTreeSet<String>) -> Result<Vec<String>> {
        if let Some(Repository { location, node }) = self.repositories.first().filter(|_| self.has_moved) {
            api.patch(BACKUP_CONFIG, &json!({"spec": {"repository": location, "node": node}})).await?;
        }
        outln!("restoring the volumes");
        rebuild::restore_volumes(api.client(), running).await.context("failed to restore the volumes")
    }
}

/// Warns of the flags that the servers have lost, which were set by hand and not by the file.
pub(crate) async fn warn_of_lost_flags(api: &Api) {
    match rebuild::lost_flags(api.client()).await {
        Ok(lost) => lost.iter().for_each(|(server, flags)| {
            errln!(
                "warning: {server} had flags that the file does not give it: {}. To get them back, add them to its \
                 `settings` without the dashes, and apply the file again",
                flags.join(" ")
            );
        }),
        Err(error) => errln!("warning: {error:#}"),
    }
}

/// Shows the warnings in a command's output, without its progress.
pub(crate) fn print_warnings(log: &str) {
    log.lines().filter(|line| line.starts_with("warning")).for_each(|line| errln!("{line}"));
}

/// The backup and its time in the line `saved the backup ID of TIME (AGE, SIZE) to FILE`.
fn saved_backup(log: &str) -> Option<(&str, &str)> {
    let (backup, _) = log.lines().find_map(|line| line.strip_prefix("saved ")?.rsplit_once(" to "))?;
    Some((backup, backup.split_once(" of ")?.1.split(' ').next()?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_time_of_a_backup_is_read_from_the_log() {
        let log = "reading\nsaved the backup 1a of 2026-03-01T03:00:00Z (2h old, 1 MiB) to /cluster.snap\n";
        assert_eq!(super::saved_backup(log).unwrap().1, "2026-03-01T03:00:00Z");
    }
}
