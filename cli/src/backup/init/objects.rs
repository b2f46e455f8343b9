//! The backup Secret and the BackupConfig, as `litek8s backup init` reads and writes them.

use anyhow::{Context, Result};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use litek8s_crds::backup::{
    ANNOTATION_RECOVERY_FILE, BackupConfig, NAME, SECRET_NAMESPACE, recovery_file_stamp,
};
use litek8s_daemon::outln;
use serde_json::json;

use crate::repository::credentials;
use crate::repository::recovery_file::RecoveryFile;

/// The default of `spec.secretName`.
const SECRET_NAME: &str = "backup";

pub(super) struct Objects {
    /// The UID of the namespace `kube-system`.
    pub(super) cluster: String,
    pub(super) config: Option<BackupConfig>,
    pub(super) secret: Option<Secret>,
    secret_name: String,
}

impl Objects {
    pub(super) async fn read(client: &Client) -> Result<Self> {
        let system = Api::<Namespace>::all(client.clone()).get(SECRET_NAMESPACE).await;
        let cluster = system.context("failed to read the namespace kube-system")?.uid().unwrap_or_default();
        let configs = Api::<BackupConfig>::all(client.clone()).list(&kube::api::ListParams::default()).await;
        let config = match configs {
            Err(kube::Error::Api(status)) if status.code == 404 => {
                anyhow::bail!("this cluster cannot run backups: they need litek8s servers")
            }
            configs => configs.context("failed to read the BackupConfig")?.items.pop(),
        };
        let secret_name = config.as_ref().map_or(SECRET_NAME, |it| &it.spec.secret_name).to_owned();
        let secret = secrets(client).get_opt(&secret_name).await;
        let secret =
            secret.with_context(|| format!("failed to read the Secret {SECRET_NAMESPACE}/{secret_name}"))?;
        Ok(Self { cluster, config, secret, secret_name })
    }

    /// Makes the cluster use what the file has. Fails if someone else has changed the Secret since it was read.
    pub(super) async fn write(&self, client: &Client, file: &RecoveryFile) -> Result<()> {
        let secret = self.write_secret(client, file).await;
        let version = secret
            .with_context(|| format!("failed to write the Secret {SECRET_NAMESPACE}/{}", self.secret_name))?;
        let annotations =
            json!({ANNOTATION_RECOVERY_FILE: recovery_file_stamp([(&*version, &*file.repository)])});
        // Untyped, so that the server fills in the defaults of the other fields.
        let resource = ApiResource::erase::<BackupConfig>(&());
        let configs = Api::<DynamicObject>::all_with(client.clone(), &resource);
        if self.config.is_some() {
            let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
            let patched = configs.patch(NAME, &PatchParams::default(), &patch).await;
            return patched.map(drop).context("failed to update the BackupConfig");
        }
        let mut spec = json!({"repository": file.repository});
        if let Some(node) = &file.node {
            spec["node"] = json!(node);
        }
        let mut config = DynamicObject::new(NAME, &resource).data(json!({"spec": spec}));
        config.metadata.annotations = serde_json::from_value(annotations)?;
        configs.create(&PostParams::default(), &config).await.context("failed to create the BackupConfig")?;
        outln!("created the BackupConfig {NAME}, which runs a backup every day at 03:00 UTC");
        Ok(())
    }

    /// Returns the Secret's `resourceVersion`.
    async fn write_secret(&self, client: &Client, file: &RecoveryFile) -> Result<String> {
        let mut secret = self.secret.clone().unwrap_or_default();
        let stored = credentials::from_secret(&file.repository, &secret)?;
        let changed =
            Vec::from_iter(file.secret.iter().filter(|(key, value)| stored.get(*key) != Some(value)));
        for (key, value) in &changed {
            secret.data.get_or_insert_default().insert((*key).clone(), ByteString(value.as_bytes().to_vec()));
        }
        let (name, options) = (&self.secret_name, PostParams::default());
        let keys = Vec::from_iter(changed.iter().map(|(key, _)| key.as_str())).join(", ");
        if self.secret.is_none() {
            secret.metadata.name = Some(name.clone());
            secret = secrets(client).create(&options, &secret).await?;
            outln!("created the Secret {SECRET_NAMESPACE}/{name} with {keys}");
        } else if !changed.is_empty() {
            secret = secrets(client).replace(name, &options, &secret).await?;
            outln!("updated {keys} in the Secret {SECRET_NAMESPACE}/{name}");
        }
        Ok(secret.resource_version().unwrap_or_default())
    }
}

fn secrets(client: &Client) -> Api<Secret> {
    Api::namespaced(client.clone(), SECRET_NAMESPACE)
}
