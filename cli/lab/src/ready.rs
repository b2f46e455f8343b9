//! Asks a cluster's API whether it is ready, and which nodes are.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, NodeStatus};
use kube::api::ListParams;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use litek8s_client::transport::http1_client;
use litek8s_crds::names;
use serde::Deserialize;
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

/// The API group and version of the operator suite.
const GROUP_VERSION: &str = "netwrangler.dev/v1";
/// The time limit of one request.
const PATIENCE: Duration = Duration::from_secs(2);

/// A client for the cluster of this kubeconfig. It does not repeat failed requests.
pub(crate) async fn client(kubeconfig: &Path) -> Result<Client> {
    let mut config = config(kubeconfig).await?;
    config.connect_timeout = Some(PATIENCE);
    config.read_timeout = Some(PATIENCE);
    http1_client(config)
}

/// The client configuration from this kubeconfig.
pub(crate) async fn config(kubeconfig: &Path) -> Result<Config> {
    let file = Kubeconfig::read_from(kubeconfig)
        .with_context(|| format!("failed to parse {}", kubeconfig.display()))?;
    Ok(Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?)
}

/// Fails unless `/readyz` reports success.
pub(crate) async fn is_ready(client: &Client) -> Result<()> {
    let request = http::Request::get("/readyz").body(Vec::new())?;
    // The client logs every failure as an error, but during the start a failure is expected.
    let asked = client.request_text(request).with_subscriber(NoSubscriber::default());
    tokio::time::timeout(PATIENCE, asked).await.context("no answer")??;
    Ok(())
}

/// Fails unless the suite's kinds are served. The controllers install them shortly after the server became ready.
pub(crate) async fn serves_kinds(client: &Client) -> Result<()> {
    let asked = client.list_api_group_resources(GROUP_VERSION).with_subscriber(NoSubscriber::default());
    let served = tokio::time::timeout(PATIENCE, asked).await.context("no answer")??;
    let all = litek8s_crds::definitions().into_iter();
    for definition in all.filter(|definition| GROUP_VERSION.starts_with(&definition.spec.group)) {
        let plural = definition.spec.names.plural;
        if !served.resources.iter().any(|resource| resource.name == plural) {
            bail!("{plural} are not served yet");
        }
    }
    Ok(())
}

/// An API server, as the servers report it.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Server {
    pub(crate) name: String,
    /// `leader`, `voter`, `witness`, `learner`, `joining` or `leaving`.
    pub(crate) role: String,
    pub(crate) live: bool,
}

/// The members of the cluster, including those that are joining.
pub(crate) async fn servers(client: &Client) -> Result<Vec<Server>> {
    #[derive(Deserialize)]
    struct Members {
        servers: Vec<Server>,
    }
    let request = http::Request::get("/v1-litek8s/servers/:members").body(Vec::new())?;
    let asked = client.request::<Members>(request).with_subscriber(NoSubscriber::default());
    Ok(tokio::time::timeout(PATIENCE, asked).await.context("no answer")??.servers)
}

/// The names of the nodes whose condition Ready is True.
pub(crate) async fn ready_nodes(client: &Client) -> Result<BTreeSet<String>> {
    let nodes = Api::<Node>::all(client.clone());
    let list =
        tokio::time::timeout(PATIENCE, nodes.list(&ListParams::default())).await.context("no answer")??;
    let ready = list.items.into_iter().filter(is_node_ready).filter_map(|node| node.metadata.name);
    Ok(ready.collect())
}

/// For each node that has tested its container runtime since its last boot, whether that works or why not. `boot_ids`
/// are those of the running machines: after a restart, a Node still has its former status.
pub(crate) async fn runtimes(
    client: &Client,
    boot_ids: &[String],
) -> Result<BTreeMap<String, Result<(), String>>> {
    let nodes = Api::<Node>::all(client.clone());
    let list =
        tokio::time::timeout(PATIENCE, nodes.list(&ListParams::default())).await.context("no answer")??;
    let tested = list.items.into_iter().filter_map(|node| {
        let booted =
            |status: &NodeStatus| status.node_info.as_ref().is_some_and(|it| boot_ids.contains(&it.boot_id));
        let found = node
            .status
            .filter(booted)?
            .conditions?
            .into_iter()
            .find(|it| it.type_ == "ContainerRuntimeReady")?;
        let result = match found.status.as_str() {
            "True" => Ok(()),
            "False" => Err(found.message.unwrap_or_default()),
            _ => return None,
        };
        Some((node.metadata.name?, result))
    });
    Ok(tested.collect())
}

/// The names of the nodes whose agent has a Lease. Other nodes get no VIPs.
pub(crate) async fn agents(client: &Client) -> Result<BTreeSet<String>> {
    let leases = Api::<Lease>::namespaced(client.clone(), names::AGENT_LEASE_NAMESPACE);
    let list =
        tokio::time::timeout(PATIENCE, leases.list(&ListParams::default())).await.context("no answer")??;
    let all = list.items.into_iter().filter_map(|lease| lease.metadata.name);
    Ok(all.filter_map(|lease| lease.strip_prefix(names::AGENT_LEASE_PREFIX).map(str::to_owned)).collect())
}

fn is_node_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
