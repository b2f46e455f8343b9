//! `litek8s backup restore-server`: the earlier form of `litek8s restore cluster`, with separate files for the secrets. It
//! asks no question.

use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use anyhow::{Context, Result};
use litek8s_cluster::passphrase::Passphrase;
use litek8s_cluster::snapshot::lost::Lost;
use litek8s_cluster::snapshot::{Destination, Source};
use litek8s_daemon::{errln, print, text};
use litek8s_protocol::backup::Repository;
use litek8s_protocol::backup::repository::PASSWORD;

use crate::repository::catalog::Choice;
use crate::restore::cluster::repository::{self, Backups};

#[derive(Debug, clap::Args)]
pub(super) struct RestoreServer {
    /// The repository, as in the BackupConfig. A directory must be on this machine. Pass the other
    /// keys of the backup Secret as environment variables
    #[arg(long, value_name = "LOCATION")]
    repository: String,
    /// File with the repository's password
    #[arg(long, value_name = "FILE")]
    password_file: PathBuf,
    /// File with the backup Secret's SNAPSHOT_PASSPHRASE or, if it had none, the repository
    /// password at the time of the backup
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    #[command(flatten)]
    choice: Choice,
    #[command(flatten)]
    lost: Lost,
    /// If the data directory already holds a server, move its data aside. The node's volumes are
    /// kept
    #[arg(long)]
    replace: bool,
    /// The server's data directory. Stop the server first
    #[arg(long, value_name = "DIR", default_value = "/var/lib/litek8s")]
    data_dir: PathBuf,
    /// The name that the restored server will run under; the hostname by default
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
}

impl RestoreServer {
    pub(super) async fn run(self) -> Result<()> {
        let password = text::read(&self.password_file)
            .with_context(|| format!("failed to read the password in {}", self.password_file.display()))?;
        let backups = Backups::open(self.repository(&password)?, None).await?;
        let backup = backups.choose(&self.choice)?;
        let download = backups.download(backup).await?;
        let passphrase = match &self.passphrase_file {
            Some(file) => Passphrase::read(file)?,
            None => {
                errln!(
                    "decrypting the snapshot with the repository's password; if the backup Secret had a \
                     SNAPSHOT_PASSPHRASE, pass --passphrase-file"
                );
                Passphrase::new(password.as_bytes())?
            }
        };
        let source = Source::open(download.path(), &passphrase)?;
        for warning in backups.warnings(backup, &source) {
            errln!("warning: {warning}");
        }
        let mut destination = Destination::new(self.data_dir, self.node_name, self.lost);
        destination.replace = self.replace;
        let plan = source.plan(&destination).context("nothing was changed")?;
        source.restore(&destination).await?;
        print!("{}", plan.next_steps());
        Ok(())
    }

    fn repository(&self, password: &str) -> Result<Repository> {
        let variables =
            std::env::vars_os().filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_vec())));
        let secret = variables.chain([(PASSWORD.to_owned(), password.into())]);
        Repository::new(&repository::absolute(&self.repository)?, None, secret)
            .context("check --repository, --password-file and the environment variables")
    }
}
