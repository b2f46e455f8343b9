//! Finds the backup that has a namespace, and takes the namespace's objects out of its cluster snapshot.
//!
//! A node passes the snapshot on as the repository has it, encrypted. It is decrypted only in this process's memory, so no
//! node and no file gets a Secret or a key.

use std::fs::File;
use std::io::{Seek, Write};

use anyhow::{Context, Result, anyhow, bail, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use litek8s_cluster::passphrase::Passphrase;
use litek8s_cluster::snapshot::Source;
use litek8s_crds::backup::SECRET_NAMESPACE;
use litek8s_daemon::errln;
use litek8s_protocol::backup::Snapshot;
use litek8s_protocol::backup::files::{Action, Event, Origin, Request};
use litek8s_protocol::backup::snapshot::SERVER_PATH;
use tokio::task::spawn_blocking;

use super::object::Saved;
use crate::progress::{self, Meter};
use crate::repository::catalog::{Catalog, Choice, describe};
use crate::repository::credentials;
use crate::repository::jobs::Jobs;
use crate::repository::recovery_file::{RecoveryFile, passphrase_in};
use crate::restore::files::Answer;

/// How many backups are searched for a deleted namespace. Each one is a download.
const MAX_SEARCHED: usize = 30;

pub(super) struct Search<'a> {
    pub(super) jobs: &'a Jobs,
    pub(super) catalog: &'a Catalog,
    pub(super) namespace: &'a str,
    /// Has the passphrases of older backups.
    pub(super) recovery_file: Option<RecoveryFile>,
}

impl<'a> Search<'a> {
    /// The newest backup that `choice` allows and that has the namespace, with the namespace's objects.
    pub(super) async fn run(&self, choice: &Choice) -> Result<(&'a Snapshot, Vec<Saved>)> {
        let mut backups = self.catalog.candidates(choice)?;
        backups.retain(|it| it.tags.server);
        choice.check_dates(&backups)?;
        ensure!(
            !backups.is_empty(),
            "there is no such backup of the cluster's objects: see `litek8s backup list`"
        );
        let passphrases = self.passphrases().await?;
        for backup in backups.iter().rev().take(MAX_SEARCHED) {
            errln!("reading the {}", describe(backup));
            let objects = self.read(backup, &passphrases).await.with_context(|| {
                format!(
                    "nothing was changed: failed to read backup {:.8}; --at selects an earlier one",
                    backup.id
                )
            })?;
            let is_live =
                |it: &Saved| it.is("Namespace") && it.json["metadata"]["deletionTimestamp"].is_null();
            if objects.iter().any(is_live) {
                return Ok((backup, objects));
            }
        }
        let advice = if backups.len() > MAX_SEARCHED { "; pass --at to search earlier ones" } else { "" };
        bail!("none of these backups has the namespace {}{advice}", self.namespace)
    }

    async fn passphrases(&self) -> Result<Vec<String>> {
        let place = self.jobs.config.place();
        let secret = Api::<Secret>::namespaced(self.jobs.client.clone(), SECRET_NAMESPACE)
            .get(&place.secret_name)
            .await;
        let values = credentials::from_secret(
            &place.repository,
            &secret.context("failed to read the backup Secret")?,
        )?;
        let mut passphrases = Vec::from_iter(passphrase_in(&values).cloned());
        if let Some(file) = &self.recovery_file {
            passphrases
                .extend(passphrase_in(&file.secret).into_iter().chain(&file.earlier_passphrases).cloned());
        }
        passphrases.dedup();
        Ok(passphrases)
    }

    async fn download(&self, backup: &Snapshot, to: &mut File) -> Result<()> {
        let (directory, name) = SERVER_PATH.rsplit_once('/').unwrap_or_default();
        let node = self.jobs.node_for(&backup.id).await?;
        let stored = self.jobs.stored(&node, backup.id.clone(), directory.to_owned()).await?;
        let request = Request::new(Origin::Backup(stored), vec![name.to_owned()], Action::Download);
        let (mut answer, mut meter) = (Answer::of(&self.jobs.client, &node, &request).await?, Meter::new());
        while let Some(event) = answer.next().await? {
            if let Event::Entry(_) = event {
                // The node starts again after it has met damage.
                to.set_len(0).and_then(|()| to.rewind())?;
            } else if let Event::Data(_) = event {
                to.write_all(&answer.data).context("failed to write a temporary file")?;
                ensure!(
                    to.stream_position()? <= backup.tags.bytes,
                    "{node} has sent more than the backup's size"
                );
            }
            meter.show(&progress::describe("downloading", "", to.stream_position()?, backup.tags.bytes));
        }
        ensure!(answer.summary.missing.is_empty(), "it is damaged");
        Ok(())
    }

    async fn read(&self, backup: &Snapshot, passphrases: &[String]) -> Result<Vec<Saved>> {
        let mut file = tempfile::NamedTempFile::new().context("failed to create a temporary file")?;
        self.download(backup, file.as_file_mut()).await?;
        let (namespace, passphrases) = (self.namespace.to_owned(), passphrases.to_vec());
        spawn_blocking(move || {
            let mut opened = Err(anyhow!("the backup Secret has no password"));
            for passphrase in passphrases {
                opened =
                    opened.or_else(|_| Source::open(file.path(), &Passphrase::new(passphrase.as_bytes())?));
            }
            let source = opened.map_err(|error| {
                anyhow!(
                    "{}. If the passphrase has changed since this backup, pass --recovery-file",
                    error.root_cause()
                )
            })?;
            source
                .objects_of(&namespace)
                .map(|(plural, json)| {
                    Saved::new(plural, serde_json::from_slice(json)?)
                        .context("an object has no apiVersion or kind")
                })
                .collect()
        })
        .await?
    }
}
