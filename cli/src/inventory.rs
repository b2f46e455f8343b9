//! Joins the PersistentVolumes with the directories that their nodes report.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::{Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_client::local_volumes::Directory;
use litek8s_daemon::errln;
use litek8s_doctor::inspect::{Divergence, Standby};
use litek8s_podspec::quantity;
use litek8s_protocol::local_path::inventory::Generation;
use litek8s_protocol::local_path::{self, transfer};
use serde::Serialize;

use crate::agent;
use crate::generations::{Generations, Reports};

/// What a node has of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) enum Data {
    Present,
    Trash,
    /// It was there before.
    Missing,
    /// No pod has ever mounted it.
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
    /// Where `path` leads, for a volume of a `pathPattern`.
    pub(crate) directory: Option<PathBuf>,
    /// The node of an unfinished move.
    pub(crate) moving_to: Option<String>,
    /// `NAMESPACE/NAME` of its present or last claim.
    pub(crate) claim: Option<String>,
    /// `None` without a PersistentVolume.
    pub(crate) phase: Option<String>,
    pub(crate) data: Data,
    /// Whether the volume has a newer copy elsewhere.
    pub(crate) superseded: bool,
    /// What has replaced such a copy without having all of its writes.
    pub(crate) diverged: Option<Divergence>,
    pub(crate) standby: Option<Standby>,
    /// The volume's highest generation that any node knows of.
    #[serde(skip)]
    pub(crate) newest: Option<Generation>,
    /// See [`Generations::is_idle_restore`].
    #[serde(skip)]
    pub(crate) is_idle_restore: bool,
    /// Whether it has had a directory, if its PersistentVolume says.
    #[serde(skip)]
    pub(crate) had_data: Option<bool>,
    pub(crate) expires: Option<Time>,
    pub(crate) used_bytes: Option<u64>,
    /// The size that its claim has asked for, which is not enforced.
    pub(crate) capacity_bytes: Option<u64>,
    pub(crate) available_bytes: Option<u64>,
}

/// All volumes, by the nodes' reports at `report`.
pub(crate) async fn read(client: &Client, report: &str) -> Result<Vec<Volume>> {
    let (nodes, reports) = reports(client, report).await?;
    from_reports(client, &nodes, reports).await
}

/// All nodes, and their reports at `report`. A node that does not answer is named on standard error.
pub(crate) async fn reports(client: &Client, report: &str) -> Result<(Vec<Node>, Reports)> {
    let nodes =
        litek8s_client::list::<Node>(client, Selector::all()).await.context("failed to list the nodes")?;
    let names: Vec<String> = with_volumes(&nodes).collect();
    let answers = join_all(names.iter().map(|node| directories(client, node, report))).await;
    let mut reports = BTreeMap::new();
    for (node, answer) in names.into_iter().zip(answers) {
        match answer {
            Ok(directories) => drop(reports.insert(node, directories)),
            Err(error) => errln!("warning: {error:#}"),
        }
    }
    Ok((nodes, reports))
}

/// The nodes that may have volumes and have not answered.
pub(crate) fn silent(nodes: &[Node], reports: &Reports) -> Vec<String> {
    with_volumes(nodes).filter(|name| !reports.contains_key(name)).collect()
}

/// The names of the nodes that may have volumes.
pub(crate) fn with_volumes(nodes: &[Node]) -> impl Iterator<Item = String> {
    nodes.iter().filter(|node| node.annotations().contains_key(local_path::DIRECTORY)).map(Node::name_any)
}

/// All volumes, given the directories of each node that has answered.
pub(crate) async fn from_reports(client: &Client, nodes: &[Node], reports: Reports) -> Result<Vec<Volume>> {
    // After the nodes, so that a volume which is made meanwhile is no orphan.
    let objects =
        litek8s_client::list(client, Selector::all()).await.context("failed to list the volumes")?;
    let generations = Generations::of(nodes, &reports);
    let mut volumes = join(&objects, reports, &generations);
    for volume in &mut volumes {
        let path = volume.path.to_string_lossy();
        let target = Some(generations.resolve(&volume.node, &path)).filter(|target| *target != path);
        volume.directory = volume.directory.take().or(target.map(PathBuf::from));
        volume.newest = generations.newest(&volume.name).cloned();
        volume.is_idle_restore = generations.is_idle_restore(&volume.node, &path);
        // The nodes learn of a generation after the server.
        let object = objects.iter().find(|it| it.metadata.name.as_ref() == Some(&volume.name));
        let (stored, copy) = (object.and_then(generation_of), transfer::Location::new(&volume.node, &path));
        let newest = stored.iter().chain(&volume.newest).max_by_key(|it| it.number);
        volume.superseded = newest.is_some_and(|it| it.number > 0 && it.location() != copy);
        let is_left = volume.superseded && volume.data == Data::Present && !volume.is_idle_restore;
        volume.diverged = object.filter(|_| is_left).and_then(|it| Divergence::of(it, copy));
    }
    Ok(volumes)
}

/// [`Volume::newest`] of the volume with this name.
pub(crate) fn newest<'a>(all: &'a [Volume], name: &str) -> Option<&'a Generation> {
    all.iter().find(|it| it.name == name)?.newest.as_ref()
}

pub(crate) fn generation_of(volume: &PersistentVolume) -> Option<Generation> {
    Generation::of(volume.annotations(), &volume.spec.as_ref()?.local.as_ref()?.path)
}

pub(crate) async fn directories(client: &Client, node: &str, report: &str) -> Result<Vec<Directory>> {
    agent::get(client, node, report).await.with_context(|| format!("failed to list the volumes of {node}"))
}

/// `NAMESPACE/NAME` of a volume's present or last claim.
pub(crate) fn claim_of(volume: &PersistentVolume) -> Option<String> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(format!("{}/{}", claim.namespace.as_ref()?, claim.name.as_ref()?))
}

/// The size of a volume that has, or has had, a claim. One that waits for a claim has only a placeholder.
pub(crate) fn capacity_of(volume: &PersistentVolume) -> Option<u64> {
    let spec =
        volume.spec.as_ref().filter(|spec| spec.claim_ref.as_ref().is_none_or(|it| it.uid.is_some()))?;
    u64::try_from(quantity::units(spec.capacity.as_ref()?.get("storage")?)).ok()
}

/// Whether a volume's standby has become the volume without its PersistentVolume knowing, because the server was restored.
fn has_standby_taken_over(object: &PersistentVolume, standby: &Standby, generations: &Generations) -> bool {
    let newest = generations.newest(&object.name_any());
    newest.zip(generation_of(object)).is_some_and(|(newest, stored)| {
        newest.supersedes(&stored) && standby.location() == Some(newest.location())
    })
}

fn join(objects: &[PersistentVolume], reports: Reports, generations: &Generations) -> Vec<Volume> {
    let of_object = |object: &PersistentVolume| {
        let mut volume = Volume::of_object(object)?;
        volume.standby = volume.standby.take().filter(|it| !has_standby_taken_over(object, it, generations));
        Some(volume)
    };
    let mut volumes: Vec<Volume> = objects.iter().filter_map(of_object).collect();
    for (node, directories) in reports {
        for volume in volumes.iter_mut().filter(|volume| volume.node == node) {
            volume.data = if volume.had_data == Some(true) { Data::Missing } else { Data::Unused };
        }
        for directory in directories {
            let is_same = |volume: &Volume| volume.node == node && volume.path == directory.path;
            // A standby has a name just before a switch, and the directory that a handover has left is about to become one.
            let is_standby = |volume: &Volume| {
                let location = volume.standby.as_ref().and_then(Standby::location);
                location.is_some_and(|it| it.node == node && Path::new(it.path) == directory.path)
            };
            if directory.location.is_some() && !volumes.iter().any(|it| is_same(it) || is_standby(it)) {
                volumes.push(Volume::orphan(&node, &directory));
            }
            volumes.iter_mut().filter(|volume| is_same(volume)).for_each(|volume| volume.observe(&directory));
        }
    }
    volumes.sort_by(|a, b| (&a.claim, &a.name).cmp(&(&b.claim, &b.name)));
    volumes
}

impl Volume {
    pub(crate) fn new(name: String, node: &str, path: PathBuf, claim: Option<String>) -> Self {
        let (node, data) = (node.to_owned(), Data::Unknown);
        Self {
            name,
            node,
            path,
            claim,
            directory: None,
            moving_to: None,
            phase: None,
            data,
            superseded: false,
            diverged: None,
            standby: None,
            newest: None,
            is_idle_restore: false,
            had_data: None,
            expires: None,
            used_bytes: None,
            capacity_bytes: None,
            available_bytes: None,
        }
    }

    fn of_object(object: &PersistentVolume) -> Option<Self> {
        let (spec, node) = (object.spec.as_ref()?, object.annotations().get(local_path::NODE)?);
        let (path, link) = (&spec.local.as_ref()?.path, object.annotations().get(local_path::LINK));
        let target = [transfer::TARGET, transfer::AHEAD]
            .into_iter()
            .find_map(|key| transfer::Location::parse(object.annotations().get(key)?));
        let phase =
            object.status.as_ref().and_then(|status| status.phase.clone()).or(Some("Pending".to_owned()));
        Some(Self {
            phase,
            had_data: object.annotations().get(local_path::CREATED).map(|it| it == "true"),
            standby: Standby::of(object, Timestamp::now()),
            capacity_bytes: capacity_of(object),
            directory: link.map(|_| path.into()),
            moving_to: target.map(|it| it.node.to_owned()),
            ..Self::new(object.name_any(), node, link.unwrap_or(path).into(), claim_of(object))
        })
    }

    fn orphan(node: &str, directory: &Directory) -> Self {
        let claim = local_path::inventory::claim_of(&directory.path.to_string_lossy());
        Self::new(directory.volume.clone(), node, directory.path.clone(), claim)
    }

    /// Its entry, and where that leads.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.directory.iter().chain([&self.path])
    }

    /// What follows it in a list from which the user chooses.
    pub(crate) fn remark(&self) -> &'static str {
        if self.data == Data::Trash { " (in the trash)" } else { "" }
    }

    /// Whether it has files in common with a directory of its node.
    pub(crate) fn overlaps(&self, directory: &Path) -> bool {
        self.paths().any(|path| path.starts_with(directory) || directory.starts_with(path))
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
        let volumes = join(&objects, from_value(reports).unwrap(), &Generations::of(&[], &Reports::new()));
        let data: Vec<Data> = volumes.iter().map(|volume| volume.data).collect();
        assert_eq!(data, [Data::Present, Data::Missing, Data::Unused, Data::Unknown, Data::Trash]);
        assert_eq!((volumes[4].claim.as_deref(), &volumes[4].phase), (Some("ns/data"), &None));
    }

    #[test]
    fn a_standby_that_has_taken_over_is_a_copy_of_its_own() {
        let status = json!({"node": "n2", "path": "/a", "state": "Behind"}).to_string();
        let annotations = json!({local_path::NODE: "n1", local_path::standby::STATUS: status});
        let object =
            json!({"metadata": {"name": "a", "annotations": annotations}, "spec": {"local": {"path": "/a"}}});
        let objects: [PersistentVolume; 1] = [from_value(object).unwrap()];
        let nodes: [Node; 1] = [from_value(json!({"metadata": {"name": "n2"}})).unwrap()];
        for (generation, expected) in [(None, (1, true)), (Some("1:n2:/a"), (2, false))] {
            let directory = json!({"volume": "a", "path": "/a", "location": "/a", "generation": generation});
            let reports: Reports = from_value(json!({"n2": [directory]})).unwrap();
            let generations = Generations::of(&nodes, &reports);
            let volumes = join(&objects, reports, &generations);
            assert_eq!((volumes.len(), volumes[0].standby.is_some()), expected);
        }
    }
}
