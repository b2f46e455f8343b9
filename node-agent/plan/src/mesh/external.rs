//! Adds the peers that are no nodes, the MeshPeers, to a node's plan. Pure.
//!
//! Only its relay has such a peer in its device. All other nodes send its packets wherever those of the relay's pods go,
//! so they follow every change of that route, with or without an API.

mod filter;

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::desired::{Mesh, MeshPeer, MeshRoute};
use super::facts::Own;
use super::{LEAST_MTU, pod_side, probe_address};
use crate::PeerKey;
pub use filter::ExternalFilter;

/// A peer that is no node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct External {
    /// The name of its MeshPeer.
    pub name: String,
    /// Its public key.
    pub key: PeerKey,
    /// Its addresses, each with the prefix length of the peers' network.
    pub addresses: Vec<IpNet>,
    /// The pod networks of its relay.
    pub relay: Vec<IpNet>,
}

impl External {
    /// A peer of the relay that has these pod networks.
    pub fn new(name: String, key: PeerKey, addresses: Vec<IpNet>, relay: Vec<IpNet>) -> Self {
        Self { name, key, addresses, relay }
    }
}

impl Mesh {
    /// Adds external peers to a compiled plan. Returns what confines those of this node; it must be in force before the
    /// device has them.
    ///
    /// A peer with the key of a node, or with an address among pods, is left out. The controller reports both, but may
    /// not have seen a new Node yet.
    pub fn add_external(&mut self, own: &Own, peers: &[External]) -> ExternalFilter {
        let pod_cidrs: Vec<IpNet> = self.routes.keys().chain(&own.pod_cidrs).copied().collect();
        let pods = self.filter.pods.clone();
        let is_among_pods = |at: &IpNet| pods.iter().any(|pods| pods.contains(at) || at.contains(pods));
        let mut filter = ExternalFilter::default();
        for peer in peers.iter().filter(|peer| !peer.addresses.iter().any(is_among_pods)) {
            let hosts = peer.addresses.iter().map(|address| IpNet::from(address.addr()));
            if peer.relay != own.pod_cidrs {
                let carries =
                    |entry: &&mut MeshPeer| peer.relay.iter().any(|pods| entry.allowed_ips.contains(pods));
                let Some(carrier) = self.peers.values_mut().find(carries) else { continue };
                carrier.allowed_ips.extend(hosts);
            } else if peer.key != own.key && !self.peers.contains_key(&peer.key) {
                let allowed_ips: BTreeSet<IpNet> = hosts.collect();
                filter.peers.insert(peer.key, allowed_ips.iter().map(IpNet::addr).collect());
                self.peers.insert(
                    peer.key,
                    MeshPeer { node: peer.name.clone(), allowed_ips, ..MeshPeer::default() },
                );
            }
            peer.addresses.iter().for_each(|address| self.route_external(own, address.trunc(), &peer.relay));
        }
        if !filter.peers.is_empty() {
            filter.nodes =
                pod_cidrs.iter().flat_map(|cidr| [pod_side(*cidr), probe_address(*cidr)]).collect();
            filter.pods = pods;
        }
        filter
    }

    /// Nothing probes the path to a peer, which changes as it roams. So it gets the least MTU, or that of the path to its
    /// relay if that is less.
    fn route_external(&mut self, own: &Own, network: IpNet, relay: &[IpNet]) {
        let same_family = |other: &&IpNet| other.addr().is_ipv4() == network.addr().is_ipv4();
        let limits = relay.iter().chain([&network]).filter(same_family);
        let mtu = limits.filter_map(|to| self.routes.get(to)?.mtu).fold(LEAST_MTU, u32::min);
        let source = own.pod_cidrs.iter().find(same_family).map(|cidr| pod_side(*cidr));
        self.routes.insert(network, MeshRoute { source, mtu: Some(mtu) });
        self.filter.pods.insert(network);
    }
}

#[cfg(test)]
mod tests {
    use litek8s_crds::Route;

    use super::*;
    use crate::mesh::compile::tests::{facts, node};
    use crate::mesh::{MeshFacts, compile};

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    fn planned(facts: &MeshFacts, key: u8, address: &str, relay: u8) -> (Mesh, ExternalFilter) {
        let peer =
            External::new("laptop".into(), PeerKey([key; 32]), vec![net(address)], node(relay).pod_cidrs);
        let (mut mesh, _) = compile(facts);
        let filter = mesh.add_external(&facts.own, &[peer]);
        (mesh, filter)
    }

    #[test]
    fn its_relay_accepts_only_a_peers_own_address_from_it() {
        let (mesh, filter) = planned(&facts(), 9, "10.42.255.7/24", 1);
        assert_eq!(mesh.peers[&PeerKey([9; 32])].allowed_ips, [net("10.42.255.7/32")].into());
        assert_eq!(mesh.routes[&net("10.42.255.0/24")].mtu, Some(1280));
        assert!(filter.table(&mesh.filter).chains.contains_key("from-peers"));
    }

    #[test]
    fn other_nodes_follow_the_route_to_the_relay_and_its_mtu() {
        let mut facts = facts();
        facts.routes.insert("node-2".into(), Route::Via("node-3".into()));
        facts.path_mtus.insert("node-2".into(), 1200);
        let (mesh, filter) = planned(&facts, 9, "10.42.255.7/24", 2);
        assert!(mesh.peers[&PeerKey([3; 32])].allowed_ips.contains(&net("10.42.255.7/32")));
        assert!(!mesh.peers.contains_key(&PeerKey([9; 32])));
        assert_eq!(mesh.routes[&net("10.42.255.0/24")].mtu, Some(1200));
        assert_eq!(filter.table(&mesh.filter), mesh.filter.table());
    }

    #[test]
    fn a_peer_takes_neither_key_nor_address_from_a_node() {
        let free = "10.42.255.7/24";
        for (key, address, relay) in
            [(1, free, 1), (2, free, 1), (9, "10.42.3.7/24", 2), (9, "10.0.0.7/8", 1)]
        {
            let (mesh, filter) = planned(&facts(), key, address, relay);
            assert_eq!((mesh.peers, filter), (compile(&facts()).0.peers, ExternalFilter::default()));
        }
    }
}
