//! The backup Secrets and the BackupConfig, as `litek8s backup init` reads and writes them.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use litek8s_crds::backup::{
    ANNOTATION_RECOVERY_FILE, APPLIED, BackupConfig, NAME, Place, SECRET_NAMESPACE, recovery_file_stamp,
};
use litek8s_daemon::outln;
use serde_json::{Value, json};

use super::place::status_of;
use crate::progress::Meter;
use crate::repository::recovery_file::Values;
use crate::repository::{credentials, jobs};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Objects {
    pub(super) client: Client,
    /// The UID of the namespace `kube-system`.
    pub(super) cluster: String,
    pub(super) config: Option<BackupConfig>,
}

/// A repository with its Secret.
pub(super) struct Stored {
    pub(super) place: Place,
    /// What the Secret has for this repository, if it exists.
    pub(super) values: Option<Values>,
    secret: Option<Secret>,
}

impl Objects {
    pub(super) async fn read(client: &Client) -> Result<Self> {
        let system = Api::<Namespace>::all(client.clone()).get(SECRET_NAMESPACE).await;
        let cluster = system.context("failed to read the namespace kube-system")?.uid().unwrap_or_default();
        let config = match Api::<BackupConfig>::all(client.clone()).list(&ListParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {
                bail!("this cluster cannot run backups: they need litek8s servers")
            }
            configs => configs.context("failed to read the BackupConfig")?.items.pop(),
        };
        Ok(Self { client: client.clone(), cluster, config })
    }

    pub(super) async fn read_secret(&self, place: Place) -> Result<Stored> {
        let name = &place.secret_name;
        let secret = self.secrets().get_opt(name).await;
        let secret =
            secret.with_context(|| format!("failed to read the Secret {SECRET_NAMESPACE}/{name}"))?;
        let values = secret.as_ref().map(|it| credentials::from_secret(&place.repository, it)).transpose()?;
        Ok(Stored { place, values, secret })
    }

    /// Fails if someone else has changed the Secret since it was read.
    pub(super) async fn write_secret(&self, stored: &mut Stored, values: &Values) -> Result<()> {
        let (name, before) = (&stored.place.secret_name, stored.values.clone().unwrap_or_default());
        let mut secret = stored.secret.clone().unwrap_or_default();
        let removed = before.keys().filter(|key| !values.contains_key(*key));
        let changed =
            Vec::from_iter(values.keys().filter(|key| before.get(*key) != values.get(*key)).chain(removed));
        let data = secret.data.get_or_insert_default();
        for key in &changed {
            data.remove(*key);
            data.extend(
                values.get(*key).map(|value| ((*key).clone(), ByteString(value.as_bytes().to_vec()))),
            );
        }
        let keys = Vec::from_iter(changed.iter().map(|key| key.as_str())).join(", ");
        let failure = || format!("failed to write the Secret {SECRET_NAMESPACE}/{name}");
        if stored.secret.is_none() {
            secret.metadata.name = Some(name.clone());
            secret = self.secrets().create(&PostParams::default(), &secret).await.with_context(failure)?;
            outln!("created the Secret {SECRET_NAMESPACE}/{name} with {keys}");
        } else if !changed.is_empty() {
            secret =
                self.secrets().replace(name, &PostParams::default(), &secret).await.with_context(failure)?;
            outln!("updated {keys} in the Secret {SECRET_NAMESPACE}/{name}");
        }
        (stored.values, stored.secret) = (Some(values.clone()), Some(secret));
        Ok(())
    }

    /// Merges `spec` into the BackupConfig, and records that the recovery file was written for `repositories`.
    pub(super) async fn write_config(&self, spec: Value, repositories: &[&Stored]) -> Result<()> {
        let stamp = recovery_file_stamp(repositories.iter().map(|it| {
            let version = it.secret.as_ref().and_then(|secret| secret.metadata.resource_version.as_deref());
            (version.unwrap_or_default(), it.place.repository.as_str())
        }));
        // Untyped, so that the server fills in the defaults of the other fields.
        let resource = ApiResource::erase::<BackupConfig>(&());
        let configs = Api::<DynamicObject>::all_with(self.client.clone(), &resource);
        if self.config.is_some() {
            let patch = json!({"metadata": {"annotations": {ANNOTATION_RECOVERY_FILE: stamp}}, "spec": spec});
            let patched = configs.patch(NAME, &PatchParams::default(), &Patch::Merge(patch)).await;
            let patched = patched.context("failed to update the BackupConfig")?;
            // A server of 0.4.0 drops the field.
            ensure!(
                spec["copy"].is_null() || !patched.data["spec"]["copy"].is_null(),
                "the servers do not know a second repository: upgrade them, and run this again"
            );
            return Ok(());
        }
        let mut config = DynamicObject::new(NAME, &resource).data(json!({"spec": spec}));
        config.data["spec"].as_object_mut().into_iter().for_each(|spec| spec.retain(|_, it| !it.is_null()));
        config.annotations_mut().insert(ANNOTATION_RECOVERY_FILE.to_owned(), stamp);
        configs.create(&PostParams::default(), &config).await.context("failed to create the BackupConfig")?;
        outln!("created the BackupConfig {NAME}, which runs a backup every day at 03:00 UTC");
        Ok(())
    }

    /// Waits until the leader has tried the spec's settings for one of the repositories, and fails with its cause.
    pub(super) async fn await_change(&self, is_copy: bool) -> Result<()> {
        let mut meter = Meter::new();
        loop {
            let config = jobs::retry(|| jobs::config(&self.client)).await?;
            let change = config.current_status().and(status_of(&config, is_copy)).map(|it| &it.change);
            if let Some(change) = change.filter(|change| !change.is_active()) {
                let cause = config.condition(APPLIED).filter(|_| change.failure.is_some());
                return cause.map_or(Ok(()), |it| bail!("{}", it.message));
            }
            meter.show("waiting for the leader to try the settings");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn forget_former(&self) -> Result<()> {
        let former = jobs::config(&self.client).await?.status.unwrap_or_default().former;
        let patch = Patch::Merge(json!({"status": {"former": null}}));
        let configs = Api::<BackupConfig>::all(self.client.clone());
        configs
            .patch_status(NAME, &PatchParams::default(), &patch)
            .await
            .context("failed to update the BackupConfig")?;
        if former.is_empty() {
            outln!("there is no former repository");
        }
        for place in former {
            outln!("the backups in {} are no longer listed; its files are unchanged", place.location());
        }
        Ok(())
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.client.clone(), SECRET_NAMESPACE)
    }
}
