//! Joins the PersistentVolumes with the directories that their nodes report.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_client::local_volumes::Directory;
use litek8s_podspec::local_path;
use serde::Serialize;

/// Longer than a node takes to measure its volumes.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What a node has of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) enum Data {
    Present,
    Trash,
    /// It was there before.
    Missing,
    /// The node has never mounted it.
    Unused,
    /// The node does not answer.
    Unknown,
}

/// A PersistentVolume, a directory, or both.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Volume {
    pub(crate) name: String,
    pub(crate) node: String,
    pub(crate) path: PathBuf,
    /// `NAMESPACE/NAME` of its present or last claim.
    pub(crate) claim: Option<String>,
    /// `None` without a PersistentVolume.
    pub(crate) phase: Option<String>,
    pub(crate) data: Data,
    pub(crate) expires: Option<Time>,
    pub(crate) used_bytes: Option<u64>,
    pub(crate) available_bytes: Option<u64>,
}

/// All volumes, by the nodes' reports at `report`. A node that does not answer is named on standard error.
pub(crate) async fn read(client: &Client, report: &str) -> Result<Vec<Volume>> {
    let nodes =
        litek8s_client::list::<Node>(client, Selector::all()).await.context("failed to list the nodes")?;
    let names: Vec<String> = nodes
        .iter()
        .filter(|node| node.annotations().contains_key(local_path::DIRECTORY))
        .map(Node::name_any)
        .collect();
    let answers = join_all(names.iter().map(|node| directories(client, node, report))).await;
    let mut reports = BTreeMap::new();
    for (node, answer) in names.into_iter().zip(answers) {
        match answer {
            Ok(directories) => drop(reports.insert(node, directories)),
            Err(error) => eprintln!("warning: {error:#}"),
        }
    }
    // After the nodes, so that a volume which is made meanwhile is no orphan.
    let objects =
        litek8s_client::list(client, Selector::all()).await.context("failed to list the volumes")?;
    Ok(join(&objects, reports))
}

pub(crate) async fn directories(client: &Client, node: &str, report: &str) -> Result<Vec<Directory>> {
    let request = http::Request::get(format!("/api/v1/nodes/{node}/proxy/{report}")).body(Vec::new())?;
    let answer = match tokio::time::timeout(TIMEOUT, client.request(request)).await {
        Ok(Err(kube::Error::Api(status))) if status.code == 404 => {
            Err(anyhow!("its agent is older than 0.2.0"))
        }
        Ok(answer) => answer.map_err(Into::into),
        Err(_) => Err(anyhow!("no answer within {} s", TIMEOUT.as_secs())),
    };
    answer.map_err(|error| {
        let cause = format!("{error:#}");
        anyhow!("failed to list the volumes of {node}: {}", litek8s_daemon::message::readable(&cause))
    })
}

fn join(objects: &[PersistentVolume], reports: BTreeMap<String, Vec<Directory>>) -> Vec<Volume> {
    let mut volumes: Vec<Volume> = objects.iter().filter_map(Volume::of_object).collect();
    for (node, directories) in reports {
        volumes.iter_mut().filter(|volume| volume.node == node).for_each(|volume| volume.data = Data::Unused);
        for directory in directories {
            let is_same = |volume: &Volume| volume.node == node && volume.path == directory.path;
            if directory.location.is_some() && !volumes.iter().any(is_same) {
                volumes.push(Volume::orphan(&node, &directory));
            }
            volumes.iter_mut().filter(|volume| is_same(volume)).for_each(|volume| volume.observe(&directory));
        }
    }
    volumes.sort_by(|a, b| (&a.claim, &a.name).cmp(&(&b.claim, &b.name)));
    volumes
}

impl Volume {
    fn new(name: String, node: &str, path: PathBuf, claim: Option<String>) -> Self {
        let (node, data) = (node.to_owned(), Data::Unknown);
        Self {
            name,
            node,
            path,
            claim,
            phase: None,
            data,
            expires: None,
            used_bytes: None,
            available_bytes: None,
        }
    }

    fn of_object(object: &PersistentVolume) -> Option<Self> {
        let (spec, node) = (object.spec.as_ref()?, object.annotations().get(local_path::NODE)?);
        let claim = spec.claim_ref.as_ref();
        let claim =
            claim.and_then(|claim| Some(format!("{}/{}", claim.namespace.as_ref()?, claim.name.as_ref()?)));
        let phase =
            object.status.as_ref().and_then(|status| status.phase.clone()).or(Some("Pending".to_owned()));
        Some(Self {
            phase,
            ..Self::new(object.name_any(), node, spec.local.as_ref()?.path.clone().into(), claim)
        })
    }

    fn orphan(node: &str, directory: &Directory) -> Self {
        let file_name = directory.path.file_name().unwrap_or_default().to_string_lossy();
        let claim = file_name
            .strip_prefix(&format!("{}_", directory.volume))
            .map(|claim| claim.replacen('_', "/", 1));
        Self::new(directory.volume.clone(), node, directory.path.clone(), claim)
    }

    fn observe(&mut self, directory: &Directory) {
        self.data = match (&directory.location, &directory.expires) {
            (None, _) => Data::Missing,
            (Some(_), None) => Data::Present,
            (Some(_), Some(_)) => Data::Trash,
        };
        self.expires.clone_from(&directory.expires);
        (self.used_bytes, self.available_bytes) = (directory.used_bytes, directory.available_bytes);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn data_is_only_what_its_own_node_reports() {
        let objects = [("a", "n1"), ("b", "n1"), ("c", "n1"), ("d", "silent")].map(|(name, node)| {
            let metadata = json!({"name": name, "annotations": {local_path::NODE: node}});
            from_value(json!({"metadata": metadata, "spec": {"local": {"path": format!("/{name}")}}}))
                .unwrap()
        });
        let reports = json!({"n1": [
            {"volume": "a", "path": "/a", "location": "/a"},
            {"volume": "b", "path": "/b"},
            {"volume": "d", "path": "/d"},
            {"volume": "pvc-1", "path": "/pvc-1_ns_data", "location": "/t", "expires": "2030-01-01T00:00:00Z"},
        ]});
        let volumes = join(&objects, from_value(reports).unwrap());
        let data: Vec<Data> = volumes.iter().map(|volume| volume.data).collect();
        assert_eq!(data, [Data::Present, Data::Missing, Data::Unused, Data::Unknown, Data::Trash]);
        assert_eq!((volumes[4].claim.as_deref(), &volumes[4].phase), (Some("ns/data"), &None));
    }
}
