//! Puts the parts of the proxy together, and runs them.

mod events;
mod saved_state;
mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use futures::future::BoxFuture;
use litek8s_client::Client;
use litek8s_crds::client_address::ANNOTATION_TUNNEL;
use litek8s_crds::names::ANNOTATION_SERVICE_PORTS;
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_daemon::metrics::Metrics;
use litek8s_kernel::{Netns, TableWriter};
use litek8s_protocol::reachability::Reachability;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::checkpoint::{self, Saved};
use crate::dataplane::Dataplane;
use crate::metrics::ProxyMetrics;
use crate::node_annotation::NodeAnnotation;
use crate::probes::Probes;
use crate::ruleset::TABLE;
use crate::topology::Topology;
use crate::{ProxyOptions, api_service, host_ports, tunnel, unanswered};
use events::NodeWatches;
use saved_state::SavedState;
use task::Task;

/// What the proxy is built from.
#[derive(Debug)]
pub struct Config {
    /// Its flags.
    pub options: ProxyOptions,
    /// The agent's client.
    pub client: Client,
    /// Where it registers its metrics.
    pub metrics: Metrics,
    /// Whether this node reaches the pods of other nodes by the WireGuard mesh.
    pub mesh: bool,
}

/// The Service proxy of this node.
#[derive(Debug)]
pub struct Proxy {
    config: Config,
    node: NodeWatches,
    checkpoint: Option<Checkpoint>,
    mark: Option<u32>,
    synced: CancellationToken,
}

impl Proxy {
    /// A proxy that does nothing until it is run.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            node: NodeWatches::default(),
            checkpoint: None,
            mark: None,
            synced: CancellationToken::new(),
        }
    }

    /// Uses endpoints on unreachable nodes only if no other is left.
    #[must_use]
    pub fn reachability(mut self, reachability: watch::Receiver<Reachability>) -> Self {
        self.node.reachability = reachability;
        self
    }

    /// Serves no cluster IP that is among these addresses of the machine and of its routers.
    #[must_use]
    pub fn addresses_in_use(mut self, addresses: watch::Receiver<BTreeSet<IpAddr>>) -> Self {
        self.node.addresses_in_use = addresses;
        self
    }

    /// Saves the Services in `state_dir`, and serves them from there while no server answers after a start. Saved
    /// endpoints of this node are compared with its present `addresses` and `pods`: the UID of the pod that is attached
    /// with each address, or an empty one.
    #[must_use]
    pub fn checkpoint(
        mut self,
        state_dir: &Path,
        addresses: watch::Receiver<Vec<IpAddr>>,
        pods: watch::Receiver<Option<BTreeMap<IpAddr, String>>>,
    ) -> Self {
        self.checkpoint = Some(checkpoint::file(state_dir));
        (self.node.own_addresses, self.node.own_pods) = (addresses, pods);
        self
    }

    /// Follows [`checkpoint`](Self::checkpoint): ignores it after the machine was off for longer than this.
    #[must_use]
    pub fn checkpoint_expiry(mut self, max_downtime: Option<Duration>) -> Self {
        self.checkpoint = self.checkpoint.map(|file| file.expiring_after(max_downtime));
        self
    }

    /// Sets these bits of the conntrack mark on the connections that it translates, and clears them on other new ones.
    #[must_use]
    pub fn mark_translated(mut self, bits: Option<u32>) -> Self {
        self.mark = bits;
        self
    }

    /// Cancelled once the kernel has rules for Services, or at once if the proxy is switched off. After a boot that takes
    /// a server or a checkpoint.
    pub fn synced(&self) -> CancellationToken {
        self.synced.child_token()
    }

    /// Keeps the rules of all Services until `shutdown`, and leaves them in place. A proxy that is switched off removes
    /// them instead.
    ///
    /// # Errors
    /// When the kernel's sockets cannot be opened. What it refuses later is logged and tried again.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let (checkpoint, (to_save, saved)) = (self.checkpoint.clone(), watch::channel(Saved::default()));
            let save = async {
                if let Some(checkpoint) = checkpoint {
                    checkpoint.run(saved, |saved| saved.urgent_changes, &shutdown).await;
                }
            };
            let (served, ()) =
                tokio::join!(shutdown.run_until_cancelled(Box::pin(serve(self, to_save))), save);
            served.unwrap_or(Ok(()))
        })
    }

    /// Removes the saved Services. A missing file is no error.
    ///
    /// # Errors
    /// When the file cannot be removed.
    pub fn remove_checkpoint(state_dir: &Path) -> anyhow::Result<()> {
        checkpoint::file(state_dir).remove().context("failed to remove the saved Services")
    }

    /// Removes the proxy's table and tunnel. What is missing is no error.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn cleanup() -> anyhow::Result<()> {
        let netns = Netns::current()?;
        let removed = tunnel::remove().await;
        spawn_blocking(move || TableWriter::open(&netns, TABLE)?.remove()).await??;
        removed
    }
}

async fn serve(proxy: Proxy, to_save: watch::Sender<Saved>) -> anyhow::Result<()> {
    let Proxy { config: Config { options, client, metrics, mesh }, node, checkpoint, mark, synced } = proxy;
    if !options.service_proxy {
        synced.cancel();
        // It would be outdated when the proxy is switched on again.
        if let Some(Err(error)) = checkpoint.as_ref().map(Checkpoint::remove) {
            tracing::warn!(%error, "failed to remove the saved Services, continuing");
        }
        if let Err(error) = Proxy::cleanup().await {
            tracing::warn!(%error, "failed to remove the rules of Services; they stay in force");
        }
        for key in [ANNOTATION_SERVICE_PORTS, ANNOTATION_TUNNEL] {
            NodeAnnotation::new(&client, key).withdraw().await;
        }
        return std::future::pending().await;
    }
    let ((wanted_tx, wanted), (applied, applied_rx)) = (watch::channel(None), watch::channel(None));
    let (api_servers_tx, api_servers) = watch::channel(Vec::new());
    let ((probed_tx, probed), (claims_tx, claims)) = (mpsc::unbounded_channel(), oneshot::channel());
    let (servers_tx, servers) = watch::channel(BTreeSet::new());
    let events = events::merge(&client, node, wanted, api_servers, servers, probed);
    let ports =
        host_ports::run(client.clone(), !options.disable_loadbalancer_ports, claims, wanted_tx, applied_rx);
    let api = api_service::run(client.clone(), api_servers_tx, servers_tx);

    let (topology, metrics) = (Topology::new(client.node_name(), mesh), ProxyMetrics::new(&metrics));
    let dataplane = Dataplane::open(Netns::current()?, topology, mark, metrics.clone())?;
    let saved =
        SavedState { checkpoint, to_save, claims: Some(claims_tx), diagnostics: client.diagnostics().slot() };
    let unanswered = unanswered::run(client.clone(), Netns::current()?, probed_tx.clone());
    let task = Task::new(client.clone(), metrics, Probes::new(probed_tx), saved, synced, applied)?;
    let report = tunnel::report(client, task.tunnel.subscribe());
    let _health = task.health_checks.serve_proxy(&options.proxy_health_listen);
    tokio::select! {
        ended = task.run(events, Box::new(dataplane)) => ended,
        _ = futures::future::join4(ports, api, report, unanswered) => anyhow::bail!("the API client has stopped"),
    }
}
