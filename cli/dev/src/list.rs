//! The lines of `dev list`, and those of the clusters that run in containers. It changes nothing.

use std::collections::BTreeSet;

use anyhow::Result;
use litek8s_command::output::columns;
use litek8s_daemon::errln;
use serde::{Deserialize, Serialize};

use crate::container::Container;
use crate::engine::Engine;
use crate::name::ClusterName;
use crate::record::Directory;

/// The summary of a cluster.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    name: ClusterName,
    /// Whether `up` has finished once.
    pub up: bool,
    /// Whether the API reports that it is ready.
    pub api_ready: bool,
    /// The number of API servers.
    pub servers: usize,
    /// The number of nodes.
    pub nodes: usize,
    /// The path of its kubeconfig.
    pub kubeconfig: String,
    /// The engine that has its container.
    #[serde(skip_serializing_if = "Option::is_none")]
    engine: Option<Engine>,
    /// Whether that container is stopped. The other facts are then unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    stopped: bool,
}

impl Summary {
    /// A cluster of which nothing is known but its name.
    pub fn new(name: ClusterName) -> Self {
        let kubeconfig = String::new();
        Self {
            name,
            up: false,
            api_ready: false,
            servers: 0,
            nodes: 0,
            kubeconfig,
            engine: None,
            stopped: false,
        }
    }
}

/// The clusters in the engines in which this user has created one. An engine that fails gets a line on standard error.
pub async fn in_containers() -> Vec<Summary> {
    let mut all = Vec::new();
    for engine in recorded_engines() {
        match in_engine(engine).await {
            Ok(summaries) => all.extend(summaries),
            Err(error) => errln!("litek8s: failed to list the clusters in {engine}: {error:#}"),
        }
    }
    all
}

/// The same for a user who can have no other clusters, so that a failure is an error.
pub(crate) async fn list() -> Result<Vec<Summary>> {
    let mut engines = recorded_engines();
    if engines.is_empty() {
        engines.insert(Engine::choose(None).await?);
    }
    let mut all = Vec::new();
    for engine in engines {
        all.extend(in_engine(Engine::choose(Some(engine)).await?).await?);
    }
    Ok(all)
}

fn recorded_engines() -> BTreeSet<Engine> {
    Directory::records().into_iter().map(|record| record.engine).collect()
}

async fn in_engine(engine: Engine) -> Result<Vec<Summary>> {
    let mut all =
        futures::future::try_join_all(Container::all(engine).await?.into_iter().map(summary)).await?;
    all.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(all)
}

async fn summary(container: Container) -> Result<Summary> {
    let is_running = container.find().await?.is_some_and(|found| found.is_running);
    let mut inside: Vec<Summary> = Vec::new();
    if is_running {
        let mut list = container.litek8s(&[], &["dev", "list", "-ojson"].map(Into::into));
        // A cluster that does not answer is listed too, so that it can be removed.
        inside = serde_json::from_slice(&list.output().await?.stdout).unwrap_or_default();
    }
    let summary = inside.into_iter().find(|summary| summary.name == container.cluster);
    Ok(Summary {
        kubeconfig: Directory::of(&container.cluster)?.users_kubeconfig().display().to_string(),
        engine: Some(container.engine),
        stopped: !is_running,
        ..summary.unwrap_or_else(|| Summary::new(container.cluster.clone()))
    })
}

/// The clusters as a table.
pub fn table(clusters: &[Summary]) -> String {
    if clusters.is_empty() {
        return "there is no dev cluster: create one with `litek8s dev up`\n".to_owned();
    }
    let rows = clusters.iter().map(|it| {
        let api = match (it.up, it.api_ready) {
            _ if it.stopped => "stopped",
            (false, _) => "incomplete",
            (true, false) => "not ready",
            (true, true) => "ready",
        };
        let count = |count: usize| if it.stopped { "-".to_owned() } else { count.to_string() };
        [it.name.to_string(), api.to_owned(), count(it.servers), count(it.nodes), it.kubeconfig.clone()]
    });
    columns(["NAME", "API", "SERVERS", "NODES", "KUBECONFIG"], rows)
}
