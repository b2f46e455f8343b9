//! Computes the desired state of the mesh on this node (device, peers, routes, filter) from the facts. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_crds::Route;

use super::desired::{Device, Mesh, MeshPeer, MeshRoute};
use super::facts::{MeshFacts, MeshNode, Own};
use super::filter::OverlayFilter;
use super::{LEAST_IPV4_MTU, LEAST_MTU, OVERHEAD, pod_side, probe_address};
use crate::Family;

/// A node that cannot be a peer, and why.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejected {
    /// An older node, or this node, has the same key.
    Key {
        /// The rejected node.
        node: String,
        /// The node that keeps the key.
        holder: String,
    },
    /// An older node, or this node, has a part of its pod network.
    Network {
        /// The rejected node.
        node: String,
        /// The node that keeps the network.
        holder: String,
        /// The network that overlaps.
        network: IpNet,
    },
}

/// Returns the desired state, and the nodes that cannot be peers. The result does not depend on the order of the nodes.
pub fn compile(facts: &MeshFacts) -> (Mesh, Vec<Rejected>) {
    let (nodes, rejected) = admitted(facts);
    let mut peers: BTreeMap<_, _> = nodes.values().map(|node| (node.key, own_entry(facts, node))).collect();
    for node in nodes.values() {
        let carrier = carrier(facts, &nodes, node);
        if let Some(entry) = peers.get_mut(&carrier.key) {
            entry.allowed_ips.extend(node.pod_cidrs.iter().map(IpNet::trunc));
            let behind = |pod: &IpAddr| node.pod_cidrs.iter().any(|cidr| cidr.contains(pod));
            let destinations = facts.gateways.iter().filter(|(_, pod)| behind(pod));
            entry.allowed_ips.extend(destinations.map(|(destination, _)| destination.trunc()));
        }
    }
    let device = device(&facts.own);
    let routes = routes(facts, &nodes, device.mtu);
    let members = nodes.values().flat_map(|node| &node.pod_cidrs);
    let pods: Vec<IpNet> = members.chain(&facts.own.pod_cidrs).map(IpNet::trunc).collect();
    let filter = OverlayFilter {
        relay: facts.own.relay,
        pods: IpNet::aggregate(&pods).into_iter().collect(),
        gateways: facts.gateways.keys().map(IpNet::trunc).collect(),
        port: facts.own.port,
        rewritten: facts.rewritten.clone(),
    };
    (Mesh { device, peers, routes, filter, missing: facts.missing }, rejected)
}

/// Returns the nodes that can be peers, by name. If several nodes claim a key or a network, the oldest one keeps it. If
/// an older node has this node's own key, this node gets no peers at all.
fn admitted(facts: &MeshFacts) -> (BTreeMap<&str, &MeshNode>, Vec<Rejected>) {
    let own = MeshNode {
        name: facts.own.name.clone(),
        key: facts.own.key,
        pod_cidrs: facts.own.pod_cidrs.clone(),
        candidates: Default::default(),
        created: facts.own.created,
    };
    let mut by_age: Vec<&MeshNode> = facts.nodes.iter().filter(|node| node.name != own.name).collect();
    by_age.sort_by_key(|node| (node.created, &node.name));
    // The other nodes do not accept this node as a peer then. WireGuard identifies a peer by its key, so any packet
    // from here would make them move the older node's session to this one.
    let mut older = by_age.iter().take_while(|node| (node.created, &node.name) < (own.created, &own.name));
    if let Some(holder) = older.find(|node| node.key == own.key) {
        let clone = Rejected::Key { node: own.name.clone(), holder: holder.name.clone() };
        return (BTreeMap::new(), vec![clone]);
    }
    let (mut nodes, mut rejected) = (BTreeMap::new(), Vec::new());
    for node in by_age {
        // This node keeps its own pod network even if an older node claims it too. The controller reports that conflict
        // in a condition.
        let others = std::iter::once(&own).chain(nodes.values().copied());
        match others.filter_map(|other| conflict(node, other)).next() {
            Some(found) => rejected.push(found),
            None => {
                nodes.insert(node.name.as_str(), node);
            }
        }
    }
    rejected.sort();
    (nodes, rejected)
}

fn conflict(node: &MeshNode, holder: &MeshNode) -> Option<Rejected> {
    let (name, other) = (node.name.clone(), holder.name.clone());
    if node.key == holder.key {
        return Some(Rejected::Key { node: name, holder: other });
    }
    let overlap =
        |cidr: &&IpNet| holder.pod_cidrs.iter().any(|other| other.contains(*cidr) || cidr.contains(other));
    let network = node.pod_cidrs.iter().find(overlap)?.trunc();
    Some(Rejected::Network { node: name, holder: other, network })
}

/// A peer's own WireGuard entry. It always holds the peer's probe addresses, even if its pods are reached through a
/// relay.
fn own_entry(facts: &MeshFacts, node: &MeshNode) -> MeshPeer {
    let hushed = facts.hushed.contains(&node.name);
    MeshPeer {
        node: node.name.clone(),
        endpoint: facts.aims.get(&node.name).copied().filter(|_| !hushed),
        hushed,
        allowed_ips: node.pod_cidrs.iter().map(|cidr| IpNet::from(probe_address(*cidr))).collect(),
    }
}

/// The node whose entry holds the pod networks of `node`: its relay, or the node itself. A relay that is not a peer
/// cannot be used.
fn carrier<'a>(facts: &MeshFacts, nodes: &BTreeMap<&str, &'a MeshNode>, node: &'a MeshNode) -> &'a MeshNode {
    match facts.routes.get(&node.name) {
        Some(Route::Via(relay)) => nodes.get(&**relay).copied().unwrap_or(node),
        Some(Route::Direct | Route::Unreachable) | None => node,
    }
}

fn device(own: &Own) -> Device {
    let addresses = own.pod_cidrs.iter().flat_map(|cidr| [pod_side(*cidr), probe_address(*cidr)]);
    Device {
        port: own.port,
        mtu: own.link_mtu.saturating_sub(OVERHEAD).max(LEAST_MTU),
        addresses: addresses.collect(),
    }
}

/// A route for each pod network of a peer. Destinations of gateways are routed by the gateways' own route tables.
fn routes(facts: &MeshFacts, nodes: &BTreeMap<&str, &MeshNode>, mtu: u32) -> BTreeMap<IpNet, MeshRoute> {
    let source = |network: &IpNet| {
        let family = Family::of(network.addr());
        let own = facts.own.pod_cidrs.iter().find(|cidr| Family::of(cidr.addr()) == family);
        own.map(|cidr| pod_side(*cidr))
    };
    let mut routes = BTreeMap::new();
    for (name, node) in nodes {
        let limit = facts.path_mtus.get(*name).copied().filter(|limit| *limit < mtu);
        for cidr in &node.pod_cidrs {
            let least = if cidr.addr().is_ipv4() { LEAST_IPV4_MTU } else { LEAST_MTU };
            let route = MeshRoute { source: source(cidr), mtu: limit.map(|limit| limit.max(least)) };
            routes.insert(cidr.trunc(), route);
        }
    }
    routes
}

#[cfg(test)]
pub(super) mod tests;
