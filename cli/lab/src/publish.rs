//! Publishes the TCP ports of LoadBalancer Services, and all TCP NodePorts, on the host's loopback. A connection is
//! passed to the Service from a node's namespace, so the host needs no route or rule. In a cluster's
//! container, the relay leads from the user's machine to these ports.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::runtime::reflector;
use kube::runtime::watcher::Event;
use litek8s_client::transport::http1_client;
use litek8s_client::{Selector, watcher};
use litek8s_crds::{Port, PortProtocol};
use litek8s_dev::{Published, RELAY_PORT, serve_relay};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::state::{Directory, State, write_private};
use crate::{ClusterName, Running, Topology, faults, network, ready};

/// The time limit for a connection from one node; then the next node is tried.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a failed `accept`.
const RETRY: Duration = Duration::from_millis(500);
/// The file with the relay's password.
pub(crate) const PASSWORD: &str = "relay-password";

/// A port to publish: the Service as `namespace/name`, the number, and the cluster address behind it.
type Frontend = (String, u16, SocketAddr);

/// Starts the cluster's publisher unless it is running.
pub(crate) fn start(program: &Path, directory: &Directory) -> Result<()> {
    let _lock = directory.lock()?;
    let mut state = directory.load()?.context("the cluster is gone")?;
    if state.publisher.is_some_and(|publisher| publisher.alive()) {
        return Ok(());
    }
    if state.reach.in_container {
        // Created under the lock, so that the publisher and `dev up` read the same one.
        directory.password(PASSWORD)?;
    }
    let log =
        fs::File::options().create(true).append(true).open(directory.path().join("logs/publish.log"))?;
    let mut command = Command::new(program);
    command.args(["dev", "publish", "--name", state.name.as_str()]).current_dir("/").process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    state.publisher = Some(Running::of(command.spawn().context("start the publisher of ports")?.id()));
    directory.save(&state)
}

/// The ports that are published now.
pub(crate) fn list(directory: &Directory, state: &State) -> Vec<Published> {
    let text = fs::read(file(directory)).ok().filter(|_| state.publisher.is_some_and(|it| it.alive()));
    text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

fn file(directory: &Directory) -> PathBuf {
    directory.path().join("published.json")
}

/// `dev publish`: serves until `stop` is cancelled.
pub(crate) async fn run(name: &ClusterName, stop: CancellationToken) -> Result<()> {
    let (directory, state) = faults::load(name)?;
    stop.run_until_cancelled(follow(&directory, &state)).await.unwrap_or(Ok(()))
}

async fn follow(directory: &Directory, state: &State) -> Result<()> {
    let (ports, relayed) = watch::channel(Vec::new());
    if state.reach.in_container {
        let listener =
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, RELAY_PORT)).await.context("listen for the relay")?;
        tokio::spawn(serve_relay(listener, directory.password(PASSWORD)?, relayed));
    }
    let client = http1_client(ready::config(&directory.kubeconfig()).await?)?;
    let (services, mut writer) = reflector::store();
    let mut events = watcher::<Service, _>(client, Selector::all(), |_| None).boxed();
    let (host, topology) = (host_address(state), Arc::new(state.topology()));
    let mut open: BTreeMap<Frontend, (SocketAddr, AbortOnDropHandle<()>)> = BTreeMap::new();
    while let Some(event) = events.next().await {
        writer.apply_watcher_event(&event);
        if matches!(event, Event::Init | Event::InitApply(_)) {
            continue;
        }
        let mut wanted: Vec<Frontend> =
            services.state().iter().flat_map(|service| frontends(service)).collect();
        wanted.sort();
        let gone: Vec<_> =
            open.extract_if(.., |frontend, _| wanted.binary_search(frontend).is_err()).collect();
        for (_, (_, task)) in gone {
            // The port must be free before another Service gets it.
            task.abort();
            let _ = task.await;
        }
        for frontend in wanted {
            let (port, target) = (frontend.1, frontend.2);
            let Entry::Vacant(entry) = open.entry(frontend) else { continue };
            match listen(host, port).await {
                Ok(listener) => {
                    let address = listener.local_addr()?;
                    let task = tokio::spawn(serve(listener, topology.clone(), target));
                    entry.insert((address, AbortOnDropHandle::new(task)));
                }
                Err(error) => tracing::warn!(port, %error, "failed to publish a port"),
            }
        }
        let published =
            open.iter().map(|((service, port, _), (at, _))| Published::new(service.clone(), *port, *at));
        let published: Vec<Published> = published.collect();
        write_private(&file(directory), &serde_json::to_vec(&published)?)?;
        ports.send_replace(published);
    }
    Ok(())
}

/// The cluster's address on the host. Only the cluster `default` has 127.0.0.1; that of another is made of its API
/// port, which no other cluster has.
fn host_address(state: &State) -> Ipv4Addr {
    if state.reach.listen_all {
        return Ipv4Addr::UNSPECIFIED;
    }
    let [high, low] = state.port.to_be_bytes();
    if state.name.as_str() == "default" { Ipv4Addr::LOCALHOST } else { Ipv4Addr::new(127, 43, high, low) }
}

fn frontends(service: &Service) -> Vec<Frontend> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let Some(address) = spec.cluster_ip.as_ref().and_then(|ip| ip.parse::<IpAddr>().ok()) else {
        return Vec::new();
    };
    let name = format!("{}/{}", service.namespace().unwrap_or_default(), service.name_any());
    let mut found = Vec::new();
    for port in spec.ports.iter().flatten() {
        let Some(own) = Port::load_balancer(port).filter(|own| own.protocol == PortProtocol::Tcp) else {
            continue;
        };
        let balanced = (spec.type_.as_deref() == Some("LoadBalancer")).then_some(own);
        let ports = balanced.into_iter().chain(Port::node_port(port));
        found.extend(ports.map(|port| (name.clone(), port.number, SocketAddr::new(address, own.number))));
    }
    found
}

/// Listens on this port, or on a free one if the host or another Service has it.
async fn listen(host: Ipv4Addr, port: u16) -> std::io::Result<TcpListener> {
    match TcpListener::bind((host, port)).await {
        Ok(listener) => Ok(listener),
        Err(_) => TcpListener::bind((host, 0)).await,
    }
}

async fn serve(listener: TcpListener, topology: Arc<Topology>, target: SocketAddr) {
    loop {
        let Ok((mut client, _)) = listener.accept().await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        let topology = topology.clone();
        tokio::spawn(async move {
            match connect(&topology, target).await {
                // A reset by either side is theirs to report.
                Ok(mut server) => drop(copy_bidirectional(&mut client, &mut server).await),
                Err(error) => tracing::warn!("failed to pass a connection: {error:#}"),
            }
        });
    }
}

/// Connects from the first node that reaches `target`.
async fn connect(topology: &Topology, target: SocketAddr) -> Result<TcpStream> {
    let off =
        Directory::of(topology.name()).load()?.map(|state| &state.off | &state.paused).unwrap_or_default();
    for node in topology.agents().into_iter().filter(|node| !off.contains(&node.to_string())) {
        // A node that is being rebooted has no namespace.
        let Ok(namespace) = network::open(topology, &node) else { continue };
        let socket =
            namespace.run(|| if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() })??;
        if let Ok(Ok(stream)) = tokio::time::timeout(TIMEOUT, socket.connect(target)).await {
            return Ok(stream);
        }
    }
    bail!("no node reaches {target}")
}
