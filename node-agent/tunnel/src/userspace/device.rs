//! The WireGuard device itself: the `gotatun` library between a UDP socket and a TUN device.
//!
//! Of the library's two interfaces, only the typed one keeps a peer's session when the peer is changed. The library
//! stores allowed IPs twice: in the routing table that decides, and in a list for each peer. A network that moves to
//! another peer must also be deleted from its old peer's list, because the next change of that peer would bring it
//! back.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use gotatun::device::configure::{DeviceWrite, PeerStats};
use gotatun::device::{Device, DeviceBuilder, Peer};
use gotatun::x25519::PublicKey;
use ipnet::IpNet;
use ipnetwork::IpNetwork;
use litek8s_kernel::{Links, Netns, Tun};
use litek8s_plan::PeerKey;
use litek8s_plan::mesh::{KEEPALIVE, MeshOp, ObservedDevice, ObservedPeer};
use tokio::sync::watch;

use super::tun::{self, TunReader, TunWriter};
use super::udp::GsoSocketFactory;
use crate::KeyPair;

type Transports = (GsoSocketFactory, TunWriter, TunReader);

/// A userspace WireGuard device on a TUN interface.
pub(super) struct Userspace {
    name: String,
    links: Links,
    wireguard: Device<Transports>,
    mtu: watch::Sender<u16>,
}

impl Userspace {
    /// Opens the device in the network namespace of the calling thread. It has no port and no peers yet.
    pub(super) async fn open(name: &str, key: &KeyPair) -> anyhow::Result<Self> {
        let namespace = Netns::current()?;
        let tun = Tun::open_with_offloads(&namespace, name)?;
        let links = Links::open(&namespace)?;
        links.set_up(name).await?;
        let (mtu, watched) = watch::channel(u16::try_from(links.get(name).await?.mtu)?);
        let (writer, reader) = tun::split(tun, watched.into());
        let wireguard = DeviceBuilder::new()
            .with_udp(GsoSocketFactory)
            .with_ip_pair(writer, reader)
            .with_private_key(key.secret());
        Ok(Self { name: name.to_owned(), links, wireguard: wireguard.build().await?, mtu })
    }

    /// Completes when the device has failed.
    pub(super) async fn failed(&mut self) {
        self.wireguard.wait().await;
    }

    pub(super) async fn observe(&self) -> anyhow::Result<ObservedDevice> {
        let mtu = self.links.get(&self.name).await?.mtu;
        let (port, peers) =
            self.wireguard.read(async |device| (device.listen_port(), device.peers().await)).await;
        Ok(ObservedDevice { port, mtu, peers: peers.into_iter().map(observed).collect() })
    }

    pub(super) async fn apply(&self, op: &MeshOp) -> anyhow::Result<()> {
        match op {
            MeshOp::Port(port) => {
                if let Err(error) = self.wireguard.set_listen_port(*port).await {
                    // After the error, the library still considers the port its own. Setting port 0 makes it notice
                    // that it is not.
                    self.wireguard.set_listen_port(0).await?;
                    return Err(error).with_context(|| format!("listen on UDP port {port}"));
                }
                Ok(())
            }
            MeshOp::Mtu(mtu) => {
                self.links.set_mtu(&self.name, *mtu).await?;
                self.mtu.send_replace(u16::try_from(*mtu)?);
                Ok(())
            }
            MeshOp::RemovePeer(key) => Ok(self.wireguard.remove_peer(&public(*key)).await.map(drop)?),
            MeshOp::AddPeer { key, endpoint } => {
                let mut peer = Peer::new(public(*key));
                peer.endpoint = endpoint.map(unmapped);
                peer.keepalive = Some(KEEPALIVE);
                Ok(self.wireguard.add_or_update_peer(peer).await?)
            }
            MeshOp::SetEndpoint { key, endpoint } => {
                self.change(*key, |peer| peer.set_endpoint(Some(unmapped(*endpoint)))).await
            }
            MeshOp::SetKeepalive(key) => self.change(*key, |peer| peer.set_keepalive(Some(KEEPALIVE))).await,
            MeshOp::Allow { key, network } => {
                let there = self.wireguard.write(async |device| allow(device, *key, *network).await).await?;
                ensure!(there, "there is no peer {key}");
                Ok(())
            }
            MeshOp::Disallow { key, network } => {
                let network = in_its_words(*network);
                Ok(self
                    .wireguard
                    .write(async |device| take(device, Some(public(*key)), network).await)
                    .await?)
            }
        }
    }

    async fn change(
        &self,
        key: PeerKey,
        change: impl FnOnce(&mut gotatun::device::configure::PeerMut),
    ) -> anyhow::Result<()> {
        let there =
            self.wireguard.write(async |device| device.modify_peer(&public(key), change).await).await?;
        ensure!(there, "there is no peer {key}");
        Ok(())
    }

    pub(super) async fn stop(self) {
        self.wireguard.stop().await;
    }
}

/// Adds an allowed IP to a peer and removes it from its previous one. Both happen under one lock, so no packet sees the
/// intermediate state.
async fn allow(device: &mut DeviceWrite<'_, Transports>, key: PeerKey, network: IpNet) -> bool {
    let network = in_its_words(network);
    take(device, None, network).await;
    device.modify_peer(&public(key), |peer| peer.add_allowed_ip(network)).await
}

/// Removes an allowed IP from a peer, or without `from` from any peer.
async fn take(device: &mut DeviceWrite<'_, Transports>, from: Option<PublicKey>, network: IpNetwork) {
    for PeerStats { peer, .. } in device.peers().await {
        let holds = peer.allowed_ips.contains(&network);
        if holds && from.is_none_or(|from| from == peer.public_key) {
            let rest = peer.allowed_ips.into_iter().filter(|other| *other != network);
            device
                .modify_peer(&peer.public_key, |peer| {
                    peer.clear_allowed_ips();
                    peer.add_allowed_ips(rest);
                })
                .await;
        }
    }
}

fn observed(PeerStats { peer, stats, .. }: PeerStats) -> (PeerKey, ObservedPeer) {
    let bytes = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let networks = peer.allowed_ips.iter();
    let networks = networks.filter_map(|network| IpNet::new(network.network(), network.prefix()).ok());
    let found = ObservedPeer {
        endpoint: peer.endpoint.map(unmapped),
        keepalive: peer.keepalive.unwrap_or_default(),
        allowed_ips: networks.collect(),
        received: bytes(stats.rx_bytes),
        sent: bytes(stats.tx_bytes),
        handshake: stats.last_handshake.map(|age| age.as_secs()),
    };
    (PeerKey(peer.public_key.to_bytes()), found)
}

fn public(PeerKey(key): PeerKey) -> PublicKey {
    PublicKey::from(key)
}

fn in_its_words(network: IpNet) -> IpNetwork {
    match network {
        IpNet::V4(network) => IpNetwork::V4(
            ipnetwork::Ipv4Network::new_checked(network.network(), network.prefix_len())
                .unwrap_or_else(|| ipnetwork::Ipv4Network::from(network.network())),
        ),
        IpNet::V6(network) => IpNetwork::V6(
            ipnetwork::Ipv6Network::new_checked(network.network(), network.prefix_len())
                .unwrap_or_else(|| ipnetwork::Ipv6Network::from(network.network())),
        ),
    }
}

/// Converts an IPv4-mapped IPv6 address, as dual-stack sockets report it, to the IPv4 address.
fn unmapped(endpoint: SocketAddr) -> SocketAddr {
    SocketAddr::new(endpoint.ip().to_canonical(), endpoint.port())
}
