//! Installs the CustomResourceDefinitions that the chart lacks, since only this server and its nodes act on their kinds.

use std::sync::Arc;
use std::time::Duration;

use litek8s_daemon::backoff::Retry;
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource, ObjectKey};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::endpoints::internal::{CONTROLLER_MANAGER, Internal, controller_user};

const GROUP: &str = "apiextensions.k8s.io";
const PLURAL: &str = "customresourcedefinitions";

struct Bundled {
    name: &'static str,
    manifest: &'static str,
    /// Edits the stored definition, given the manifest. Returns whether it has changed it.
    update: fn(&mut Value, &Value) -> bool,
}

const BACKUP_CONFIG: Bundled = Bundled {
    name: litek8s_crds::backup::DEFINITION,
    manifest: litek8s_workloads::backups::DEFINITION,
    update: upgrade,
};

const NOTIFICATION: Bundled = Bundled {
    name: litek8s_crds::notification::DEFINITION,
    manifest: include_str!("bundled_definitions/notifications.yaml"),
    update: upgrade,
};

const NETWORK_ATTACHMENT: Bundled = Bundled {
    name: "network-attachment-definitions.k8s.cni.cncf.io",
    manifest: include_str!("bundled_definitions/network-attachment-definitions.yaml"),
    update: disown,
};

/// Runs until `over`.
pub(crate) async fn run(api: Arc<Api>, term: u64, over: CancellationToken) {
    // A server that another program embeds starts without definitions.
    if !api.controllers.backups {
        return over.cancelled().await;
    }
    let user = controller_user("definition-controller");
    let internal = Internal { api: &api, user: &user, manager: CONTROLLER_MANAGER, term };
    tokio::select! {
        () = over.cancelled() => {}
        () = keep(&internal, &BACKUP_CONFIG) => {}
        () = keep(&internal, &NOTIFICATION) => {}
        () = keep(&internal, &NETWORK_ATTACHMENT) => {}
    }
}

/// Installs a definition, and again whenever it is deleted.
async fn keep(internal: &Internal<'_>, bundled: &Bundled) {
    let key = ObjectKey::new(GroupResource::new(GROUP, PLURAL), "", bundled.name);
    let replica = &internal.api.replica;
    let mut changes = replica.changes(&key.resource);
    loop {
        let mut retry = Retry::new(Duration::from_secs(1), Duration::from_secs(60));
        while let Err(status) = apply(internal, &key, bundled).await {
            tracing::warn!(
                name = bundled.name,
                error = status.message,
                retry = true,
                "failed to install a definition, retrying"
            );
            tokio::time::sleep(retry.next_delay()).await;
        }
        while replica.view().get(&key).is_some() {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn apply(internal: &Internal<'_>, key: &ObjectKey, bundled: &Bundled) -> Result<(), Status> {
    let served = internal.api.registry.get(GROUP, "v1", PLURAL).ok_or_else(Status::unknown_resource)?;
    let wanted: Value = serde_saphyr::from_str(bundled.manifest).map_err(Status::internal)?;
    let stored = internal.api.replica.view().get(key).cloned();
    let stored = match stored {
        Some(stored) => stored,
        None => internal.create(&served, wanted.clone()).await?,
    };
    if !(bundled.update)(&mut served.value(&stored)?, &wanted) {
        return Ok(());
    }
    let edit = |present: &Value| {
        let mut edited = present.clone();
        (bundled.update)(&mut edited, &wanted);
        Ok(edited)
    };
    internal.edit(&served, key, "", edit).await
}

/// Brings a kind of ours to this release.
fn upgrade(stored: &mut Value, wanted: &Value) -> bool {
    let differs = stored["spec"]["versions"] != wanted["spec"]["versions"];
    stored["spec"] = wanted["spec"].clone();
    differs
}

/// Leaves the spec of another project's kind without a field manager, so that its own manifest applies without a conflict.
fn disown(stored: &mut Value, _: &Value) -> bool {
    let managers = stored.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut);
    let ours = managers.into_iter().flatten().filter(|entry| entry["manager"] == CONTROLLER_MANAGER);
    ours.filter_map(|entry| entry.get_mut("fieldsV1")?.as_object_mut())
        .any(|fields| fields.remove("f:spec").is_some())
}
