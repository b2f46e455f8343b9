//! Remembers the address of this machine to which each peer writes, so that replies leave from it as with the kernel's
//! WireGuard. A NAT or firewall in front of the peer drops replies from any other address.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The number of peers that are remembered. Anyone can send datagrams, so all are forgotten when it is reached; each peer's
/// next datagram brings its entry back.
const MAX_PEERS: usize = 16_384;

/// By a peer's endpoint: the address that it wrote to, and whether the routing table would choose another source.
#[derive(Debug, Clone, Default)]
pub(super) struct Sources(Arc<Mutex<HashMap<SocketAddr, (IpAddr, bool)>>>);

impl Sources {
    /// Records that `peer` has sent a datagram to `local`.
    pub(super) fn record(&self, peer: SocketAddr, local: IpAddr) {
        if self.lock().get(&peer).is_some_and(|(known, _)| *known == local) {
            return;
        }
        // A source that is not set follows the routing table, as when a second line takes over.
        let is_needed = default_source(peer).is_some_and(|default| default != local);
        let mut all = self.lock();
        if all.len() >= MAX_PEERS {
            all.clear();
        }
        all.insert(peer, (local, is_needed));
    }

    /// The source address that datagrams to `peer` need.
    pub(super) fn get(&self, peer: SocketAddr) -> Option<IpAddr> {
        self.lock().get(&peer).filter(|(_, is_needed)| *is_needed).map(|(local, _)| *local)
    }

    pub(super) fn forget(&self, peer: SocketAddr) {
        self.lock().remove(&peer);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<SocketAddr, (IpAddr, bool)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The source address that the routing table chooses. Connecting a UDP socket sends nothing.
fn default_source(peer: SocketAddr) -> Option<IpAddr> {
    let any = if peer.is_ipv4() { IpAddr::from([0_u8; 4]) } else { IpAddr::from([0_u8; 16]) };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
