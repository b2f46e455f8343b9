//! Installs the CustomResourceDefinition of BackupConfig. The chart has none, since only this server acts on the kind.

use std::time::Duration;

use litek8s_daemon::backoff::Retry;
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource, ObjectKey};
use serde_json::Value;

use crate::endpoints::internal::Internal;

const GROUP: &str = "apiextensions.k8s.io";
const PLURAL: &str = "customresourcedefinitions";

/// Brings the definition to this release, and creates it again whenever it is deleted.
pub(super) async fn keep(internal: &Internal<'_>) {
    let key = ObjectKey::new(GroupResource::new(GROUP, PLURAL), "", litek8s_crds::backup::DEFINITION);
    let replica = &internal.api.replica;
    let mut changes = replica.changes(&key.resource);
    loop {
        let mut retry = Retry::new(Duration::from_secs(1), Duration::from_secs(60));
        while let Err(status) = apply(internal, &key).await {
            tracing::warn!(error = status.message, "failed to define the kind BackupConfig, retrying");
            tokio::time::sleep(retry.next_delay()).await;
        }
        while replica.view().get(&key).is_some() {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn apply(internal: &Internal<'_>, key: &ObjectKey) -> Result<(), Status> {
    let served = internal.api.registry.get(GROUP, "v1", PLURAL).ok_or_else(Status::unknown_resource)?;
    let wanted: Value =
        serde_saphyr::from_str(litek8s_backup_controller::DEFINITION).map_err(Status::internal)?;
    let Some(stored) = internal.api.replica.view().get(key).cloned() else {
        return internal.create(&served, wanted).await.map(drop);
    };
    let mut stored = served.value(&stored)?;
    if stored["spec"]["versions"] == wanted["spec"]["versions"] {
        return Ok(());
    }
    stored["spec"] = wanted["spec"].clone();
    internal.update(&served, "", stored).await
}
