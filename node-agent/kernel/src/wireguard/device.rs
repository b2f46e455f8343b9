//! The mesh's own WireGuard device in the kernel. Peers are changed one at a time, so that the sessions of other peers
//! are not disturbed.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "the kernel's attributes are an open set: those we do not use are passed over"
)]

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use litek8s_plan::mesh::{KEEPALIVE, MeshOp, ObservedDevice};
use litek8s_plan::{AllowedIp, PeerKey};
use netlink_packet_wireguard::{
    WireguardAttribute, WireguardDeviceFlags, WireguardPeer, WireguardPeerAttribute, WireguardPeerFlags,
};
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::link::{InfoKind, LinkMessage};
use rtnetlink::{LinkMessageBuilder, LinkUnspec};

use super::{Wireguard, network, peer_with};
use crate::links::{delete_link, link_named};
use crate::rtnl::Rtnl;
use crate::{KernelError, Netns};

/// A WireGuard device. It exists until it is removed, also after this handle is dropped.
#[derive(Debug)]
pub struct WireguardDevice {
    name: String,
    rtnl: Rtnl,
    wireguard: Wireguard,
}

/// A private key. It has no `Debug` or `Display` output that shows it.
pub struct PrivateKey(pub [u8; 32]);

impl PrivateKey {
    /// The key as X25519 uses it and the kernel stores it (RFC 7748, section 5).
    pub fn clamped(&self) -> [u8; 32] {
        let mut key = self.0;
        key[0] &= 248;
        key[31] = key[31] & 127 | 64;
        key
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(..)")
    }
}

impl WireguardDevice {
    /// Creates the device `name` inside `namespace`, or opens the existing one, sets its private key and sets it up.
    /// A device that had another key loses its peers: they do not know the new key yet, or know it as that of another
    /// node, whose sessions this one would take. Needs a tokio runtime.
    ///
    /// # Errors
    /// When the kernel has no WireGuard support, or a link of another kind has the name.
    pub async fn create(namespace: &Netns, name: &str, key: &PrivateKey) -> Result<Self, KernelError> {
        let (rtnl, wireguard) = (Rtnl::open(namespace)?, Wireguard::open(namespace)?);
        let message =
            LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Wireguard).name(name.to_owned());
        let added = rtnl
            .change(RouteNetlinkMessage::NewLink(message.build()), NLM_F_CREATE | NLM_F_EXCL, || {
                format!("link add {name} type wireguard")
            })
            .await;
        match added {
            Err(KernelError::Refused { source, .. }) if source.raw_os_error() == Some(libc::EEXIST) => {}
            other => other?,
        }
        let device = Self { name: name.to_owned(), rtnl, wireguard };
        let link = link_named(&device.rtnl, name).await?;
        let key = WireguardAttribute::PrivateKey(key.clamped());
        let observed = device.wireguard.dump(&link).await?.unwrap_or_default();
        if !observed.iter().any(|attributes| attributes.contains(&key)) {
            let attributes = vec![WireguardAttribute::Flags(WireguardDeviceFlags::ReplacePeers), key];
            device.wireguard.set(name, attributes, || format!("wg set {name} private-key")).await?;
        }
        let up = LinkUnspec::new_with_ifindex(link.index).up().build();
        device.set_link(up, || format!("link set {name} up")).await?;
        Ok(device)
    }

    /// Reads the device's port, MTU and peers.
    ///
    /// # Errors
    /// When any part cannot be read completely, or the device no longer exists.
    pub async fn observe(&self) -> Result<ObservedDevice, KernelError> {
        let link = link_named(&self.rtnl, &self.name).await?;
        let messages = self.wireguard.dump(&link).await?;
        let messages = messages.ok_or_else(|| KernelError::NoLink(self.name.clone()))?;
        let mut observed = ObservedDevice { mtu: link.mtu, ..ObservedDevice::default() };
        messages.into_iter().for_each(|attributes| take_in(&mut observed, attributes));
        Ok(observed)
    }

    /// Applies one change.
    ///
    /// # Errors
    /// When the kernel refuses it.
    pub async fn apply(&self, op: &MeshOp) -> Result<(), KernelError> {
        let what = || format!("wg set {} {op}", self.name);
        let peer = match op {
            MeshOp::Port(port) => {
                return self
                    .wireguard
                    .set(&self.name, vec![WireguardAttribute::ListenPort(*port)], what)
                    .await;
            }
            MeshOp::Mtu(mtu) => {
                let index = link_named(&self.rtnl, &self.name).await?.index;
                return self.set_link(LinkUnspec::new_with_ifindex(index).mtu(*mtu).build(), what).await;
            }
            MeshOp::Allow { key, network } => {
                return self.wireguard.add(&self.allowed(*network), *key, what).await;
            }
            MeshOp::Disallow { key, network } => {
                return self.wireguard.remove(&self.allowed(*network), *key, what).await;
            }
            MeshOp::RemovePeer(key) => peer_with(key.0, WireguardPeerFlags::RemoveMe, Vec::new()),
            MeshOp::AddPeer { key, endpoint } => {
                change(*key, WireguardPeerFlags::empty(), *endpoint, Some(KEEPALIVE))
            }
            MeshOp::SetEndpoint { key, endpoint } => {
                change(*key, WireguardPeerFlags::UpdateOnly, Some(*endpoint), None)
            }
            MeshOp::SetKeepalive(key) => change(*key, WireguardPeerFlags::UpdateOnly, None, Some(KEEPALIVE)),
        };
        self.wireguard.set(&self.name, vec![WireguardAttribute::Peers(vec![peer])], what).await
    }

    /// Removes the device, and with it all its routes.
    ///
    /// # Errors
    /// When it no longer exists.
    pub async fn remove(self) -> Result<(), KernelError> {
        delete_link(&self.rtnl, &self.name).await
    }

    fn allowed(&self, network: ipnet::IpNet) -> AllowedIp {
        AllowedIp { interface: self.name.clone(), network }
    }

    async fn set_link(&self, message: LinkMessage, what: impl FnOnce() -> String) -> Result<(), KernelError> {
        self.rtnl.change(RouteNetlinkMessage::SetLink(message), 0, what).await
    }
}

fn change(
    key: PeerKey,
    flags: WireguardPeerFlags,
    endpoint: Option<SocketAddr>,
    keepalive: Option<u16>,
) -> WireguardPeer {
    let WireguardPeer(mut attributes) = peer_with(key.0, flags, Vec::new());
    attributes.extend(endpoint.map(WireguardPeerAttribute::Endpoint));
    attributes.extend(keepalive.map(WireguardPeerAttribute::PersistentKeepalive));
    WireguardPeer(attributes)
}

/// The seconds elapsed since a Unix time. 0 stands for "never" and gives `None`.
fn since(seconds: i64) -> Option<u64> {
    let at = UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).ok().filter(|seconds| *seconds > 0)?);
    Some(SystemTime::now().duration_since(at).unwrap_or_default().as_secs())
}

/// Adds the contents of one message. A peer with many allowed IPs continues in the next message, which repeats only its
/// key.
fn take_in(observed: &mut ObservedDevice, attributes: Vec<WireguardAttribute>) {
    for attribute in attributes {
        match attribute {
            WireguardAttribute::ListenPort(port) => observed.port = port,
            WireguardAttribute::Peers(peers) => peers.iter().for_each(|peer| take_in_peer(observed, peer)),
            _ => {}
        }
    }
}

fn take_in_peer(observed: &mut ObservedDevice, WireguardPeer(attributes): &WireguardPeer) {
    let key = attributes.iter().find_map(|attribute| match attribute {
        WireguardPeerAttribute::PublicKey(key) => Some(PeerKey(*key)),
        _ => None,
    });
    let Some(key) = key else { return };
    let peer = observed.peers.entry(key).or_default();
    for attribute in attributes {
        match attribute {
            WireguardPeerAttribute::Endpoint(endpoint) => peer.endpoint = Some(*endpoint),
            WireguardPeerAttribute::PersistentKeepalive(seconds) => peer.keepalive = *seconds,
            WireguardPeerAttribute::RxBytes(bytes) => peer.received = *bytes,
            WireguardPeerAttribute::TxBytes(bytes) => peer.sent = *bytes,
            WireguardPeerAttribute::LastHandshake(at) => peer.handshake = since(at.seconds),
            WireguardPeerAttribute::AllowedIps(networks) => {
                peer.allowed_ips.extend(networks.iter().filter_map(network));
            }
            _ => {}
        }
    }
}
