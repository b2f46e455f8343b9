//! `litek8s backup init`: turns backups on, changes where they go, and writes the recovery file.
//!
//! New settings are tried before anything that is in force changes. A password is in the file or in a Secret before a
//! repository is created with it, and the file is on disk before a backup needs it. Every step keeps what it finds, so the
//! command can be repeated.

mod file;
mod merge;
mod objects;
mod place;
mod setup;
mod trial;

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use kube::Client;
use litek8s_crds::backup::COPIED;
use litek8s_daemon::outln;

use super::run::Run;
use crate::repository::credentials::Credentials;
use crate::repository::jobs::{self, Running};
use crate::repository::recovery_file::DEFAULT_PATH;
use objects::Objects;
use setup::Setup;

#[derive(Debug, clap::Args)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
pub(super) struct Init {
    /// Where backups are stored: a directory on a node, sftp:USER@HOST:/PATH, rest:https://HOST/PATH
    /// or s3:HOST/BUCKET. If backups are on already, they move there once that has worked. The
    /// credentials of S3 and REST can be in restic's environment variables
    repository: Option<String>,
    /// The node that has the directory, or that is in charge of a remote repository. Not needed for a
    /// remote repository, or if the cluster has one node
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
    /// Set up or change the second repository, to which the backups are copied
    #[arg(long, conflicts_with = "new_passphrase")]
    copy: bool,
    /// Create the repository again if it is gone from its location
    #[arg(long)]
    recreate: bool,
    /// Stop using the second repository. Its restore points stay listed
    #[arg(long, conflicts_with_all = ["repository", "node", "files", "new_passphrase", "copy", "recreate"])]
    no_copy: bool,
    /// Stop listing the restore points of former repositories. Their files are left alone
    #[arg(long, conflicts_with_all = ["repository", "node", "files", "new_passphrase", "copy", "recreate", "no_copy"])]
    forget_former: bool,
}

impl Init {
    pub(super) async fn run(self, client: &Client, running: &Running) -> Result<()> {
        let objects = Objects::read(client).await?;
        jobs::check_confirmed(client).await?;
        if self.forget_former {
            return objects.forget_former().await;
        }
        let previous = file::existing(&self.recovery_file, &objects.cluster)?;
        let setup = Setup { flags: &self, objects: &objects, previous };
        if self.no_copy {
            return setup.remove_copy().await;
        }
        setup.apply(running).await?;

        let backed_up = Run::default().run(client).await;
        outln!(
            "Keep {} outside the cluster, for example in a password manager. You cannot restore without it.",
            self.recovery_file.display()
        );
        backed_up.context("backups are on, but this run has failed")?;
        let config = jobs::config(client).await?;
        if let Some(copied) = config.condition(COPIED).filter(|it| self.copy && it.status == "False") {
            bail!("the second repository is set up, but does not have the backups: {}", copied.message);
        }
        Ok(())
    }
}
