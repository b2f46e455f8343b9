//! The node's side of the `local-path` class: it announces its directories, and deletes volumes when the server asks.
//! Both go through annotations of its own Node ([`litek8s_protocol::local_path`]). A volume's directory is made by the
//! first pod that mounts it.

mod mount;
pub(crate) mod pull;
pub(crate) mod report;
pub(crate) mod restore;
mod store;
pub(crate) mod transfer;
mod trash;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use litek8s_client::{Backoff, Client};
use litek8s_protocol::local_path::inventory::{GENERATION_PREFIX, Generation, INVENTORY, Inventory};
use litek8s_protocol::local_path::transfer::Location;
use litek8s_protocol::local_path::{
    DELETE_PREFIX, DELETED, DELETED_PREFIX, DIRECTORY, RESTORE_PREFIX, TRASH,
};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::pod_dir::blocking;
use crate::machine::{self, FileSystem};
use crate::objects::REQUEST_TIMEOUT;
pub(crate) use mount::LocalPath;
pub(crate) use store::{Found, Label, Place, StandbyCopies, Store, check_mounted};

/// How often the folders are examined, with and without trash: a late disk may bring some.
const TRASH_INTERVAL: Duration = Duration::from_secs(10);
const EMPTY_TRASH_INTERVAL: Duration = Duration::from_secs(3600);
/// How soon the Node shows a directory that a person or a disk has brought or taken.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(30);
/// How many deleted volumes the Node names. Older ones come back only for a pod.
const MAX_ANNOUNCED: usize = 256;
/// The free bytes above which no trash is erased early.
const MAX_RESERVE: u64 = 4 << 30;

type Annotations = BTreeMap<String, String>;

/// The default directory of a node's `local-path` volumes. It holds users' data, so no cleanup removes it.
pub fn directory(state_dir: &Path) -> PathBuf {
    Store::new(state_dir, None).folder
}

/// Serves the class in that directory until `shutdown`. `state_dir` is absolute.
pub async fn run(client: Client, state_dir: PathBuf, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(serve(client, Store::new(&state_dir, None))).await;
}

/// Runs until it is dropped.
pub(crate) async fn serve(client: Client, store: Store) {
    let deleted = Notify::new();
    tokio::join!(follow_node(client, &store, &deleted), collect_garbage(&store, &deleted));
}

async fn collect_garbage(store: &Store, deleted: &Notify) {
    loop {
        let store = store.clone();
        let is_left = blocking(move || {
            if let Err(error) = store.adopt() {
                tracing::warn!(%error, retry = true, "failed to record the existing volumes, retrying");
            }
            store.collect_garbage(store.expiry_time(), is_short)
        })
        .await;
        let interval = if is_left { TRASH_INTERVAL } else { EMPTY_TRASH_INTERVAL };
        drop(tokio::time::timeout(interval, deleted.notified()).await);
    }
}

/// Whether a folder's disk has less than twice the reserve that eviction keeps by default.
fn is_short(folder: &Path) -> bool {
    machine::file_system(folder).is_ok_and(|FileSystem { bytes, inodes, .. }| {
        bytes.available < (bytes.capacity / 10).min(MAX_RESERVE) || inodes.available < inodes.capacity / 10
    })
}

async fn follow_node(client: Client, store: &Store, deleted: &Notify) {
    let mut nodes = client.node();
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
    let mut settled = None;
    let mut refresh = tokio::time::interval(INVENTORY_INTERVAL);
    refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let node = nodes.borrow_and_update().clone();
        if let Some(node) = node.filter(|node| settled.as_ref() != Some(node.annotations())) {
            let is_complete = reconcile(&client, &node, store).await;
            if node.annotations().keys().any(|key| key.starts_with(DELETE_PREFIX)) {
                deleted.notify_one();
            }
            if !is_complete {
                // Not cut short by a change of the Node, which our own answer is.
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
            settled = Some(node.annotations().clone());
            backoff.reset();
        }
        tokio::select! {
            changed = nodes.changed() => if changed.is_err() { return },
            () = store::CHANGED.notified() => settled = None,
            _ = refresh.tick() => settled = None,
        }
    }
}

/// Does what the annotations ask, and says whether all of it succeeded.
async fn reconcile(client: &Client, node: &Node, store: &Store) -> bool {
    let (name, observed, store) = (node.name_any(), node.annotations().clone(), store.clone());
    let (changes, complete) = blocking(move || answer(&name, &observed, &store)).await;
    annotate(client, changes).await && complete
}

/// Sets or removes annotations of the own Node, and says whether that succeeded.
pub(crate) async fn annotate(client: &Client, changes: BTreeMap<String, Option<String>>) -> bool {
    if changes.is_empty() {
        return true;
    }
    let patch = Patch::Merge(json!({"metadata": {"annotations": changes}}));
    let (nodes, name, parameters) =
        (Api::<Node>::all(client.kube()), client.node_name(), PatchParams::default());
    let error = match tokio::time::timeout(REQUEST_TIMEOUT, nodes.patch(name, &parameters, &patch)).await {
        Ok(Ok(_)) => return true,
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(error, retry = true, "failed to write the Node's local-path annotations, retrying");
    false
}

/// Deletes and restores the requested volumes. Returns the annotations to set or remove, and whether nothing failed.
fn answer(node: &str, observed: &Annotations, store: &Store) -> (BTreeMap<String, Option<String>>, bool) {
    let mut desired = BTreeMap::from([(DIRECTORY.to_owned(), Some(store.folder.display().to_string()))]);
    let mut complete = true;
    // First, so that no copy is in the trash without the record that it was left.
    let stored: BTreeMap<&str, Generation> = observed
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(GENERATION_PREFIX)?, Generation::parse(value)?)))
        .collect();
    for (volume, generation) in &stored {
        if let Err(error) = store.record_generation(node, volume, generation.clone()) {
            tracing::warn!(volume, %error, retry = true, "failed to record a volume's generation, retrying");
            complete = false;
        }
    }
    for (key, value) in observed {
        let copy = Location::new(node, value);
        if let Some(volume) = key.strip_prefix(DELETE_PREFIX) {
            // Once only: it may have been restored before the server has withdrawn the request.
            let answer = format!("{DELETED_PREFIX}{volume}");
            let result = match observed.get(&answer) {
                Some(answered) if answered == DELETED => Ok(()),
                Some(_) | None => stored
                    .get(volume)
                    .map_or(Ok(()), |stored| store.check_deletable(volume, copy, stored))
                    .and_then(|()| store.delete(volume, Path::new(value)))
                    .map_err(|error| format!("{error:#}")),
            };
            complete &= result.is_ok();
            desired.insert(answer, Some(result.err().unwrap_or(DELETED.to_owned())));
        } else if let Some(volume) = key.strip_prefix(RESTORE_PREFIX) {
            let is_newest = store.generation(node, volume).is_none_or(|newest| newest.location() == copy);
            if is_newest && let Err(error) = store.restore(Path::new(value)) {
                tracing::warn!(
                    volume,
                    error = format!("{error:#}"),
                    retry = true,
                    "failed to restore a volume, retrying"
                );
                complete = false;
            }
        } else if key.starts_with(DELETED_PREFIX) {
            // An answer that has outlived its request.
            desired.entry(key.clone()).or_insert(None);
        }
    }
    let trash: Vec<String> = store.deleted().into_iter().rev().take(MAX_ANNOUNCED).collect();
    desired.insert(TRASH.to_owned(), (!trash.is_empty()).then(|| trash.join(",")));
    let inventory = Some(store.inventory(node)).filter(|it| *it != Inventory::default());
    desired.insert(INVENTORY.to_owned(), inventory.map(|it| json!(it).to_string()));
    desired.retain(|key, value| observed.get(key) != value.as_ref());
    (desired, complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_server_neither_deletes_the_newest_copy_nor_restores_an_older_one() {
        let state = tempfile::tempdir().unwrap();
        let store = Store::new(state.path(), None);
        let path = store.folder.join("pvc-1_ns_data");
        store.open("pvc-1", &path, true).unwrap();
        for (request, generation, exists) in [
            (RESTORE_PREFIX, "2:n1", true),
            (DELETE_PREFIX, "1:n2", true),
            (DELETE_PREFIX, "3:n2", false),
            (RESTORE_PREFIX, "2:n1", false),
            (RESTORE_PREFIX, "4:n1", true),
            (DELETE_PREFIX, "4:n1", false),
        ] {
            let observed = [
                (format!("{request}pvc-1"), path.display().to_string()),
                (format!("{GENERATION_PREFIX}pvc-1"), format!("{generation}:{}", path.display())),
            ];
            answer("n1", &observed.into(), &store);
            assert_eq!(path.exists(), exists, "{request} {generation}");
        }
    }

    #[test]
    fn a_node_announces_its_directory_once_and_withdraws_old_answers() {
        let announced = (DIRECTORY.to_owned(), "/state/storage".to_owned());
        let changes = |observed: &[(String, String)]| {
            answer("n1", &observed.iter().cloned().collect(), &Store::new(Path::new("/state"), None)).0
        };
        assert_eq!(changes(&[]), [(announced.0.clone(), Some(announced.1.clone()))].into());
        let old = format!("{DELETED_PREFIX}pvc-1");
        assert_eq!(changes(&[announced, (old.clone(), DELETED.to_owned())]), [(old, None)].into());
    }

    #[test]
    fn only_the_directory_of_the_named_volume_is_deleted() {
        let state = tempfile::tempdir().unwrap();
        let storage = directory(state.path());
        let others = [
            storage.join("pvc-12_ns_data"),
            state.path().join("pvc-1_ns_data"),
            storage.join(".."),
            storage.clone(),
        ];
        let own = storage.join("pvc-1_ns_data");
        let request = |path: &Path| {
            std::fs::create_dir_all(path.join("rows")).unwrap();
            let observed = [(format!("{DELETE_PREFIX}pvc-1"), path.display().to_string())].into();
            let (changes, complete) = answer("n1", &observed, &Store::new(state.path(), None));
            assert_eq!(changes[&format!("{DELETED_PREFIX}pvc-1")].as_deref() == Some(DELETED), complete);
            (complete, path.join("rows").exists())
        };
        assert_eq!(request(&own), (true, false));
        for path in &others {
            assert_eq!(request(path), (false, true), "{}", path.display());
        }
    }
}
