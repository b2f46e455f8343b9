//! `dev list`: one line for each cluster on this machine. It changes nothing.

use litek8s_dev::Summary;

use crate::state::{Directory, Phase};
use crate::{ClusterName, ready};

/// All clusters by name. One whose state does not read is listed too, so that it can be removed.
pub(crate) async fn list() -> Vec<Summary> {
    futures::future::join_all(Directory::all().into_iter().map(|(name, directory)| summary(name, directory)))
        .await
}

async fn summary(name: ClusterName, directory: Directory) -> Summary {
    let state = directory.load().ok().flatten();
    let topology = state.as_ref().map(|state| state.topology());
    let api_ready = match ready::client(&directory.kubeconfig()).await {
        Ok(client) => ready::is_ready(&client).await.is_ok(),
        Err(_) => false,
    };
    let mut summary = Summary::new(name);
    summary.up = state.as_ref().is_some_and(|state| state.phase != Phase::Starting);
    summary.api_ready = api_ready;
    summary.servers = topology.as_ref().map_or(0, |it| it.servers().count());
    summary.nodes = topology.map_or(0, |it| it.agents().len());
    let kubeconfig = state.and_then(|it| it.kubeconfig_copy).unwrap_or_else(|| directory.kubeconfig());
    summary.kubeconfig = kubeconfig.display().to_string();
    summary
}
