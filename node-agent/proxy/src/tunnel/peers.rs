//! The nodes at the tunnel's other ends, and their numbers. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_nft::Family;
use litek8s_plan::mesh::pod_side;

use crate::marks::node_number;
use crate::topology::{NodeInfo, Topology};

#[derive(Debug)]
pub(super) struct Peer<'a> {
    pub(super) name: &'a str,
    pub(super) number: u32,
    pub(super) node: &'a NodeInfo,
    /// The outer addresses: IPv4 if both nodes have it.
    pub(super) local: IpAddr,
    pub(super) remote: IpAddr,
}

impl Peer<'_> {
    /// Its number in these bits of a mark.
    pub(super) fn mark(&self, mask: u32) -> u32 {
        self.number << mask.trailing_zeros()
    }
}

#[derive(Debug)]
pub(super) struct Peers<'a> {
    pub(super) own_networks: &'a [IpNet],
    /// Those of all nodes, merged.
    pub(super) pod_networks: Vec<IpNet>,
    pub(super) others: Vec<Peer<'a>>,
}

impl<'a> Peers<'a> {
    /// Nodes that cannot be told apart are left out, by all nodes alike. The error says why this one takes no part.
    pub(super) fn of(topology: &'a Topology) -> Result<Self, String> {
        let own_networks = topology.own_networks();
        if !topology.mesh || own_networks.is_empty() {
            return Err(
                "the node is not in the mesh; give it a pod network, and run its agent with --mesh true"
                    .to_owned(),
            );
        }
        let conflicts = conflicts(topology);
        if let Some(other) = conflicts.get(topology.node.as_str()) {
            return Err(format!(
                "its pod network conflicts with that of {other}; give one of the nodes a different pod network"
            ));
        }
        let peer = |(name, node): (&'a String, &'a NodeInfo)| {
            let ends = |family| Some((address(own_networks, family)?, address(&node.pod_networks, family)?));
            let (local, remote) = ends(Family::V4).or_else(|| ends(Family::V6))?;
            Some(Peer { name, number: node_number(&node.pod_networks)?, node, local, remote })
        };
        let nodes = topology.nodes();
        let others = nodes
            .iter()
            .filter(|(name, _)| **name != topology.node && !conflicts.contains_key(name.as_str()));
        let all: Vec<IpNet> = nodes.values().flat_map(|node| &node.pod_networks).copied().collect();
        let others = others.filter_map(peer).collect();
        Ok(Self { own_networks, pod_networks: IpNet::aggregate(&all), others })
    }
}

fn address(networks: &[IpNet], family: Family) -> Option<IpAddr> {
    networks.iter().copied().map(pod_side).find(|ip| Family::of(*ip) == family)
}

/// For each node that shares its number or a part of a pod network: with whom.
fn conflicts(topology: &Topology) -> BTreeMap<&str, &str> {
    let (mut pairs, mut numbers, mut networks) = (Vec::new(), BTreeMap::new(), Vec::new());
    for (name, node) in topology.nodes().iter() {
        let name = name.as_str();
        pairs.extend(
            node_number(&node.pod_networks)
                .and_then(|number| numbers.insert(number, name))
                .map(|other| (name, other)),
        );
        networks.extend(node.pod_networks.iter().map(|network| (*network, name)));
    }
    // A network then comes before those that it contains.
    networks.sort();
    let mut enclosing: Option<(IpNet, &str)> = None;
    for (network, name) in networks {
        match enclosing {
            Some((wide, other)) if wide.contains(&network) => pairs.push((name, other)),
            Some(_) | None => enclosing = Some((network, name)),
        }
    }
    pairs.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]).collect()
}
