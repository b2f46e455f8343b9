//! Where the Service `default/kubernetes` leads on this node: to the API server that the agent uses. The Service's
//! endpoints are the addresses that the servers advertise, which a node behind NAT may not reach, and they include a
//! dead server until its Lease expires. The agent's client has a server that answers here, and leaves a dead one
//! within two seconds.

mod relay;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use litek8s_client::{Change, Client, Selector, Session};
use litek8s_daemon::servers::ServerUrl;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;

use relay::Relay;

/// How often the server's name is resolved.
const INTERVAL: Duration = Duration::from_secs(10);
/// The time limit for a connection to one of several addresses.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps `endpoints` up to date; never returns. They stay while the agent has no server, and are empty if it has not
/// joined by `--join`. `servers` gets the addresses of all servers that the agent knows.
pub(crate) async fn run(
    client: Client,
    endpoints: watch::Sender<Vec<SocketAddr>>,
    servers: watch::Sender<BTreeSet<IpAddr>>,
) {
    tokio::join!(
        client.each_session(|session| follow(&client, session, &endpoints)),
        client.each_session(|session| follow_servers(session, &servers)),
    );
}

async fn follow_servers(session: Session, servers: &watch::Sender<BTreeSet<IpAddr>>) {
    let mut addresses = session.server_addresses();
    addresses.mark_changed();
    while addresses.changed().await.is_ok() {
        let known = addresses.borrow_and_update().clone();
        // None is known while names cannot be resolved.
        if !known.is_empty() {
            servers.send_replace(known);
        }
    }
    std::future::pending().await
}

async fn follow(client: &Client, session: Session, endpoints: &watch::Sender<Vec<SocketAddr>>) {
    let Some(server) = session.server() else { return std::future::pending().await };
    let (mut relay, mut ipv4) = (None, None);
    loop {
        if let Err(error) = update(client, server, endpoints, &mut relay, &mut ipv4).await {
            tracing::warn!(
                %server,
                error = format!("{error:#}"),
                retry = true,
                "failed to find the API server's address for pods, retrying"
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn update(
    client: &Client,
    server: &ServerUrl,
    endpoints: &watch::Sender<Vec<SocketAddr>>,
    relay: &mut Option<Relay>,
    ipv4: &mut Option<bool>,
) -> anyhow::Result<()> {
    let publish =
        |new: Vec<SocketAddr>| endpoints.send_if_modified(|old| std::mem::replace(old, new) != *old);
    let addresses = reachable(server).await?;
    let direct: Vec<SocketAddr> = addresses.iter().copied().filter(|at| !at.ip().is_loopback()).collect();
    // Without waiting for the Service, so that the proxy's first rules are right.
    if relay.is_none() && !direct.is_empty() {
        publish(direct.clone());
    }
    let ipv4 = match *ipv4 {
        Some(known) => known,
        None => *ipv4.insert(service_address(client).await.is_ipv4()),
    };
    if direct.iter().any(|address| address.is_ipv4() == ipv4) {
        *relay = None;
        publish(direct);
    } else if relay.as_ref().is_none_or(|relay| relay.servers() != addresses) {
        let network = pod_network(client, ipv4).await.context("the client has stopped")?;
        let new = Relay::start(network, client.node(), addresses)
            .with_context(|| format!("listen in {network}"))?;
        publish(vec![relay.insert(new).address()]);
    }
    Ok(())
}

/// The server's addresses. Of several, only those that accept a connection: the name may stand for all servers, or
/// have an address of a family that this node cannot route.
async fn reachable(server: &ServerUrl) -> anyhow::Result<Vec<SocketAddr>> {
    let host = server.host().trim_matches(['[', ']']);
    let mut addresses: Vec<SocketAddr> = lookup_host((host, server.port())).await?.collect();
    addresses.sort_unstable();
    addresses.dedup();
    if addresses.len() > 1 {
        let probes = addresses.into_iter().map(|address| async move {
            let connected = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await;
            matches!(connected, Ok(Ok(_))).then_some(address)
        });
        addresses = join_all(probes).await.into_iter().flatten().collect();
    }
    anyhow::ensure!(!addresses.is_empty(), "none of its addresses accepts a connection");
    Ok(addresses)
}

/// Waits for the cluster address of the Service.
async fn service_address(client: &Client) -> IpAddr {
    let mut services = client.watch::<Service>(Selector::all());
    loop {
        let changed = match services.next().await {
            Change::Listed(all) => all,
            Change::Applied(service) => vec![service],
            Change::Deleted(_) => continue,
        };
        let found = changed.iter().find(|service| {
            let metadata = &service.metadata;
            metadata.namespace.as_deref() == Some("default") && metadata.name.as_deref() == Some("kubernetes")
        });
        if let Some(address) =
            found.and_then(|service| service.spec.as_ref()?.cluster_ip.as_ref()?.parse().ok())
        {
            return address;
        }
    }
}

/// Waits for this node's pod network of a family.
async fn pod_network(client: &Client, ipv4: bool) -> Option<IpNet> {
    let mut node = client.node();
    loop {
        let spec = node.borrow_and_update().as_ref().and_then(|node| node.spec.clone());
        let networks = spec.and_then(|spec| spec.pod_cidrs).unwrap_or_default();
        let mut networks = networks.iter().filter_map(|network| network.parse::<IpNet>().ok());
        if let Some(network) = networks.find(|network| network.addr().is_ipv4() == ipv4) {
            return Some(network);
        }
        node.changed().await.ok()?;
    }
}
