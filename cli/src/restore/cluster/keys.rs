//! What opens the repository and the snapshot in it: the recovery file, corrected or replaced by flags.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::future::join_all;
use litek8s_cluster::passphrase::Passphrase;
use litek8s_cluster::snapshot::Source;
use litek8s_crds::backup::SNAPSHOT_PASSPHRASE_KEY;
use litek8s_daemon::errln;
use litek8s_protocol::backup::Repository;
use tokio::task::spawn_blocking;

use super::repository::{self, Backups};
use crate::repository::credentials::{self, Credentials};
use crate::repository::recovery_file::{DEFAULT_PATH, RecoveryFile, RecoveryPlace, Values, passphrase_in};

/// Where a server keeps the passphrase of its own snapshots, below its data directory.
const GENERATED_PASSPHRASE: &str = "secrets-encryption/snapshot-passphrase";

#[derive(Debug, clap::Args)]
pub(super) struct KeyFlags {
    /// The file that `litek8s backup init` wrote; by default litek8s-recovery.yaml in the current
    /// directory
    #[arg(long, value_name = "FILE")]
    recovery_file: Option<PathBuf>,
    /// Read only this repository: one in the recovery file, or the place to which the first one has
    /// moved. A directory must be on this machine. With --snapshot, the repository that it came from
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
    /// The repositories to read, or the one that a snapshot file came from.
    places: Vec<RecoveryPlace>,
    /// The values of the first repository's Secret, which has the passphrase.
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
        self.keys(self.recovery_file.as_deref().or(default).map(RecoveryFile::read).transpose()?)
    }

    pub(super) fn for_file(&self, data_dir: &Path) -> Result<Keys> {
        let file = self.recovery_file.as_deref().map(RecoveryFile::read).transpose()?;
        let mut keys = self.keys(file)?;
        keys.places.truncate(self.repository.iter().count());
        if keys.passphrase_file.is_none() && passphrase_in(&keys.secret).is_none() {
            let generated = data_dir.join(GENERATED_PASSPHRASE);
            ensure!(
                generated.exists(),
                "{} does not exist: pass --passphrase-file, or --recovery-file for a snapshot from a backup",
                generated.display()
            );
            keys.passphrase_file = Some(generated);
        }
        Ok(keys)
    }

    /// `--credential` corrects the repository that `--repository` names, or else the first.
    fn keys(&self, file: Option<RecoveryFile>) -> Result<Keys> {
        let named = self.repository.as_deref().map(repository::absolute).transpose()?;
        let mut places = file.as_ref().map(RecoveryFile::places).unwrap_or_default();
        let (credentials, position) =
            (self.credentials.read()?, places.iter().position(|it| Some(&it.location) == named.as_ref()));
        let mut secret = match (&file, &named) {
            (Some(file), _) => file.secret.clone(),
            (None, Some(location)) => credentials::from_environment(location),
            (None, None) => Values::new(),
        };
        if position.is_none_or(|it| it == 0) {
            secret.extend(credentials.clone());
        }
        match (position, named) {
            (Some(position), _) => places = vec![places.swap_remove(position)],
            (None, Some(location)) => {
                places = vec![RecoveryPlace { location, node: None, secret: secret.clone() }]
            }
            (None, None) => {}
        }
        if let Some(first) = places.first_mut() {
            first.secret.extend(credentials);
        }
        Ok(Keys { file, places, secret, passphrase_file: self.passphrase_file.clone() })
    }
}

impl Keys {
    /// Opens all repositories at once. A failure is only a warning if another one opens.
    pub(super) async fn open_repositories(&self) -> Result<Vec<Backups>> {
        any(join_all(self.places.iter().map(|place| self.open_repository(place))).await)
    }

    async fn open_repository(
        &self,
        RecoveryPlace { location, node, secret }: &RecoveryPlace,
    ) -> Result<Backups> {
        let repository = Repository::new(location, None, secret)
            .context("check --repository, and pass missing keys with --credential KEY=FILE")?;
        let opened = Backups::open(repository, self.file.as_ref().map(|file| file.cluster.clone())).await;
        opened.map_err(|error| {
            let place = match node {
                Some(node) if location.starts_with('/') => {
                    format!("The repository was on the node {node}: copy it here, and pass --repository.")
                }
                Some(node) => format!("If only {node} reaches it, use --export there. If it has moved, pass --repository."),
                None => "If it has moved, pass --repository.".to_owned(),
            };
            anyhow!(
                "failed to open the repository {location}: {error:#}. {place} If its password or credentials have \
                 changed, use a newer recovery file or --credential KEY=FILE"
            )
        })
    }

    /// The repository that `--repository` names for a snapshot file.
    pub(super) fn origin(&self) -> Option<&str> {
        self.places.first().map(|place| place.location.as_str())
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

    /// The values that keep the recovery file valid for the restored cluster, with the repositories that they are for.
    /// Credentials are known to be current only if they have `opened` their repository.
    pub(super) fn secrets_for(&self, source: &Source, opened: &[&str]) -> Vec<(String, Values)> {
        let Some(file) = self.file.as_ref().filter(|file| source.cluster() == Some(&file.cluster)) else {
            return Vec::new();
        };
        let without_passphrase = |place: &RecoveryPlace| {
            let mut values = place.secret.clone();
            values.remove(SNAPSHOT_PASSPHRASE_KEY);
            (place.location.clone(), values)
        };
        let current = self.places.iter().filter(|place| opened.contains(&place.location.as_str()));
        let mut secrets = Vec::from_iter(current.map(without_passphrase));
        // With --passphrase-file, nothing shows that the passphrase in the recovery file is the newer one.
        let passphrase =
            self.secret.get_key_value(SNAPSHOT_PASSPHRASE_KEY).filter(|_| self.passphrase_file.is_none());
        let passphrase = passphrase.map(|(key, value)| Values::from([(key.clone(), value.clone())]));
        secrets.extend(passphrase.map(|values| (file.repository.clone(), values)));
        secrets
    }
}

/// The results that have succeeded, with a warning for each other one. It fails with all causes if none has.
pub(super) fn any<T>(results: Vec<Result<T>>) -> Result<Vec<T>> {
    let (mut values, mut causes) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => causes.push(format!("{error:#}")),
        }
    }
    causes.dedup();
    ensure!(!values.is_empty(), "{}", causes.join("\n"));
    causes.iter().for_each(|cause| errln!("warning: {cause}"));
    Ok(values)
}

async fn open(snapshot: &Path, passphrase: Passphrase) -> Result<Source> {
    let snapshot = snapshot.to_owned();
    spawn_blocking(move || Source::open(&snapshot, &passphrase)).await?
}
