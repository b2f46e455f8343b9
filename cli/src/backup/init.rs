//! `litek8s backup init`: turns backups on, and writes the recovery file.
//!
//! The file is on disk before any secret in it is used, so an interruption never leaves a repository that nobody can open.
//! Every step keeps what it finds, so the command can be repeated.

mod merge;
mod objects;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_crds::backup::{BackupConfig, PASSWORD_KEY};
use litek8s_daemon::{files, gitignore, outln};
use litek8s_protocol::backup::{Failure, Reason, Task};
use litek8s_protocol::local_path::DIRECTORY;

use super::run::Run;
use crate::repository::credentials::{self, Credentials};
use crate::repository::jobs::{self, Jobs, Running};
use crate::repository::recovery_file::{DEFAULT_PATH, RecoveryFile};
use merge::Inputs;
use objects::Objects;

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

#[derive(Debug, clap::Args)]
pub(super) struct Init {
    /// Where backups are stored: a directory on a node, sftp:USER@HOST:/PATH, rest:https://HOST/PATH
    /// or s3:HOST/BUCKET. Not needed if backups are on already. The credentials of S3 and REST can be
    /// in restic's environment variables
    repository: Option<String>,
    /// The node that has the directory, or that maintains a remote repository if no server is a node.
    /// Not needed if the cluster has one node
    #[arg(long, value_name = "NAME", value_parser = litek8s_command::name_of("Node"))]
    node: Option<String>,
    /// The recovery file to write or update
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATH)]
    recovery_file: PathBuf,
    #[command(flatten)]
    credentials: Credentials,
    /// Encrypt future cluster snapshots with a new passphrase. The recovery file keeps the old one
    #[arg(long)]
    new_passphrase: bool,
}

impl Init {
    pub(super) async fn run(self, client: &Client, running: &Running) -> Result<()> {
        let objects = Objects::read(client).await?;
        jobs::check_confirmed(client).await?;
        let nodes = litek8s_client::list::<Node>(client, Selector::all()).await;
        let mut nodes = nodes.context("failed to list the nodes")?;
        nodes.retain(|node| node.annotations().contains_key(DIRECTORY));
        let (repository, node) = self.location(objects.config.as_ref(), &nodes)?;
        let stored = objects.secret.as_ref().map(|secret| credentials::from_secret(&repository, secret));
        let inputs = Inputs {
            stored: stored.transpose()?,
            file: self.existing_file(&objects.cluster)?,
            environment: credentials::from_environment(&repository),
            given: self.credentials.read()?,
            new_passphrase: self.new_passphrase,
        };
        let (secret, earlier_passphrases) = inputs.merge(random_secret)?;
        let file =
            RecoveryFile { cluster: objects.cluster.clone(), repository, node, secret, earlier_passphrases };

        let opened =
            file.open().context("check the repository, and pass missing keys with --credential KEY=FILE")?;
        // A server's node is the one that is trusted with the password anyway.
        let server = nodes.iter().find(|node| node.labels().contains_key(CONTROL_PLANE)).map(Node::name_any);
        let in_use = objects.config.as_ref().and_then(|config| Some(config.status.as_ref()?.node.clone()));
        let preferred = file.node.clone().or(in_use).or(server).unwrap_or_default();
        let jobs = Jobs::with_repository(client.clone(), opened, preferred, running.clone());
        let exists = check_repository(&jobs, &file).await?;
        save(&self.recovery_file, &file, inputs.file.as_ref())?;
        // Whether a vanished repository may be created again is for the controller to decide.
        if !exists && objects.config.is_none() {
            jobs.run_anywhere(Task::Open { init: true }, "creating the repository").await?;
            outln!("created the repository {}", file.repository);
        }
        objects.write(client, &file).await?;

        let backed_up = Run::default().run(client).await;
        outln!(
            "Keep {} outside the cluster, for example in a password manager. You cannot restore without it.",
            self.recovery_file.display()
        );
        backed_up.context("backups are on, but this run has failed")
    }

    /// The `repository` and `node` of the BackupConfig.
    fn location(&self, config: Option<&BackupConfig>, nodes: &[Node]) -> Result<(String, Option<String>)> {
        if let Some(BackupConfig { spec, .. }) = config {
            ensure!(
                self.repository.as_ref().is_none_or(|it| *it == spec.repository)
                    && (self.node.is_none() || self.node == spec.node),
                "backups already go to {}{}. To change that, run `kubectl edit backupconfig default`, and then \
                 `litek8s backup init` to update the recovery file",
                spec.repository,
                spec.node.as_ref().map(|node| format!(" through {node}")).unwrap_or_default()
            );
            return Ok((spec.repository.clone(), spec.node.clone()));
        }
        let repository = self.repository.clone().context(
            "backups are not on yet: name a repository, as in `litek8s backup init /mnt/backups --node NODE`",
        )?;
        let names = Vec::from_iter(nodes.iter().map(Node::name_any));
        // Unless the BackupConfig names a node, only those of servers and of claims get the password, and there may be neither.
        let has_server = nodes.iter().any(|node| node.labels().contains_key(CONTROL_PLANE));
        let needs_node = repository.starts_with('/') || !has_server;
        match (&self.node, &names[..]) {
            (_, []) => bail!("no node can run a backup: see `kubectl get nodes`"),
            (Some(node), _) if !names.contains(node) => {
                bail!("there is no node {node:?} that runs pods; the nodes are: {}", names.join(", "))
            }
            (node, _) if node.is_some() || !needs_node => Ok((repository, node.clone())),
            (_, [only]) => Ok((repository, Some(only.clone()))),
            _ => {
                bail!("add --node to say which node stores the backups in {repository}: {}", names.join(", "))
            }
        }
    }

    fn existing_file(&self, cluster: &str) -> Result<Option<RecoveryFile>> {
        let path = &self.recovery_file;
        if path.symlink_metadata().is_err() {
            return Ok(None);
        }
        let file = RecoveryFile::read(path).context("nothing was changed; choose another --recovery-file")?;
        ensure!(
            file.cluster == cluster,
            "{} is the recovery file of another cluster: keep it, and choose another --recovery-file",
            path.display()
        );
        Ok(Some(file))
    }
}

/// Opens the repository from a node, without changing it. Returns whether the location has one.
async fn check_repository(jobs: &Jobs, file: &RecoveryFile) -> Result<bool> {
    let error = match jobs.run_anywhere(Task::Open { init: false }, "checking the repository").await {
        Ok(opened) => {
            outln!("opened the repository {}", file.repository);
            if opened.snapshots.iter().any(|it| it.tags.cluster != file.cluster) {
                outln!(
                    "it also has backups of another cluster; they are left alone, but this cluster can read them"
                );
            }
            return Ok(true);
        }
        Err(error) => error,
    };
    let reason = error.downcast_ref::<Failure>().map(|failure| failure.reason);
    if reason == Some(Reason::NotFound) {
        return Ok(false);
    }
    ensure!(
        reason != Some(Reason::WrongPassword),
        "nothing was changed: {} has a repository with another password. Pass that password with --credential \
         {PASSWORD_KEY}=FILE, or choose an empty location. To get a lost cluster back, use `litek8s restore \
         cluster`",
        file.repository
    );
    Err(error.context("nothing was changed"))
}

fn save(path: &Path, file: &RecoveryFile, previous: Option<&RecoveryFile>) -> Result<()> {
    gitignore::add(path).context("nothing was changed")?;
    if previous == Some(file) {
        outln!("the recovery file {} is up to date", path.display());
        return Ok(());
    }
    let write = |path: &Path, file: &RecoveryFile| {
        let written = files::write_private(path, file.to_text().as_bytes());
        written.with_context(|| format!("nothing was changed: failed to write {}", path.display()))
    };
    let is_for_other_backups = |old: &&RecoveryFile| {
        old.repository != file.repository || old.secret.get(PASSWORD_KEY) != file.secret.get(PASSWORD_KEY)
    };
    if let Some(old) = previous.filter(is_for_other_backups) {
        let mut names = (1..=u32::MAX).map(|number| path.with_added_extension(number.to_string()));
        let copy = names.find(|name| name.symlink_metadata().is_err()).context("no file name is free")?;
        gitignore::add(&copy).context("nothing was changed")?;
        write(&copy, old)?;
        outln!("kept the previous recovery file, for {}, as {}", old.repository, copy.display());
    }
    write(path, file)?;
    outln!("wrote the recovery file {}", path.display());
    Ok(())
}

/// 192 random bits.
fn random_secret() -> Result<String> {
    let mut bytes = [0; 24];
    aws_lc_rs::rand::fill(&mut bytes).ok().context("failed to get random bytes")?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}
