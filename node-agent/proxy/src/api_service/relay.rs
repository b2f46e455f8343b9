//! Passes the pods' connections to an API server that DNAT cannot lead to: one on the node's loopback, as with
//! `--node-dir`, or one without an address of the Service's family. It sees only ciphertext, and serves only this node,
//! its pods and the MeshPeers whose relay it is, because a server on the loopback may be meant for nobody else.
//!
//! The server sees the agent's address as the source of these connections, and records that in its audit log.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::ExternalPeers;
use litek8s_crds::names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS;
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// The most connections at a time, and from one address; further ones are closed.
const MAX_CONNECTIONS: usize = 1024;
const MAX_PER_CLIENT: usize = 128;
const BACKLOG: i32 = 128;
/// The pause after `accept` has failed, as for want of file descriptors.
const RETRY: Duration = Duration::from_millis(100);
/// A pod that is removed closes no connection.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(30));

type OwnNode = watch::Receiver<Option<Arc<Node>>>;

/// A running relay. Dropping it closes its connections.
pub(super) struct Relay {
    address: SocketAddr,
    servers: Vec<SocketAddr>,
    _task: AbortOnDropHandle<()>,
}

impl Relay {
    /// Listens on a free port of the pods' gateway, the first address of their `network`.
    pub(super) fn start(network: IpNet, node: OwnNode, servers: Vec<SocketAddr>) -> io::Result<Self> {
        let gateway = network.hosts().find(|&address| address != network.network());
        let address = SocketAddr::new(gateway.ok_or(io::ErrorKind::AddrNotAvailable)?, 0);
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        // The node may not have the address yet.
        if address.is_ipv4() { socket.set_freebind_v4(true) } else { socket.set_freebind_v6(true) }?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        socket.set_nonblocking(true)?;
        let listener = TcpListener::from_std(socket.into())?;
        let address = listener.local_addr()?;
        let task = tokio::spawn(serve(listener, network, node, servers.clone()));
        Ok(Self { address, servers, _task: AbortOnDropHandle::new(task) })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) fn servers(&self) -> &[SocketAddr] {
        &self.servers
    }
}

async fn serve(listener: TcpListener, pods: IpNet, node: OwnNode, servers: Vec<SocketAddr>) {
    let (mut connections, mut clients) = (JoinSet::new(), Vec::<IpAddr>::new());
    loop {
        let Ok((client, from)) = listener.accept().await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        while let Some(ended) = connections.try_join_next() {
            if let Some(at) = ended.ok().and_then(|ended| clients.iter().position(|&client| client == ended))
            {
                clients.swap_remove(at);
            }
        }
        let from = from.ip();
        let has_room = clients.len() < MAX_CONNECTIONS
            && clients.iter().filter(|&&client| client == from).count() < MAX_PER_CLIENT;
        if has_room && (pods.contains(&from) || is_local(from) || is_mesh_peer(&node, from)) {
            let servers = servers.clone();
            clients.push(from);
            connections.spawn(async move {
                if let Err(error) = pass(client, &servers).await {
                    tracing::debug!(%from, %error, "failed to relay a connection to the API server");
                }
                from
            });
        }
    }
}

fn is_local(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Only its own relay translates a MeshPeer's connections to Services.
fn is_mesh_peer(node: &OwnNode, address: IpAddr) -> bool {
    let node = node.borrow().clone();
    let text = node.as_ref().and_then(|node| node.annotations().get(ANNOTATION_WIREGUARD_EXTERNAL_PEERS));
    let peers: ExternalPeers = text.and_then(|text| text.parse().ok()).unwrap_or_default();
    peers.by_name.values().flat_map(|peer| &peer.addresses).any(|own| own.addr() == address)
}

async fn pass(mut client: TcpStream, servers: &[SocketAddr]) -> io::Result<()> {
    let mut server = TcpStream::connect(servers).await?;
    for stream in [&client, &server] {
        stream.set_nodelay(true)?;
        SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE)?;
    }
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
