//! The steps of `litek8s backup init` for one repository: gather its settings, try them, write the file, and put them into
//! force.

use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use litek8s_crds::backup::{PASSWORD_KEY, Place, SNAPSHOT_PASSPHRASE_KEY};
use litek8s_daemon::{errln, outln};
use litek8s_protocol::backup::Task;
use serde_json::json;

use super::merge::Inputs;
use super::objects::{Objects, Stored};
use super::place::{Current, Target};
use super::trial::{Opened, Trial};
use super::{Init, file};
use crate::repository::credentials;
use crate::repository::jobs::{self, Jobs, Runner, Running};
use crate::repository::recovery_file::{RecoveryFile, RecoveryPlace, Values};

pub(super) struct Setup<'a> {
    pub(super) flags: &'a Init,
    pub(super) objects: &'a Objects,
    /// The recovery file that the command has found.
    pub(super) previous: Option<RecoveryFile>,
}

/// The settings that the command is about to put into force.
struct Proposal {
    stored: Stored,
    values: Values,
    earlier_passphrases: Vec<String>,
    /// Whether the password is only that of the first repository, in case the owner has moved its files here.
    is_password_borrowed: bool,
}

impl Setup<'_> {
    pub(super) async fn apply(&self, running: &Running) -> Result<()> {
        let Self { flags, objects, .. } = self;
        let current = Current::of(objects.config.as_ref(), flags.copy);
        let nodes = jobs::nodes(&objects.client).await?;
        let trial = Trial { client: &objects.client, running, nodes: &nodes };
        let only_node = if let [only] = &nodes[..] { only.metadata.name.as_deref() } else { None };
        let target = current.target(flags.repository.as_deref(), flags.node.as_deref(), only_node)?;
        trial.check_node(&target.place, flags.node.is_some())?;
        let mut new = self.gather(target).await?;
        let unchanged = || match &current.working {
            Some(place) => {
                let what = if flags.copy { "copies" } else { "backups" };
                format!("{what} still go to {} as before", place.location())
            }
            None => "nothing was changed".to_owned(),
        };
        let opened = self.try_out(&trial, &current, &mut new).await.with_context(unchanged)?;

        let other = match current.other.clone() {
            Some(place) => Some(objects.read_secret(place).await?),
            None => None,
        };
        let file = match other.as_ref().filter(|_| flags.copy) {
            Some(first) => {
                self.file_in_force(first, Some(recovery_place(&new.stored.place, new.values.clone())))?
            }
            None => {
                let copy = other.as_ref().and_then(|it| Some(recovery_place(&it.place, it.values.clone()?)));
                self.file(&new.stored.place, new.values.clone(), new.earlier_passphrases.clone(), copy)
            }
        };
        file::save(&flags.recovery_file, &file, self.previous.as_ref())?;
        if opened.listing.is_none() && objects.config.is_none() {
            let runner = trial.runner(&new.stored.place, &new.values, &opened.node)?;
            runner.run_anywhere(Task::Open { init: true }, "creating the repository").await?;
            outln!("created the repository {}", file.repository);
        }
        objects.write_secret(&mut new.stored, &new.values).await?;
        self.put_into_force(&current, &new.stored, other.as_ref()).await
    }

    pub(super) async fn remove_copy(&self) -> Result<()> {
        let config = jobs::config(&self.objects.client).await?;
        let copy = config.copy_place().context("there is no second repository")?;
        let first = self.objects.read_secret(config.place()).await?;
        file::save(&self.flags.recovery_file, &self.file_in_force(&first, None)?, self.previous.as_ref())?;
        self.objects.write_config(json!({"copy": null}), &[&first]).await?;
        outln!("backups are no longer copied to {}; its restore points stay listed", copy.location());
        Ok(())
    }

    async fn gather(&self, Target { place, seed }: Target) -> Result<Proposal> {
        let Self { flags, objects, .. } = self;
        let first = match &objects.config {
            Some(config) => objects.read_secret(config.place()).await?.values,
            None => None,
        };
        ensure!(
            !flags.copy || first.is_some(),
            "backups are not on yet: run `litek8s backup init` without --copy first"
        );
        let stored = objects.read_secret(place.clone()).await?;
        let known = match seed.filter(|_| stored.values.is_none()) {
            Some(secret_name) => objects.read_secret(Place { secret_name, ..place.clone() }).await?.values,
            None => stored.values.clone(),
        };
        let inputs = Inputs {
            is_named: flags.repository.is_some() || (known.is_none() && flags.copy),
            stored: known,
            first,
            file: self.previous.clone(),
            environment: credentials::from_environment(&place.repository),
            given: flags.credentials.read()?,
            new_passphrase: flags.new_passphrase,
        };
        if let Some(keys) = inputs.ignored_variables() {
            errln!(
                "warning: {keys} in the environment differ from the Secret, and are not used. To use them, run `litek8s \
                 backup init{} {}`",
                if flags.copy { " --copy" } else { "" },
                place.repository
            );
        }
        let (mut values, earlier_passphrases) = inputs.merge(random_secret)?;
        // The passphrase is only in the first repository's Secret, unless both use the same one.
        if flags.copy && stored.values.as_ref().is_none_or(|it| !it.contains_key(SNAPSHOT_PASSPHRASE_KEY)) {
            values.remove(SNAPSHOT_PASSPHRASE_KEY);
        }
        Ok(Proposal {
            stored,
            values,
            earlier_passphrases,
            is_password_borrowed: inputs.is_password_borrowed(),
        })
    }

    /// Opens the repository, and writes to it if the settings are to replace or to join working ones.
    async fn try_out(&self, trial: &Trial<'_>, current: &Current, new: &mut Proposal) -> Result<Opened> {
        let opened = self.open(trial, current, new).await?;
        let (place, working) = (new.stored.place.clone(), current.working.as_ref());
        if let Some(listing) = &opened.listing {
            outln!("opened the repository {}", place.repository);
            self.check_content(current, &listing.repository_id)?;
            if listing.snapshots.iter().any(|it| it.tags.cluster != self.objects.cluster) {
                outln!(
                    "it also has backups of another cluster; they are left alone, but this cluster can read them"
                );
            }
        } else if new.is_password_borrowed {
            // A machine that was lost may know the old password.
            new.values.insert(PASSWORD_KEY.to_owned(), random_secret()?);
        }
        let of_restic = |values: &Values| {
            Values::from_iter(values.clone().into_iter().filter(|(key, _)| key != SNAPSHOT_PASSPHRASE_KEY))
        };
        let is_same = working == Some(&place)
            && new.stored.values.as_ref().map(of_restic) == Some(of_restic(&new.values));
        if (working.is_none() && !current.is_copy) || (is_same && !self.flags.recreate) {
            return Ok(opened);
        }
        if opened.listing.is_none()
            && !self.flags.recreate
            && working.is_some_and(|it| it.location() == place.location())
        {
            bail!(
                "these settings find no repository at {}; to create a new one, add --recreate",
                place.location()
            );
        }
        if working.into_iter().chain(&current.other).all(|it| it.secret_name != place.secret_name) {
            self.objects.write_secret(&mut new.stored, &new.values).await?;
        }
        let source = self.other_repository(trial.running, current).await;
        trial.runner(&place, &new.values, &opened.node)?.try_writing(source.as_ref()).await?;
        if opened.listing.is_none() {
            outln!("created the repository {}", place.repository);
        }
        Ok(opened)
    }

    async fn open(&self, trial: &Trial<'_>, current: &Current, new: &mut Proposal) -> Result<Opened> {
        let (Self { flags, .. }, place) = (self, &mut new.stored.place);
        let runner = Runner::new(trial.client, trial.running, place.clone(), &new.values);
        let runner =
            runner.context("check the repository, and pass missing keys with --credential KEY=FILE")?;
        let is_in_force = current.working.as_ref() == Some(place);
        let is_settled = flags.repository.is_none() && (is_in_force || place.node.is_some());
        if flags.node.is_none() && !is_settled && !place.repository.starts_with('/') {
            return trial.search(place, &new.values).await;
        }
        let node = match place.node.clone().filter(|_| !is_in_force) {
            Some(node) => node,
            None => runner.preferring(current.node.clone()).choose_node().await?,
        };
        trial.open(place, &new.values, &node).await
    }

    fn check_content(&self, current: &Current, repository_id: &str) -> Result<()> {
        let other = self.objects.config.as_ref().and_then(|it| super::place::status_of(it, !current.is_copy));
        match other.filter(|other| other.repository_id == repository_id) {
            Some(other) => bail!(
                "this is the repository at {}, or was made by copying its files: choose an empty location",
                other.location
            ),
            None => Ok(()),
        }
    }

    /// The repository from which a new one takes its chunker parameters, if it can be opened.
    async fn other_repository(&self, running: &Running, current: &Current) -> Option<Runner> {
        let other = current.other.as_ref()?;
        let is_open = |it: &Runner| {
            it.status
                .as_ref()
                .is_some_and(|status| !status.repository_id.is_empty() && status.why_closed().is_none())
        };
        let runners = Jobs::new(self.objects.client.clone(), running.clone()).await.ok()?.runners;
        runners.into_iter().find(|it| it.place == *other && is_open(it))
    }

    async fn put_into_force(&self, current: &Current, new: &Stored, other: Option<&Stored>) -> Result<()> {
        let Place { repository, node, secret_name } = &new.place;
        let mut spec = json!({"repository": repository, "node": node, "secretName": secret_name});
        let mut repositories = Vec::from_iter([new].into_iter().chain(other));
        if current.is_copy {
            spec = json!({"copy": spec});
            repositories.reverse();
        }
        self.objects.write_config(spec, &repositories).await?;
        let Some(old) = current.working.as_ref().filter(|old| **old != new.place) else { return Ok(()) };
        self.objects.await_change(current.is_copy).await.with_context(|| {
            format!(
                "the cluster keeps trying the new settings, and needs the previous recovery file until they work. To go \
                 back, run `litek8s backup init{} {}{}`",
                if current.is_copy { " --copy" } else { "" },
                old.repository,
                old.node.as_ref().map(|node| format!(" --node {node}")).unwrap_or_default()
            )
        })?;
        let through =
            node.as_ref().filter(|_| !repository.starts_with('/')).map(|node| format!(" through {node}"));
        let what = if current.is_copy { "copies" } else { "backups" };
        outln!("{what} now go to {}{}", new.place.location(), through.unwrap_or_default());
        Ok(())
    }

    /// The file for a first repository that the command leaves as it is.
    fn file_in_force(&self, first: &Stored, copy: Option<RecoveryPlace>) -> Result<RecoveryFile> {
        let secret =
            first.values.clone().context("the first repository has no Secret: run `litek8s backup init`")?;
        let inputs = Inputs { file: self.previous.clone(), ..Inputs::default() };
        let earlier = inputs.earlier_passphrases(&secret);
        Ok(self.file(&first.place, secret, earlier, copy))
    }

    fn file(
        &self,
        first: &Place,
        secret: Values,
        earlier: Vec<String>,
        copy: Option<RecoveryPlace>,
    ) -> RecoveryFile {
        RecoveryFile {
            cluster: self.objects.cluster.clone(),
            repository: first.repository.clone(),
            node: first.node.clone(),
            secret,
            earlier_passphrases: earlier,
            copy,
        }
    }
}

fn recovery_place(place: &Place, mut secret: Values) -> RecoveryPlace {
    secret.remove(SNAPSHOT_PASSPHRASE_KEY);
    RecoveryPlace { location: place.repository.clone(), node: place.node.clone(), secret }
}

/// 192 random bits.
fn random_secret() -> Result<String> {
    let mut bytes = [0; 24];
    aws_lc_rs::rand::fill(&mut bytes).ok().context("failed to get random bytes")?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}
