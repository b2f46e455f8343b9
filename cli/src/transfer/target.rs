//! Where on its new node a volume goes.

use anyhow::{Context, Result, anyhow, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::client::Body;
use kube::{Api, Client, ResourceExt};
use litek8s_protocol::local_path::config::{self, Config};
use litek8s_protocol::local_path::{self, transfer};

use super::volume::Volume;
use crate::agent;
use crate::bind::{self, Claim};

/// The volume's entry on `node`, which has confirmed that nothing is there, and that it has room.
pub(super) async fn choose(
    client: &Client,
    volume: &Volume,
    claim: &Claim,
    node: &str,
    folder: Option<&str>,
) -> Result<String> {
    let found = bind::node(client, node).await?;
    let own = found
        .annotations()
        .get(local_path::DIRECTORY)
        .with_context(|| format!("{node} does not run pods"))?;
    let folder = match folder {
        Some(folder) => folder.to_owned(),
        None => default_folder(client, volume.class().unwrap_or(local_path::CLASS), node, own).await?,
    };
    ensure!(local_path::is_absolute(&folder), "{folder:?} must be an absolute path without `..`");
    let entry = local_path::entry(&folder, &volume.name, &claim.namespace, &claim.name);
    let directory = volume.directory_at(&entry);
    let source = volume.location();
    let size = agent::stat(client, source.node, &volume.directory_at(source.path), true).await?;
    let [bytes, inodes] = [size.bytes, size.inodes].map(|count| count.to_string());
    let query = [
        ("volume", &*volume.name),
        ("path", &*entry),
        ("directory", &*directory),
        ("bytes", &*bytes),
        ("inodes", &*inodes),
    ];
    let checked = agent::post(client, node, transfer::CHECK_PATH, &query, Body::empty()).await;
    checked.with_context(|| format!("{node} cannot take the volume"))?;
    Ok(entry)
}

/// The first folder that a new volume of the class could get.
pub(crate) async fn default_folder(client: &Client, class: &str, node: &str, own: &str) -> Result<String> {
    let found = Api::<StorageClass>::all(client.clone()).get_opt(class).await?;
    let node_path =
        found.and_then(|class| class.parameters?.remove("nodePath")).filter(|path| !path.is_empty());
    let mut map = None;
    for namespace in config::NAMESPACES {
        map = map.or(Api::<ConfigMap>::namespaced(client.clone(), namespace).get_opt(config::NAME).await?);
    }
    let config = map.map(Config::new).unwrap_or_default();
    let folders = config.folders(class, node_path.as_deref(), node, own);
    Ok(folders.map_err(|cause| anyhow!("{cause}: give --folder"))?[0].to_owned())
}
