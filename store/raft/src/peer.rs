//! The other servers of the cluster, and the transport that carries requests to them.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::BasicNode;

/// Marks a witness, as a suffix of its address in openraft's membership.
const WITNESS: &str = " witness";

/// A server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its Raft node id, which is never used for another server of the cluster.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The address at which the other servers reach it.
    pub address: String,
    /// Whether it is a witness: a voter without state.
    pub witness: bool,
}

/// Whether `address` cannot be reached from other machines: it is empty, loopback or unspecified.
pub fn leads_home(address: &str) -> bool {
    let parsed = address.parse::<SocketAddr>().map(|address| address.ip());
    address.is_empty() || parsed.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

/// Carries requests to the other servers.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request and returns the answer of [`crate::Replica::receive`] at the other server. If the future is
    /// dropped, the other server may still handle the request.
    fn call(&self, to: &Peer, request: Bytes, timeout: Duration) -> BoxFuture<'static, io::Result<Bytes>>;

    /// Like [`call`](Self::call), but only to the address in `to`, even if the transport has another path to that server.
    fn call_at_address(
        &self,
        to: &Peer,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        self.call(to, request, timeout)
    }
}

/// How a new data directory starts. A directory that already has an identity keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// As the first server of a new cluster.
    New,
    /// As a server that an existing cluster will add to its members later.
    Join {
        /// The id of the cluster.
        cluster: u128,
        /// The Raft node id that the cluster gave to the server.
        node: u64,
    },
}

impl Peer {
    /// Encodes the peer as a node of openraft's membership: name, address and, for a witness, a mark in one string.
    pub(crate) fn node(&self) -> BasicNode {
        let mark = if self.witness { WITNESS } else { "" };
        BasicNode { addr: format!("{} {}{mark}", self.name, self.address) }
    }

    /// Decodes a node of openraft's membership. The node of a server that was alone may have a name only.
    pub(crate) fn of(id: u64, node: &BasicNode) -> Self {
        let (name, address) = node.addr.split_once(' ').unwrap_or((&node.addr, ""));
        let server = address.strip_suffix(WITNESS);
        let address = server.unwrap_or(address).to_owned();
        Self { id, name: name.to_owned(), address, witness: server.is_some() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_comes_back_from_the_membership() {
        for witness in [false, true] {
            let address = "192.0.2.1:6444".to_owned();
            let peer = Peer { id: 7, name: "a".to_owned(), address, witness };
            assert_eq!(Peer::of(7, &peer.node()), peer);
        }
        let alone = Peer::of(1, &BasicNode { addr: "a".to_owned() });
        assert_eq!((alone.name.as_str(), alone.address.as_str()), ("a", ""));
    }

    #[test]
    fn loopback_is_nowhere_for_others() {
        assert!(leads_home("127.0.0.1:6444") && leads_home("[::]:1") && !leads_home("192.0.2.1:6444"));
    }
}
