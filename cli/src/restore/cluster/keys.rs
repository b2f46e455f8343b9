//! What opens the repository and the snapshot in it: the recovery file, corrected or replaced by flags.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use litek8s_cluster::passphrase::Passphrase;
use litek8s_cluster::snapshot::Source;
use litek8s_crds::backup::SNAPSHOT_PASSPHRASE_KEY;
use litek8s_daemon::errln;
use litek8s_protocol::backup::Repository;
use tokio::task::spawn_blocking;

use super::repository::{self, Backups};
use crate::repository::credentials::{self, Credentials};
use crate::repository::recovery_file::{DEFAULT_PATH, RecoveryFile, Values, passphrase_in};

/// Where a server keeps the passphrase of its own snapshots, below its data directory.
const GENERATED_PASSPHRASE: &str = "secrets-encryption/snapshot-passphrase";

#[derive(Debug, clap::Args)]
pub(super) struct KeyFlags {
    /// The file that `litek8s backup init` wrote; by default litek8s-recovery.yaml in the current
    /// directory
    #[arg(long, value_name = "FILE")]
    recovery_file: Option<PathBuf>,
    /// Where the repository is now, if that differs from the recovery file. A directory must be on
    /// this machine
    #[arg(long, value_name = "LOCATION")]
    repository: Option<String>,
    #[command(flatten)]
    credentials: Credentials,
    /// File with the snapshot's passphrase. By default it comes from the recovery file or, for
    /// --snapshot, from the data directory
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

pub(super) struct Keys {
    file: Option<RecoveryFile>,
    /// Empty for a snapshot file.
    location: String,
    /// The values of the backup Secret.
    secret: Values,
    passphrase_file: Option<PathBuf>,
}

impl KeyFlags {
    pub(super) fn name_a_repository(&self) -> bool {
        self.recovery_file.is_some() || self.repository.is_some() || Path::new(DEFAULT_PATH).exists()
    }

    pub(super) fn for_repository(&self) -> Result<Keys> {
        ensure!(
            self.name_a_repository(),
            "there is no {DEFAULT_PATH} in this directory: pass --recovery-file FILE. If you have no recovery \
             file, pass --repository, --credential RESTIC_PASSWORD=FILE and --passphrase-file"
        );
        let default = Some(Path::new(DEFAULT_PATH)).filter(|path| path.exists());
        let file = self.recovery_file.as_deref().or(default).map(RecoveryFile::read).transpose()?;
        let location = self.repository.as_ref().or(file.as_ref().map(|file| &file.repository));
        let location = repository::absolute(location.map_or("", String::as_str))?;
        let mut secret =
            file.as_ref().map_or_else(|| credentials::from_environment(&location), |it| it.secret.clone());
        secret.extend(self.credentials.read()?);
        Ok(Keys { file, location, secret, passphrase_file: self.passphrase_file.clone() })
    }

    pub(super) fn for_file(&self, data_dir: &Path) -> Result<Keys> {
        let file = self.recovery_file.as_deref().map(RecoveryFile::read).transpose()?;
        let mut secret = file.as_ref().map(|file| file.secret.clone()).unwrap_or_default();
        secret.extend(self.credentials.read()?);
        let mut passphrase_file = self.passphrase_file.clone();
        if passphrase_file.is_none() && passphrase_in(&secret).is_none() {
            let generated = data_dir.join(GENERATED_PASSPHRASE);
            ensure!(
                generated.exists(),
                "{} does not exist: pass --passphrase-file, or --recovery-file for a snapshot from a backup",
                generated.display()
            );
            passphrase_file = Some(generated);
        }
        Ok(Keys { file, location: String::new(), secret, passphrase_file })
    }
}

impl Keys {
    pub(super) async fn open_repository(&self) -> Result<Backups> {
        let repository = Repository::new(&self.location, None, &self.secret)
            .context("check --repository, and pass missing keys with --credential KEY=FILE")?;
        let opened = Backups::open(repository, self.file.as_ref().map(|file| file.cluster.clone())).await;
        opened.map_err(|error| {
            let place = self.file.as_ref().and_then(|file| file.node.as_ref());
            let place = match place.filter(|_| self.location.starts_with('/')) {
                Some(node) => {
                    format!("The repository was on the node {node}: copy it here, and pass --repository.")
                }
                None => "If it has moved, pass --repository.".to_owned(),
            };
            anyhow!(
                "failed to open the repository {}: {error:#}. {place} If its password or credentials have \
                 changed, use a newer recovery file or --credential KEY=FILE",
                self.location
            )
        })
    }

    /// An earlier passphrase may be known to a revoked machine, which could forge a snapshot with it. So it opens only a
    /// snapshot that the owner `has_chosen`.
    pub(super) async fn decrypt(&self, snapshot: &Path, has_chosen: bool) -> Result<Source> {
        let current = match &self.passphrase_file {
            Some(path) => Passphrase::read(path)?,
            None => Passphrase::new(passphrase_in(&self.secret).map_or("", String::as_str).as_bytes())?,
        };
        let error = match open(snapshot, current).await {
            Ok(source) => return Ok(source),
            Err(error) => error,
        };
        let Some(file) = self.file.as_ref().filter(|_| self.passphrase_file.is_none()) else {
            bail!("{error:#}: check --passphrase-file");
        };
        for earlier in &file.earlier_passphrases {
            let Ok(source) = open(snapshot, Passphrase::new(earlier.as_bytes())?).await else { continue };
            ensure!(
                has_chosen,
                "it is encrypted with an earlier passphrase. If it is from before you changed the passphrase, \
                 select it with --point"
            );
            errln!("warning: the snapshot is encrypted with an earlier passphrase");
            return Ok(source);
        }
        bail!(
            "{}. The recovery file may be out of date: use a newer one, or choose an earlier backup with --list \
             and --point",
            error.root_cause()
        )
    }

    /// The values that keep the recovery file valid for the restored cluster, with the repository that they are for.
    pub(super) fn secret_for(&self, source: &Source) -> Option<(String, Values)> {
        let file = self.file.as_ref().filter(|file| source.cluster() == Some(&file.cluster))?;
        let mut values = self.secret.clone();
        if self.passphrase_file.is_some() {
            // Nothing shows that the passphrase in the recovery file is the newer one.
            values.remove(SNAPSHOT_PASSPHRASE_KEY);
        }
        // Only the repository can show that the other values are current.
        if self.location != file.repository {
            values.retain(|key, _| key == SNAPSHOT_PASSPHRASE_KEY);
        }
        Some((file.repository.clone(), values))
    }
}

async fn open(snapshot: &Path, passphrase: Passphrase) -> Result<Source> {
    let snapshot = snapshot.to_owned();
    spawn_blocking(move || Source::open(&snapshot, &passphrase)).await?
}
