//! Admits MeshPeers: gives each its addresses and its relay, or says why not. Pure.
//!
//! A device's configuration cannot be changed from here. So what it contains is chosen once, and kept in the status
//! whatever happens to the relay.
//!
//! # Reasons: MeshPeer
//!
//! - `Configured`: The relay accepts the device.
//! - `Handshake`, `NoHandshake`: Whether the device completed a handshake in the last three minutes.
//! - `DuplicateKey`: A Node or another MeshPeer already has this key.
//! - `AddressUnavailable`: The address is taken or outside the pod network, or that network is unknown.

mod addresses;
mod relays;

use std::collections::BTreeMap;
use std::sync::Arc;

use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{ExternalPeer, ExternalPeers, MeshPeer, MeshPeerStatus, names};

use self::addresses::Addresses;
use self::relays::Relay;
use super::pod_cidrs::PodNetworks;
use crate::runtime::{Verdict, condition};

/// What to write.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The peers of each relay that has any.
    pub(super) by_relay: BTreeMap<String, ExternalPeers>,
    pub(super) statuses: Vec<(Arc<MeshPeer>, MeshPeerStatus)>,
}

/// The addresses that no Node may get. The relays know them before the MeshPeers are listed.
pub(super) fn reserved(peers: &[Arc<MeshPeer>], nodes: &[Arc<Node>]) -> Vec<IpNet> {
    let lists = nodes.iter().filter_map(|node| {
        node.annotations().get(names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS)?.parse::<ExternalPeers>().ok()
    });
    let listed = lists.flat_map(|list| list.by_name.into_values()).flat_map(|peer| peer.addresses);
    let assigned = peers.iter().flat_map(|peer| peer.addresses());
    assigned.chain(listed.map(|address| address.addr())).map(IpNet::from).collect()
}

/// A peer that is being deleted is left out, whatever finalizer holds it.
pub(super) fn admit(
    peers: &[Arc<MeshPeer>],
    nodes: &[Arc<Node>],
    networks: &PodNetworks,
    now: Timestamp,
) -> Admission {
    let mut peers: Vec<_> = peers.iter().filter(|peer| peer.metadata.deletion_timestamp.is_none()).collect();
    if peers.is_empty() {
        return Admission::default();
    }
    let relays: Vec<Relay> = nodes.iter().filter_map(|node| Relay::of(node)).collect();
    // A peer that works keeps its key, also against an older one that is edited.
    peers.sort_by_cached_key(|peer| {
        (!relays.iter().any(|relay| relay.lists(peer)), peer.creation_timestamp(), peer.name_any())
    });
    let keys = nodes.iter().filter(|node| node.metadata.deletion_timestamp.is_none()).filter_map(|node| {
        let key = node.annotations().get(names::ANNOTATION_WIREGUARD_PUBLIC_KEY)?;
        Some((key.clone(), format!("Node {}", node.name_any())))
    });
    let addresses = Addresses::new(networks, nodes, &peers);
    let mut round = Round { relays: &relays, addresses, keys: keys.collect(), by_relay: BTreeMap::new() };
    let statuses = peers.into_iter().map(|peer| (peer.clone(), round.status(peer, now))).collect();
    Admission { by_relay: round.by_relay, statuses }
}

/// What has been given out so far.
struct Round<'a> {
    relays: &'a [Relay],
    addresses: Addresses<'a>,
    /// Kind and name of the holder of each key.
    keys: BTreeMap<String, String>,
    by_relay: BTreeMap<String, ExternalPeers>,
}

impl Round<'_> {
    fn status(&mut self, peer: &MeshPeer, now: Timestamp) -> MeshPeerStatus {
        let mut status = peer.status.clone().unwrap_or_default();
        let admitted = self.admit(peer, &mut status);
        let connected = match admitted {
            Ok(true) => Some(Verdict::new(true, "Handshake", "the device has a session with its relay")),
            Ok(false) => Some(Verdict::new(false, "NoHandshake", "no handshake in the last three minutes")),
            Err(_) => None,
        };
        let configured =
            || Verdict::new(true, "Configured", format!("Node {} accepts the device", status.relay));
        let ready = admitted.err().unwrap_or_else(configured);
        let verdicts = [(MeshPeer::READY, Some(ready)), (MeshPeer::CONNECTED, connected)];
        let conditions = verdicts.into_iter().filter_map(|(type_, verdict)| {
            Some(condition(type_, &verdict?, peer.metadata.generation, &status.conditions, now))
        });
        status.conditions = conditions.collect();
        status
    }

    /// Returns whether the peer is connected, or why it is not ready.
    fn admit(&mut self, peer: &MeshPeer, status: &mut MeshPeerStatus) -> Result<bool, Verdict> {
        let (name, key) = (peer.name_any(), &peer.spec.public_key);
        if let Some(holder) = self.keys.get(key) {
            let message = format!("{holder} has the same public key: give each device a key of its own");
            return Err(Verdict::new(false, "DuplicateKey", message));
        }
        self.keys.insert(key.clone(), format!("MeshPeer {name}"));

        let assigned = self.addresses.assign(peer);
        let addresses = assigned.map_err(|message| Verdict::new(false, "AddressUnavailable", message))?;
        status.addresses = addresses.iter().map(|address| address.addr().to_string()).collect();
        status.pod_networks = self.addresses.clusters(peer).iter().map(ToString::to_string).collect();

        let wanted = peer.spec.relay.as_ref().or(Some(&status.relay)).filter(|name| !name.is_empty());
        let relay = relays::choose(self.relays, wanted.map(String::as_str), &self.by_relay)?;
        if status.relay != relay.name {
            (status.relay, status.relay_public_key) = (relay.name.clone(), relay.key.clone());
        }
        status.endpoint = relay.endpoint.to_string();

        // Until the status is stored, the next round may choose otherwise.
        let stored = peer.status.as_ref();
        if stored.is_some_and(|stored| stored.relay == status.relay && stored.addresses == status.addresses) {
            let listed = self.by_relay.entry(relay.name.clone()).or_default();
            listed.by_name.insert(name, ExternalPeer::new(key.clone(), addresses));
        }
        relay.session(peer, &status.relay_public_key)
    }
}

#[cfg(test)]
mod tests;
