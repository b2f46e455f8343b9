//! Starts and stops the agent. The task that configures the kernel runs from the start; API sessions come and go beside
//! it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use futures::future::BoxFuture;
use litek8s_daemon::metrics::Metrics;
use litek8s_daemon::serve::{self, Readiness};
use litek8s_kernel::{Applied, Kernel, Netns, Prober};
use litek8s_plan::{Desired, Facts, compile, diff};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::connection::Source;
use crate::fitness::Says;
use crate::index::Index;
use crate::ledger::Ledger;
use crate::mesh::{self, MeshMetrics};
use crate::metrics::AgentMetrics;
use crate::owner::{Event, Memory, Owner, SILENT};
use crate::session::{self, Identity};
use crate::state::{Known, State};
use crate::streams::{NoContainers, Services};
use crate::{company, departure, detect, pods};

/// The delay between two attempts to reach the API.
const RETRY: Duration = Duration::from_secs(1);
/// The interval at which the age of the certificate is checked.
const RENEWAL: Duration = Duration::from_secs(60 * 60);
/// The error if the sockets of the kernel cannot be opened.
const NEEDS: &str = "the kernel cannot be used (CAP_NET_ADMIN and CAP_NET_RAW are needed)";
/// Capacities of the channels for events and for status patches. A full event channel delays the watches. A patch that
/// does not fit is dropped; a later pass produces it again.
const EVENTS: usize = 256;
const OUTGOING: usize = 1024;
/// The capacity of the channel for requests to check addresses for conflicts. One request covers all addresses that are
/// due at the same time.
const QUESTIONS: usize = 64;
/// How many passes a cleanup makes before it fails, if another program restores what was removed.
const CLEANUP_ATTEMPTS: usize = 5;

/// Keeps this node configured as the API's objects demand, until `shutdown`. The configuration stays in the kernel
/// after that, so traffic continues.
///
/// # Errors
/// When the flags are contradictory, there is neither a certificate nor a token, or the kernel refuses access. An
/// unreachable API is not an error.
pub fn run(options: Options, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(keep(options, shutdown))
}

async fn keep(options: Options, told: CancellationToken) -> anyhow::Result<()> {
    if options.cleanup {
        return cleanup_and_stay(&options, told).await;
    }
    let name = options.node_name()?;
    let source = Source::new(&options, &name)?;
    source.check()?;
    let identity = Identity {
        addresses: options.node_ips()?,
        external: options.node_external_ip.clone(),
        name,
        agent_namespace: options.agent_namespace.clone(),
        registers: !options.in_cluster,
    };
    let (stops, stopping) = watch::channel(false);
    let (holds, held) = watch::channel(false);
    // On a node with a kubelet, the kubelet reports that the machine shuts down.
    let shutdown = if identity.registers { departure::after(told, stops, held) } else { told };
    let all = Metrics::default();
    let metrics = AgentMetrics::new(&all);
    let mesh_metrics = MeshMetrics::new(&all);
    let ready = Readiness::new("no pass has succeeded yet");
    let services =
        Services { containers: Arc::new(NoContainers), metrics: all.clone(), ready: ready.clone() };
    let server = serve(options.listen, all, &ready, &shutdown).await?;

    let kernel = Kernel::open(Netns::current()?).context(NEEDS)?;
    let monitor = kernel.monitor()?;
    let prober = Arc::new(Prober::open(&Netns::current()?)?);
    let mut state = State::new(&options.state_dir);
    let known = state.load();
    let mut index = Index::new(&identity.name, &identity.addresses);
    if let Some(known) = &known {
        index.remember(&known.facts);
    }
    let last = known.filter(|known| !known.rebooted).map(|known| known.facts);
    let (events, heard) = mpsc::channel(EVENTS);
    let (said, mut outgoing) = mpsc::channel(OUTGOING);
    let synced = shutdown.child_token();
    let looking = match &last {
        Some(last) => {
            let prober = Prober::open(&Netns::current()?)?;
            Some(tokio::spawn(company::look(prober, last.clone(), events.clone(), synced.clone())))
        }
        None => None,
    };
    let (says, lease) = watch::channel(Says::new());
    let (questions, asked) = mpsc::channel(QUESTIONS);
    let (ours, listened) = watch::channel(detect::Ours::new());
    let detecting = detect::run(kernel.prober()?, asked, listened, events.clone());
    let detecting = tokio::spawn(detecting);
    let anew = Arc::new(Notify::new());
    let (over_mesh, gateways) = watch::channel(None);
    let owner = Owner {
        kernel,
        index,
        state,
        ledger: Ledger::open(&options.state_dir),
        metrics: metrics.clone(),
        ready,
        synced,
        outgoing: said,
        says,
        over_mesh,
        questions,
        ours,
        anew: anew.clone(),
        holds,
        stopping: stopping.clone(),
        last,
        memory: Memory::default(),
    };
    let owner = tokio::spawn(owner.run(monitor, heard, shutdown.clone()));
    // The tasks beside the owner end with it, for whatever reason it ended.
    let beside = shutdown.child_token();
    let (networks, known) = watch::channel(None);
    // On a node with a kubelet, the container runtime connects the pods.
    let pods = match &options.cni_config_dir {
        _ if identity.registers => {
            Some(tokio::spawn(pods::serve(options.state_dir.clone(), known, beside.clone())))
        }
        Some(directory) => Some(tokio::spawn(pods::configure(directory.clone(), known, beside.clone()))),
        None => None,
    };

    let (nodes, heard) = mpsc::channel(EVENTS);
    let (mesh_says, mesh_said) = watch::channel(mesh::Says::default());
    let (dials, dialled) = watch::channel(BTreeSet::new());
    let in_mesh = options.mesh.unwrap_or(identity.registers);
    let meshing = in_mesh.then(|| {
        let means = mesh::Means {
            node: identity.name.clone(),
            addresses: identity.addresses.clone(),
            external: identity.external.clone(),
            dialled,
            gateways,
            names: options.wireguard_endpoint.clone(),
            port: options.wireguard_port,
            maps: options.port_mapping && identity.registers,
            state_dir: options.state_dir.clone(),
        };
        tokio::spawn(mesh::run(means, heard, mesh_says, mesh_metrics, beside.clone()))
    });
    let mesh_ends = session::MeshEnds { nodes: in_mesh.then_some(nodes), says: mesh_said };

    let mut failing = false;
    while !shutdown.is_cancelled() {
        let client = tokio::select! {
            client = source.client() => client,
            () = shutdown.cancelled() => break,
        };
        match client {
            Ok((client, servers)) => {
                failing = false;
                // A pod reaches the API through a Service IP, which is not the address of a node.
                if identity.registers {
                    dials.send_replace(servers.clone());
                }
                if events.send(Event::ApiServers(servers)).await.is_err() {
                    break;
                }
                let until = shutdown.child_token();
                let renewal = tokio::spawn(end_for_renewal(RENEWAL, source.clone(), until.clone()));
                let watching = source.clone().watch_over(events.clone(), until.clone());
                let watching = tokio::spawn(watching);
                let said = session::Said { outgoing: &mut outgoing, lease: &lease, anew: &anew };
                let means = session::Means {
                    prober: &prober,
                    services: &services,
                    networks: &networks,
                    mesh: &mesh_ends,
                    stopping: &stopping,
                };
                session::run(client, &identity, &events, said, &metrics, means, until).await;
                renewal.abort();
                watching.abort();
            }
            Err(error) => {
                if !failing {
                    tracing::warn!(error = format!("{error:#}"), "cannot join yet");
                }
                failing = true;
                tokio::select! {
                    () = tokio::time::sleep(RETRY) => {}
                    () = shutdown.cancelled() => {}
                }
            }
        }
        if owner.is_finished() {
            break;
        }
    }
    // The owner finishes its current pass before it ends.
    let ended = owner.await;
    beside.cancel();
    if let Some(pods) = pods {
        pods.await.context("the task of the pods' network died")?;
    }
    if let Some(meshing) = meshing {
        meshing.await.context("the task of the mesh died")?;
    }
    for task in server.into_iter().chain(looking).chain([detecting]) {
        task.abort();
    }
    match ended {
        Ok(()) if shutdown.is_cancelled() => Ok(()),
        Ok(()) => bail!("the owner of the node's state ended"),
        Err(error) => Err(error).context("the owner of the node's state died"),
    }
}

/// Ends the session once two thirds of the certificate's lifetime have passed. The next session begins with a new
/// certificate. The certificate is looked at once in each `interval`.
pub(crate) async fn end_for_renewal(interval: Duration, source: Source, session: CancellationToken) {
    loop {
        tokio::time::sleep(interval).await;
        if source.renewal_due() {
            session.cancel();
            return;
        }
    }
}

/// Serves metrics and health checks, if an address is given.
async fn serve(
    address: Option<SocketAddr>,
    metrics: Metrics,
    ready: &Readiness,
    shutdown: &CancellationToken,
) -> anyhow::Result<Option<JoinHandle<()>>> {
    let Some(address) = address else { return Ok(None) };
    let listener = serve::listen(address).await?;
    Ok(Some(tokio::spawn(serve::serve(listener, metrics, ready.clone(), shutdown.clone()))))
}

/// Cleans up. With `--listen` the process then stays until `shutdown` and reports that it is ready, so the rollout of a
/// DaemonSet completes when every node is clean.
async fn cleanup_and_stay(options: &Options, shutdown: CancellationToken) -> anyhow::Result<()> {
    let ready = Readiness::new("not everything is removed yet");
    let server = serve(options.listen, Metrics::default(), &ready, &shutdown).await?;
    cleanup(options).await?;
    ready.ready();
    if let Some(server) = server {
        tracing::info!("everything of the agent's is removed; staying until told to end");
        server.await?;
    }
    Ok(())
}

/// Removes everything that the agent has added to the kernel, and its saved state. What other programs added stays.
///
/// # Errors
/// When something could not be removed. An agent that still runs restores it, so stop the agent first.
pub async fn cleanup(options: &Options) -> anyhow::Result<()> {
    let kernel = Kernel::open(Netns::current()?).context(NEEDS)?;
    if let Some(directory) = &options.cni_config_dir {
        pods::forget(directory).with_context(|| directory.display().to_string())?;
    }
    pods::remove(&options.state_dir).await?;
    mesh::remove(&options.state_dir).await?;
    let mut ledger = Ledger::open(&options.state_dir);
    fall_silent(&kernel, &ledger, State::new(&options.state_dir).load()).await?;
    for _ in 0..CLEANUP_ATTEMPTS {
        let mut observed = kernel.observe().await?;
        ledger.sort_out(&mut observed);
        if observed.is_empty() {
            State::new(&options.state_dir).remove()?;
            ledger.remove()?;
            return Ok(());
        }
        let ops = diff(&Desired::default(), &observed);
        for op in &ops {
            tracing::info!("{op}");
        }
        tell(kernel.apply(&ops).await);
    }
    bail!("something of the agent's is still there")
}

/// Removes the VIPs first. Neighbours may still send packets for them to this node for a while, and until the nftables
/// table is removed, it prevents the node from answering such packets in another way.
async fn fall_silent(kernel: &Kernel, ledger: &Ledger, known: Option<Known>) -> anyhow::Result<()> {
    let mut observed = kernel.observe().await?;
    ledger.sort_out(&mut observed);
    if observed.addresses.is_empty() {
        return Ok(());
    }
    let known = known.map(|known| known.facts).unwrap_or_default();
    let facts = Facts {
        mask: known.mask,
        cluster_networks: known.cluster_networks,
        node_addresses: known.node_addresses,
        lately: observed.addresses.keys().map(|key| key.address.addr()).collect(),
        ..Facts::default()
    };
    tell(kernel.apply(&diff(&compile(&facts).desired, &observed)).await);
    tokio::time::sleep(SILENT).await;
    Ok(())
}

fn tell(applied: Applied) {
    for (op, error) in applied.warnings {
        tracing::warn!(%op, %error, "done without");
    }
    if let Some((op, error)) = applied.failed {
        tracing::warn!(%op, %error, "refused");
    }
}
