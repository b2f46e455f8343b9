//! The node's side of the `local-path` class: it announces its directory, and deletes volumes when the server asks.
//! Both go through annotations of its own Node ([`litek8s_podspec::local_path`]). A volume's directory is made by the
//! first pod that mounts it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use litek8s_client::{Backoff, Client};
use litek8s_podspec::local_path::{DELETE_PREFIX, DELETED, DELETED_PREFIX, DIRECTORY};
use litek8s_volume::remove::{self, Mounts};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::pod_dir::blocking;
use crate::objects::REQUEST_TIMEOUT;

type Annotations = BTreeMap<String, String>;

/// The directory of a node's `local-path` volumes. It holds users' data, so no cleanup removes it.
pub fn directory(state_dir: &Path) -> PathBuf {
    state_dir.join("storage")
}

/// Serves the class until `shutdown`. `state_dir` is absolute.
pub async fn run(client: Client, state_dir: PathBuf, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(serve(client, directory(&state_dir))).await;
}

async fn serve(client: Client, storage: PathBuf) {
    let mut nodes = client.node();
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
    let mut settled = None;
    loop {
        let node = nodes.borrow_and_update().clone();
        if let Some(node) = node.filter(|node| settled.as_ref() != Some(node.annotations())) {
            if !reconcile(&client, &node, &storage).await {
                // Not cut short by a change of the Node, which our own answer is.
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
            settled = Some(node.annotations().clone());
            backoff.reset();
        }
        if nodes.changed().await.is_err() {
            return;
        }
    }
}

/// Does what the annotations ask, and says whether all of it succeeded.
async fn reconcile(client: &Client, node: &Node, storage: &Path) -> bool {
    let (observed, storage) = (node.annotations().clone(), storage.to_owned());
    let (changes, complete) = blocking(move || answer(&observed, &storage)).await;
    if changes.is_empty() {
        return complete;
    }
    let patch = Patch::Merge(json!({"metadata": {"annotations": changes}}));
    let (nodes, name, parameters) =
        (Api::<Node>::all(client.kube()), node.name_any(), PatchParams::default());
    let error = match tokio::time::timeout(REQUEST_TIMEOUT, nodes.patch(&name, &parameters, &patch)).await {
        Ok(Ok(_)) => return complete,
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(error, "failed to write the Node's local-path annotations, retrying");
    false
}

/// Deletes the requested volumes. Returns the annotations to set or remove, and whether no deletion failed.
fn answer(observed: &Annotations, storage: &Path) -> (BTreeMap<String, Option<String>>, bool) {
    let mut desired = BTreeMap::from([(DIRECTORY.to_owned(), Some(storage.display().to_string()))]);
    let mut complete = true;
    for (key, value) in observed {
        if let Some(volume) = key.strip_prefix(DELETE_PREFIX) {
            let result = delete(storage, volume, Path::new(value));
            complete &= result.is_ok();
            desired.insert(
                format!("{DELETED_PREFIX}{volume}"),
                Some(result.err().unwrap_or(DELETED.to_owned())),
            );
        } else if key.starts_with(DELETED_PREFIX) {
            // An answer that has outlived its request.
            desired.entry(key.clone()).or_insert(None);
        }
    }
    desired.retain(|key, value| observed.get(key) != value.as_ref());
    (desired, complete)
}

fn delete(storage: &Path, volume: &str, path: &Path) -> Result<(), String> {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if path.parent() != Some(storage) || name.split('_').next() != Some(volume) {
        return Err(format!("{} is not the directory of {volume} in {}", path.display(), storage.display()));
    }
    remove::tree(path, Mounts::Refuse).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_announces_its_directory_once_and_withdraws_old_answers() {
        let announced = (DIRECTORY.to_owned(), "/state/storage".to_owned());
        let changes = |observed: &[(String, String)]| {
            answer(&observed.iter().cloned().collect(), Path::new("/state/storage")).0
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
            let (changes, complete) = answer(&observed, &storage);
            assert_eq!(changes[&format!("{DELETED_PREFIX}pvc-1")].as_deref() == Some(DELETED), complete);
            (complete, path.join("rows").exists())
        };
        assert_eq!(request(&own), (true, false));
        for path in &others {
            assert_eq!(request(path), (false, true), "{}", path.display());
        }
    }
}
