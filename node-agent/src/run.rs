//! The list of the agent's components, and their start and cleanup.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use anyhow::Context as _;
use futures::FutureExt;
use futures::future::OptionFuture;
use litek8s_client::{Client, Registration, Source};
use litek8s_daemon::lock::DirectoryLock;
use litek8s_daemon::metrics::Metrics;
use litek8s_daemon::serve::{self, Readiness};
use litek8s_kernel::{ApiVip, Kernel, Netns};
use litek8s_kubelet::Kubelet;
use litek8s_kubelet::node_key::{NodeKey, ServerKey};
use litek8s_policy::Enforcer;
use litek8s_protocol::reachability::Reachability;
use litek8s_proxy::Proxy;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::addresses::NodeAddresses;
use crate::component::{self, Component, Components, Context, Mode, NEEDS_CAPABILITIES};
use crate::dns::NodeDns;
use crate::forwarding::Forwarding;
use crate::gated_network::GatedNetwork;
use crate::gateway_clients::GatewayClients;
use crate::kernel_features::KernelFeatures;
use crate::lost_nodes::LostNodes;
use crate::mesh::Mesh;
use crate::pods::{Cni, KubeletNetwork, ReservedPorts};
use crate::probe_results::ProbeResults;
use crate::reachability::FailureDetector;
use crate::status::StatusServer;
use crate::streams::StreamServer;
use crate::vip::Vips;
use crate::{ComponentOptions, Options, departure, kubelet, lock, pods, policy, proxy, renaming, scrapers};

/// The components of this node.
async fn components(context: &Context<'_>) -> anyhow::Result<Components> {
    // The destinations of gateways that are reached over the mesh.
    let (gateways_tx, gateways_rx) = watch::channel(None);
    let mut vips = Vips::open(context, gateways_tx)?;
    let mut all = Components::new();
    let mesh = Mesh::new(context, gateways_rx, vips.ports());
    let (enforcer, policy_gate) = policy::new(context);
    if pods::is_saved_by_earlier_release(&context.options.state_dir) {
        enforcer.upgrade_checkpoint();
    }
    let lookups = enforcer.lookups();
    all.push(Box::new(enforcer));
    let (mut clients, client_gate) = GatewayClients::new(context, mesh.is_some(), vips.client_gateways());
    match context.mode {
        Mode::Standalone => {
            let own_pods = watch::Sender::new(None);
            let reserved = ReservedPorts::new(context, mesh.is_some());
            let network = KubeletNetwork::new(own_pods.clone(), client_gate.clone(), reserved);
            let egress = vips.egress_gate(context);
            let proxy = proxy::new(context, mesh.is_some(), own_pods.subscribe());
            let gated = GatedNetwork::new(
                context,
                network.clone(),
                egress,
                client_gate,
                policy_gate.clone(),
                proxy.synced(),
            );
            let networks = pods::saved_networks(&context.options.state_dir);
            let forwarding = Forwarding::open(context, mesh.is_some(), networks).await;
            all.push(Box::new(forwarding.context(NEEDS_CAPABILITIES)?));
            let (dns, cluster_dns) =
                NodeDns::open(context, own_pods.subscribe(), clients.follow(own_pods.subscribe()), lookups)?;
            let kubelet = kubelet::new(context, Arc::new(gated), cluster_dns);
            let forwards = dns.forwards();
            all.push(Box::new(dns));
            all.push(Box::new(
                Cni::service(context, network.clone(), policy_gate).context(NEEDS_CAPABILITIES)?,
            ));
            let connect_pod = Box::new(move || {
                network.clone().probe_pod().map(|pod| pod.map_err(|error| error.to_string())).boxed()
            });
            all.push(Box::new(StreamServer::new(context, kubelet.containers(), connect_pod, forwards)));
            all.push(Box::new(kubelet));
            all.push(Box::new(proxy));
            all.push(Box::new(LostNodes::new(context)));
        }
        // The container runtime connects the pods, and the kubelet serves their streams.
        Mode::BesideKubelet => {
            policy_gate.set_attachments(Vec::new());
            if mesh.is_some() {
                let forwarding = Forwarding::open(context, true, Vec::new()).await;
                all.push(Box::new(forwarding.context(NEEDS_CAPABILITIES)?));
            }
            if let Some(directory) = &context.options.cni_config_dir {
                all.push(Box::new(Cni::configuration(context, directory, mesh.is_some())));
            }
        }
    }
    all.push(Box::new(clients));
    all.push(Box::new(vips));
    if let Some(mesh) = mesh {
        all.push(Box::new(mesh));
    }
    all.push(Box::new(StatusServer::new(context)));
    Ok(all)
}

/// Removes everything that the agent has added to the kernel, and its saved state. What other programs added stays.
///
/// # Errors
/// When an agent still runs on this node, or something could not be removed. Everything else is removed all the same,
/// and the error names every failure.
pub async fn cleanup(options: &Options, components: &ComponentOptions) -> anyhow::Result<()> {
    lock::exclusively(Box::pin(remove_all(options, components))).await
}

async fn remove_all(options: &Options, components: &ComponentOptions) -> anyhow::Result<()> {
    // Without the capabilities, fail before anything is removed.
    Kernel::open(Netns::current()?).context(NEEDS_CAPABILITIES)?;
    let _lock = DirectoryLock::acquire_existing(&options.state_dir).await?;
    if let Err(error) = litek8s_kubelet::stop_pods(&options.state_dir, &components.pods).await {
        tracing::warn!(error = format!("{error:#}"), "failed to stop the pods gracefully, killing them");
    }
    ApiVip::remove_filter();
    // Pods and their links go before the tables that confine them.
    component::report_all([
        StreamServer::cleanup(options).await,
        Kubelet::cleanup(options).await,
        litek8s_attachments::cleanup(&options.state_dir)
            .await
            .context("failed to remove the pods' additional interfaces"),
        NodeDns::cleanup(options).await,
        <Proxy as Component>::cleanup(options).await,
        Cni::cleanup(options).await,
        GatewayClients::cleanup(options).await,
        Enforcer::cleanup(&options.state_dir).await,
        Forwarding::cleanup(options).await,
        FailureDetector::cleanup(options).await,
        Mesh::cleanup(options).await,
        Vips::cleanup(options).await,
        // After the VIPs, which need their BGP passwords to be withdrawn.
        NodeKey::remove(&options.state_dir).context("failed to remove the node's key"),
    ])
}

pub(crate) async fn run_or_cleanup(
    options: Options,
    components: ComponentOptions,
    readiness: Readiness,
    server_key: ServerKey,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    if options.cleanup {
        return cleanup_and_stay(&options, &components, shutdown).await;
    }
    let name = options.node_name()?;
    let source = options.source(&name)?;
    source.check()?;
    lock::exclusively(Box::pin(start(&options, &components, &name, source, readiness, server_key, shutdown)))
        .await
}

async fn start(
    options: &Options,
    component_options: &ComponentOptions,
    name: &str,
    source: Source,
    readiness: Readiness,
    server_key: ServerKey,
    signal: CancellationToken,
) -> anyhow::Result<()> {
    if signal.run_until_cancelled(litek8s_daemon::mounts::wait(&options.state_dir)).await.is_none() {
        return Ok(());
    }
    let _lock = DirectoryLock::acquire(&options.state_dir).await?;
    if matches!(source, Source::Joined(_)) {
        renaming::remove_former_mesh_key(&options.state_dir, name)?;
    }
    let (client, driver) = Client::new(name);
    let declared = component_options.node.clone();
    client.node_status().declare(declared.node_label.into_iter().collect(), declared.node_taint);
    let (stopping_tx, stopping) = watch::channel(false);
    let addresses = NodeAddresses::open(options, client.clone()).await?;
    let reachability = watch::Sender::new(Reachability::default());
    let context = Context {
        options,
        components: component_options,
        mode: options.mode(),
        addresses: addresses.subscribe(),
        addresses_in_use: addresses.in_use(),
        reachability: reachability.subscribe(),
        probes: ProbeResults::default(),
        key: NodeKey::new(client.clone(), &options.state_dir, server_key, options.mode() == Mode::Standalone),
        client,
        metrics: Metrics::default(),
        readiness,
        stopping,
    };
    let shutdown = CancellationToken::new();
    let _shutdown = shutdown.clone().drop_guard();
    // The chart chooses the node's address for its agents, and that may be a public one.
    let nodes = options.in_cluster.then(|| context.client.nodes());
    let may_read =
        move |client| nodes.as_ref().is_none_or(|nodes| scrapers::admits(client, &nodes.objects()));
    serve(options.listen, context.metrics.clone(), &context.readiness, &shutdown, may_read).await?;
    let detector = FailureDetector::open(&context, reachability);
    let kernel = KernelFeatures::start(&context);
    let kernel_problem = OptionFuture::from(kernel.as_ref().map(KernelFeatures::first_problem));
    let mut components = match components(&context).await {
        Ok(components) => components,
        // Without nftables, for example, the agent cannot even open its sockets.
        Err(error) => {
            return Err(match kernel_problem.await.flatten() {
                Some(problem) => error.context(problem),
                None => error,
            });
        }
    };
    if let Some(kernel) = kernel {
        components.push(Box::new(kernel));
    }
    components.push(Box::new(detector));
    components.push(Box::new(addresses));

    let (registration, drains) = match context.mode {
        Mode::Standalone => (
            Some(Registration {
                internal: context.addresses.borrow().clone(),
                external: options.node_external_ip.clone(),
            }),
            components.iter().filter_map(|component| component.drain()).collect(),
        ),
        // The kubelet registers the Node, and reports that the machine shuts down.
        Mode::BesideKubelet => (None, Vec::new()),
    };
    let departure = departure::run(signal, drains, context.client.clone(), stopping_tx, shutdown.clone());
    let _departure = AbortOnDropHandle::new(tokio::spawn(departure));
    // The client outlives the components, so their last writes reach the API.
    let driver =
        AbortOnDropHandle::new(tokio::spawn(kernel_problem.then(|_| driver.run(source, registration))));
    component::run_all(components, driver, &context.readiness, &shutdown).await
}

/// Serves metrics and health checks, if an address is given.
async fn serve(
    address: Option<SocketAddr>,
    metrics: Metrics,
    ready: &Readiness,
    shutdown: &CancellationToken,
    may_read: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
) -> anyhow::Result<Option<JoinHandle<()>>> {
    let Some(address) = address else { return Ok(None) };
    let listener = serve::listen(address).await?;
    Ok(Some(tokio::spawn(serve::serve_to(listener, metrics, ready.clone(), shutdown.clone(), may_read))))
}

/// Cleans up. With `--listen` the process then stays until `shutdown` and reports that it is ready, so the rollout of a
/// DaemonSet completes when every node is clean.
async fn cleanup_and_stay(
    options: &Options,
    components: &ComponentOptions,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let ready = Readiness::new("not everything is removed yet");
    let server =
        serve(options.listen, Metrics::default(), &ready, &shutdown, |client| scrapers::admits(client, &[]))
            .await?;
    cleanup(options, components).await?;
    ready.ready();
    if let Some(server) = server {
        tracing::info!("everything of the agent's is removed; staying until told to end");
        server.await?;
    }
    Ok(())
}
