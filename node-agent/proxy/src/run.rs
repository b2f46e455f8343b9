//! The proxy's task: feeds the index, and writes each change at once. Changes are merged only if they arrive while the
//! kernel is busy with an earlier one.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Resource;
use litek8s_client::{Backoff, Client, EventType, Selector, Subscription};
use litek8s_daemon::metrics::Metrics;
use litek8s_kernel::{KernelError, Netns, TableWriter, forget_udp_flows_where};
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::dataplane::{Dataplane, Outcome};
use crate::flows::UdpFrontends;
use crate::health::HealthChecks;
use crate::index::{Event, Input};
use crate::inputs::HostPorts;
use crate::metrics::ProxyMetrics;
use crate::ruleset::{Conflict, TABLE};
use crate::topology::Topology;
use crate::{ProxyOptions, api_service, host_ports};

/// The delays after the kernel has refused something.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// When the proxy says which lists it is still waiting for.
const STARTUP_WARNING: Duration = Duration::from_secs(10);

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
}

impl Proxy {
    /// A proxy that does nothing until it is run.
    pub fn new(config: Config) -> Self {
        Self { config }
    }

    /// Keeps the rules of all Services until `shutdown`, and leaves them in place. A proxy that is switched off removes
    /// them instead.
    ///
    /// # Errors
    /// When the kernel's sockets cannot be opened. What it refuses later is logged and tried again.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move { shutdown.run_until_cancelled(serve(self.config)).await.unwrap_or(Ok(())) })
    }

    /// Removes the proxy's table. A missing one is no error.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn cleanup() -> anyhow::Result<()> {
        let netns = Netns::current()?;
        Ok(spawn_blocking(move || TableWriter::open(&netns, TABLE)?.remove()).await??)
    }
}

async fn serve(config: Config) -> anyhow::Result<()> {
    let Config { options, client, metrics, mesh } = config;
    if !options.service_proxy {
        if let Err(error) = Proxy::cleanup().await {
            tracing::warn!(%error, "failed to remove the rules of Services; they stay in force");
        }
        host_ports::withdraw(&client).await;
        return std::future::pending().await;
    }
    let ((wanted_tx, wanted), (applied, applied_rx)) = (watch::channel(None), watch::channel(None));
    let (api_servers_tx, api_servers) = watch::channel(Vec::new());
    let inputs = Inputs::new(&client, wanted, api_servers);
    let ports = host_ports::run(client.clone(), !options.disable_loadbalancer_ports, wanted_tx, applied_rx);
    let api = api_service::run(client.clone(), api_servers_tx);

    let (netns, metrics) = (Arc::new(Netns::current()?), ProxyMetrics::new(&metrics));
    let topology = Topology::new(client.node_name(), mesh);
    let dataplane = Dataplane::open(Netns::current()?, topology, metrics.clone())?;
    let health_checks = HealthChecks::default();
    let task =
        Task { client, netns, metrics, health_checks, applied, backoff: BACKOFF, retry: None, sweep: None };
    tokio::select! {
        ended = task.run(inputs, Box::new(dataplane)) => ended,
        _ = futures::future::join(ports, api) => anyhow::bail!("the API client has stopped"),
    }
}

fn report_missing(missing: &BTreeSet<Input>) {
    let hint = missing
        .contains(&Input::EndpointSlices)
        .then_some("a server of an earlier release does not let nodes read EndpointSlices");
    tracing::warn!(?missing, hint, "the rules of Services stay as they are until everything is listed");
}

/// Everything that the index is told.
struct Inputs {
    services: Subscription<Service>,
    slices: Subscription<EndpointSlice>,
    nodes: Subscription<Node>,
    host_ports: watch::Receiver<Option<Arc<HostPorts>>>,
    api_servers: watch::Receiver<Vec<SocketAddr>>,
}

impl Inputs {
    fn new(
        client: &Client,
        mut host_ports: watch::Receiver<Option<Arc<HostPorts>>>,
        mut api_servers: watch::Receiver<Vec<SocketAddr>>,
    ) -> Self {
        host_ports.mark_changed();
        api_servers.mark_changed();
        let (services, slices) = (client.watch(Selector::all()), client.watch(Selector::all()));
        Self { services, slices, nodes: client.watch(Selector::all()), host_ports, api_servers }
    }

    /// Cancel-safe.
    async fn next(&mut self) -> Event {
        loop {
            return tokio::select! {
                change = self.services.next() => Event::Services(change),
                change = self.slices.next() => Event::Slices(change),
                change = self.nodes.next() => Event::Nodes(change),
                Ok(()) = self.api_servers.changed() => Event::ApiServers(self.api_servers.borrow_and_update().clone()),
                Ok(()) = self.host_ports.changed() => match self.host_ports.borrow_and_update().clone() {
                    Some(ports) => Event::HostPorts(ports),
                    None => continue,
                },
            };
        }
    }
}

/// The deletion of stale UDP flows. It reads the whole conntrack table, so the next transaction does not wait for it.
type Sweep = JoinHandle<(UdpFrontends, Result<usize, KernelError>)>;

struct Task {
    client: Client,
    netns: Arc<Netns>,
    metrics: ProxyMetrics,
    health_checks: HealthChecks,
    /// The ports of the node that are in the kernel.
    applied: watch::Sender<Option<Arc<HostPorts>>>,
    backoff: Backoff,
    /// Until when nothing is tried that has just failed.
    retry: Option<Instant>,
    sweep: Option<Sweep>,
}

impl Task {
    async fn run(mut self, mut inputs: Inputs, mut dataplane: Box<Dataplane>) -> anyhow::Result<()> {
        let mut warning = Some(Instant::now() + STARTUP_WARNING);
        loop {
            tokio::select! {
                event = inputs.next() => dataplane.index.apply(event),
                () = dataplane.touched() => {}
                Some(()) = OptionFuture::from(self.retry.map(sleep_until)) => self.retry = None,
                Some(swept) = OptionFuture::from(self.sweep.as_mut()) => self.swept(swept?, &mut dataplane),
                Some(()) = OptionFuture::from(warning.map(sleep_until)) => {
                    warning = None;
                    report_missing(dataplane.index.missing());
                }
            }
            while let Some(event) = inputs.next().now_or_never() {
                dataplane.index.apply(event);
            }
            if !dataplane.index.missing().is_empty() {
                continue;
            }
            warning = None;
            if !dataplane.is_in_sync() && (self.retry.is_none() || dataplane.index.is_dirty()) {
                let outcome;
                (outcome, dataplane) = spawn_blocking(move || (dataplane.reconcile(), dataplane)).await?;
                self.report(outcome, &dataplane);
            }
            if dataplane.is_in_sync() {
                let ports = Some(dataplane.index.node().host_ports.clone());
                self.applied.send_if_modified(|applied| std::mem::replace(applied, ports) != *applied);
                self.start_sweep(&mut dataplane);
            }
        }
    }

    fn report(&mut self, outcome: Outcome, dataplane: &Dataplane) {
        self.health_checks.set_in_sync(outcome.written.is_ok());
        for (service, check) in outcome.health_checks {
            self.health_checks.set(service, check);
        }
        for Conflict { address, loser, winner } in outcome.conflicts {
            tracing::warn!(service = %loser, %address, holder = %winner, "failed to serve address: it is taken by another Service, skipping it");
            if let Some(service) = dataplane.index.service(&loser) {
                let message = format!("{address} leads to the Service {winner}; use another address or port");
                self.client.recorder().record(
                    service.object_ref(&()),
                    EventType::Warning,
                    "AddressTaken",
                    message,
                );
            }
        }
        match outcome.written {
            Ok(()) => self.backoff.reset(),
            Err(error) => {
                tracing::warn!(%error, "failed to write the rules of Services, retrying");
                self.retry = Some(Instant::now() + self.backoff.next_delay());
            }
        }
    }

    /// Comes after the transaction: before it, a flow's next packet would get the old translation again.
    fn start_sweep(&mut self, dataplane: &mut Dataplane) {
        if self.sweep.is_none()
            && self.retry.is_none()
            && let Some(frontends) = dataplane.ruleset.take_udp_frontends()
        {
            let netns = self.netns.clone();
            self.sweep = Some(spawn_blocking(move || {
                let deleted = forget_udp_flows_where(&netns, |flow| frontends.is_stale(flow));
                (frontends, deleted)
            }));
        }
    }

    fn swept(
        &mut self,
        (frontends, deleted): (UdpFrontends, Result<usize, KernelError>),
        dataplane: &mut Dataplane,
    ) {
        self.sweep = None;
        match deleted {
            Ok(count) => drop(self.metrics.stale_flows.inc_by(count.try_into().unwrap_or(u64::MAX))),
            Err(error) => {
                tracing::warn!(%error, "failed to delete stale UDP flows, retrying");
                dataplane.ruleset.return_udp_frontends(frontends);
                self.retry = Some(Instant::now() + self.backoff.next_delay());
            }
        }
    }
}
