//! Follows the MeshPeers that the relays' Nodes list, and the sessions of this node's own. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ipnet::IpNet;
use litek8s_crds::ExternalSessions;
use litek8s_plan::PeerKey;
use litek8s_plan::mesh::{External, ExternalFilter, Mesh, MeshRoute, ObservedDevice, ObservedPeer, Own};

/// The seconds after a handshake at which WireGuard discards its session (`REJECT_AFTER_TIME`).
const SESSION_LIFETIME: u64 = 180;
/// The size of a handshake initiation in bytes.
const INITIATION_SIZE: u64 = 148;
/// How long a peer without a session keeps its endpoint. WireGuard would call it there for ever.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a route outlasts its last peer. Until TCP gives up (`tcp_retries2`), pods repeat what they had sent to it,
/// and the default route would carry that unencrypted.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(1000);

/// The external peers of all relays.
#[derive(Debug, Default)]
pub(super) struct Externals {
    peers: Vec<External>,
    /// The routes to peers, each with the time at which it was last needed.
    routes: BTreeMap<IpNet, (MeshRoute, Instant)>,
    /// Since when own peers have had an endpoint and no session.
    expired: BTreeMap<PeerKey, Instant>,
    /// The own peers that were connected at the last reading.
    connected: BTreeSet<PeerKey>,
}

impl Externals {
    /// Returns whether the peers have changed.
    pub(super) fn set(&mut self, peers: Vec<External>) -> bool {
        std::mem::replace(&mut self.peers, peers) != self.peers
    }

    /// Adds the peers to a plan.
    pub(super) fn plan(&mut self, mesh: &mut Mesh, own: &Own, now: Instant) -> ExternalFilter {
        let filter = mesh.add_external(own, &self.peers);
        for (key, _) in self.expired.extract_if(.., |_, since| now >= *since + ENDPOINT_TIMEOUT) {
            if let Some(peer) = mesh.peers.get_mut(&key).filter(|_| filter.peers().contains_key(&key)) {
                peer.hushed = true;
            }
        }
        for network in self.peers.iter().flat_map(|peer| &peer.addresses).map(IpNet::trunc) {
            self.routes.extend(mesh.routes.get(&network).map(|route| (network, (route.clone(), now))));
        }
        self.routes.retain(|network, (route, needed)| {
            let has_source = route.source.is_some_and(|source| mesh.device.addresses.contains(&source));
            has_source && !own.pod_cidrs.contains(network) && now < *needed + ROUTE_TIMEOUT
        });
        for (network, (route, _)) in &self.routes {
            mesh.routes.entry(*network).or_insert_with(|| route.clone());
        }
        filter
    }

    /// Those of this node's `own` peers that the device has, with their addresses.
    pub(super) fn present<'a>(
        &'a self,
        own: &'a ExternalFilter,
        device: &'a ObservedDevice,
    ) -> impl Iterator<Item = (&'a External, &'a ObservedPeer)> {
        self.peers.iter().filter_map(|peer| {
            let (addresses, found) = (own.peers().get(&peer.key)?, device.peers.get(&peer.key)?);
            addresses.iter().all(|ip| found.allowed_ips.contains(&IpNet::from(*ip))).then_some((peer, found))
        })
    }

    /// Reads the sessions from the device.
    pub(super) fn observe(
        &mut self,
        own: &ExternalFilter,
        device: &ObservedDevice,
        now: Instant,
    ) -> ExternalSessions {
        let (mut sessions, mut expired) = (ExternalSessions::default(), BTreeMap::new());
        let mut connected = BTreeSet::new();
        for (peer, found) in self.present(own, device) {
            // WireGuard in user space counts a handshake once it has answered, whether or not the answer arrives.
            let has_sent_data = found.received % INITIATION_SIZE != 0;
            let is_connected = found.handshake.is_some_and(|age| age < SESSION_LIFETIME)
                && (has_sent_data || self.connected.contains(&peer.key));
            connected.extend(is_connected.then_some(peer.key));
            sessions.by_key.insert(peer.key.to_string(), is_connected);
            if !is_connected && found.endpoint.is_some() {
                expired.insert(peer.key, self.expired.get(&peer.key).copied().unwrap_or(now));
            }
        }
        (self.expired, self.connected) = (expired, connected);
        sessions
    }
}

#[cfg(test)]
mod tests {
    use litek8s_plan::mesh::Navigator;

    use super::*;

    const KEY: PeerKey = PeerKey([9; 32]);

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    fn laptop() -> Externals {
        let peer =
            External::new("laptop".into(), KEY, vec![net("10.42.255.7/24")], vec![net("10.42.0.0/24")]);
        Externals { peers: vec![peer], ..Externals::default() }
    }

    fn planned(externals: &mut Externals, now: Instant) -> (Mesh, ExternalFilter) {
        let (name, key, pod_cidrs) = ("cloud".to_owned(), PeerKey([1; 32]), vec![net("10.42.0.0/24")]);
        let own = Own { name, key, pod_cidrs, port: 51820, link_mtu: 1500, relay: true, created: 0 };
        let (mut mesh, _) =
            Navigator::new(own.clone(), Default::default(), BTreeMap::new(), 0).mesh().unwrap();
        let filter = externals.plan(&mut mesh, &own, now);
        (mesh, filter)
    }

    #[test]
    fn a_removed_peer_goes_at_once_and_its_route_later() {
        let (mut externals, start) = (laptop(), Instant::now());
        planned(&mut externals, start);
        assert!(externals.set(Vec::new()));
        let (mesh, _) = planned(&mut externals, start);
        assert!(mesh.peers.is_empty() && mesh.routes.contains_key(&net("10.42.255.0/24")));
        assert!(planned(&mut externals, start + ROUTE_TIMEOUT).0.routes.is_empty());
    }

    #[test]
    fn only_a_peer_that_has_left_loses_its_endpoint() {
        for (handshake, received, is_connected) in
            [(Some(5), 180, true), (Some(5), 3 * 148, false), (Some(200), 180, false), (None, 0, false)]
        {
            let (mut externals, start) = (laptop(), Instant::now());
            let (mesh, own) = planned(&mut externals, start);
            let (endpoint, allowed_ips) =
                ("198.51.100.7:4000".parse().ok(), mesh.peers[&KEY].allowed_ips.clone());
            let peer = ObservedPeer { endpoint, allowed_ips, handshake, received, ..ObservedPeer::default() };
            let device = ObservedDevice { peers: [(KEY, peer)].into(), ..ObservedDevice::default() };
            assert_eq!(externals.observe(&own, &device, start).by_key[&KEY.to_string()], is_connected);
            assert!(!planned(&mut externals, start).0.peers[&KEY].hushed);
            assert_eq!(planned(&mut externals, start + ENDPOINT_TIMEOUT).0.peers[&KEY].hushed, !is_connected);
        }
    }
}
