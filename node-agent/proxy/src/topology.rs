//! Where this node is, and where an endpoint is as seen from it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use litek8s_plan::mesh::pod_side;

const ZONE: &str = "topology.kubernetes.io/zone";

/// Where an endpoint is. That decides how its answers find their way back through this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// On this node.
    Here,
    /// In the pod network of another node, behind the mesh.
    Mesh,
    /// Anywhere else: another node itself, or a host outside the cluster.
    Elsewhere,
}

/// What the Nodes say about places.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) node: String,
    pub(crate) zone: Option<String>,
    /// Whether this node reaches the pods of others by the mesh.
    mesh: bool,
    pod_networks: BTreeMap<String, Vec<IpNet>>,
    /// The values of `pod_networks`, for lookups by address.
    sorted: BTreeSet<IpNet>,
}

impl Topology {
    pub(crate) fn new(node: &str, mesh: bool) -> Self {
        Self { node: node.to_owned(), mesh, ..Self::default() }
    }

    /// The same node among exactly these Nodes.
    pub(crate) fn among<'a>(&self, nodes: impl IntoIterator<Item = &'a Node>) -> Self {
        let mut topology = Self::new(&self.node, self.mesh);
        for node in nodes {
            topology.note(name(node), Some(node));
        }
        topology.sort();
        topology
    }

    /// Takes in a change of a Node, and returns whether it matters.
    pub(crate) fn update(&mut self, node: &Node, exists: bool) -> bool {
        let changed = self.note(name(node), exists.then_some(node));
        if changed {
            self.sort();
        }
        changed
    }

    fn note(&mut self, name: &str, node: Option<&Node>) -> bool {
        let listed = node.and_then(|node| node.spec.as_ref()?.pod_cidrs.as_ref()).into_iter().flatten();
        let networks: Vec<IpNet> =
            listed.filter_map(|text| text.parse().ok()).map(|net| IpNet::trunc(&net)).collect();
        let before = if networks.is_empty() {
            self.pod_networks.remove(name)
        } else {
            self.pod_networks.insert(name.to_owned(), networks.clone())
        };
        let mut changed = before.unwrap_or_default() != networks;
        if name == self.node {
            let zone = node.and_then(|node| node.metadata.labels.as_ref()?.get(ZONE)).cloned();
            changed |= std::mem::replace(&mut self.zone, zone) != self.zone;
        }
        changed
    }

    fn sort(&mut self) {
        self.sorted = self.pod_networks.values().flatten().copied().collect();
    }

    /// This node's pod networks.
    pub(crate) fn own_networks(&self) -> &[IpNet] {
        self.pod_networks.get(&self.node).map_or(&[], Vec::as_slice)
    }

    /// The place of an endpoint with this address and `nodeName`.
    pub(crate) fn place(&self, address: IpAddr, node: Option<&str>) -> Place {
        if node == Some(&self.node) || self.own_networks().iter().any(|network| network.contains(&address)) {
            Place::Here
        } else if self.mesh && self.pod_network(address).is_some() {
            Place::Mesh
        } else {
            Place::Elsewhere
        }
    }

    /// Whether an endpoint with this address and `nodeName` is that node itself, and not one of its pods.
    pub(crate) fn is_node(&self, address: IpAddr, node: Option<&str>) -> bool {
        node.is_some() && self.pod_network(address).is_none_or(|network| pod_side(network) == address)
    }

    fn pod_network(&self, address: IpAddr) -> Option<IpNet> {
        self.sorted.range(..=IpNet::from(address)).next_back().copied().filter(|net| net.contains(&address))
    }
}

fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}
