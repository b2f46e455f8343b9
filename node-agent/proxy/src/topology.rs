//! Where this node is, and where an endpoint is as seen from it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::client_address::{ANNOTATION_TUNNEL, TunnelReport, has_standalone_agent};
use litek8s_crds::names::{ANNOTATION_WIREGUARD_PATHS, ANNOTATION_WIREGUARD_PUBLIC_KEY};
use litek8s_plan::mesh::{is_private, pod_side};
use serde::{Deserialize, Serialize};

use crate::marks::device_mark;

const ZONE: &str = "topology.kubernetes.io/zone";
/// The ports that are led through the mesh as a kubelet's. A node declares its own address and port, and with any port
/// it could draw the cluster's connections to any server.
const KUBELET_PORTS: std::ops::Range<u16> = 10250..10300;

/// Where an endpoint is. That decides how its answers find their way back through this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// On this node.
    Here,
    /// In the pod network of another node, behind the mesh.
    Mesh,
    /// Anywhere else: another node itself, or a host outside the cluster.
    Elsewhere,
    /// On the LAN of a node in another site. The tunnel leads there for connections with this conntrack mark.
    Device(u32),
}

/// How this node reaches a device: an endpoint that is written by hand and names a node, but is not that node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeviceWay {
    /// By the machine's own routes.
    Direct,
    /// Through the tunnel, with this conntrack mark.
    Tunnel(u32),
    /// Not at all, or not yet.
    None,
}

/// What the proxy reads of a Node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeInfo {
    pub(crate) pod_networks: Vec<IpNet>,
    /// Its first `InternalIP` of each family, which its pods with `hostNetwork` have too.
    addresses: Vec<IpAddr>,
    /// The other IP addresses in its status.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    other_addresses: Vec<IpAddr>,
    zone: Option<String>,
    /// The kubelet's port, if the node has a standalone agent and is in the mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    kubelet_port: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tunnel: Option<TunnelState>,
    /// Whether its agent is of a release that leads to devices on its LAN.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    serves_devices: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_tunnel_problem: bool,
}

/// What a node says of its tunnel for clients' addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TunnelState {
    /// With all of the machine's addresses.
    Ready(Vec<IpAddr>),
    /// Its report is not one of its present boot, and its agent may be of a release without the tunnel.
    Outdated,
}

/// By name.
pub(crate) type Nodes = Arc<BTreeMap<String, NodeInfo>>;

impl NodeInfo {
    fn of(node: &Node) -> Self {
        let networks = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let all = addresses.clone().filter_map(|one| one.address.parse().ok());
        let internal = addresses.filter(|one| one.type_ == "InternalIP");
        let mut addresses: Vec<IpAddr> = internal.filter_map(|one| one.address.parse().ok()).collect();
        addresses.sort_by_key(IpAddr::is_ipv6);
        addresses.dedup_by_key(|address| address.is_ipv6());
        let report = TunnelReport::effective(node);
        Self {
            pod_networks: networks
                .filter_map(|text| text.parse().ok())
                .map(|net| IpNet::trunc(&net))
                .collect(),
            other_addresses: all.filter(|ip| !addresses.contains(ip)).collect(),
            addresses,
            zone: node.metadata.labels.as_ref().and_then(|labels| labels.get(ZONE)).cloned(),
            kubelet_port: kubelet_port(node),
            serves_devices: has_standalone_agent(node)
                && node.annotations().contains_key(ANNOTATION_WIREGUARD_PATHS),
            has_tunnel_problem: report.as_ref().is_some_and(|report| report.problem.is_some()),
            tunnel: match report {
                Some(report) => report.problem.is_none().then_some(TunnelState::Ready(report.addresses)),
                None => node.annotations().contains_key(ANNOTATION_TUNNEL).then_some(TunnelState::Outdated),
            },
        }
    }
}

fn kubelet_port(node: &Node) -> Option<u16> {
    let status =
        node.status.as_ref().filter(|_| node.annotations().contains_key(ANNOTATION_WIREGUARD_PUBLIC_KEY))?;
    let has_agent = status.node_info.as_ref()?.kubelet_version.contains("litek8s");
    let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    u16::try_from(port).ok().filter(|port| has_agent && *port != 0)
}

/// How the kubelets' ports are reached. The mesh leads to other sites, and passes the nodes' firewalls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Kubelets {
    pub(crate) own: Vec<SocketAddr>,
    /// The address in the mesh for each of the others. It lacks a socket that nodes in several sites have: a client would
    /// get the figures of the wrong one.
    pub(crate) others: BTreeMap<SocketAddr, IpAddr>,
}

/// What the Nodes say about places.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) node: String,
    /// Whether this node reaches the pods of others by the mesh.
    pub(crate) mesh: bool,
    nodes: Nodes,
    by_pod_network: BTreeMap<IpNet, String>,
    /// `None` for an address that nodes in several sites have.
    by_address: BTreeMap<IpAddr, Option<String>>,
    other_addresses: BTreeSet<IpAddr>,
    pub(crate) kubelets: Kubelets,
}

impl Topology {
    pub(crate) fn new(node: &str, mesh: bool) -> Self {
        Self { node: node.to_owned(), mesh, ..Self::default() }
    }

    /// The same node among exactly these Nodes.
    pub(crate) fn among<'a>(&self, nodes: impl IntoIterator<Item = &'a Node>) -> Self {
        self.with(Arc::new(
            nodes.into_iter().map(|node| (name(node).to_owned(), NodeInfo::of(node))).collect(),
        ))
    }

    pub(crate) fn with(&self, nodes: Nodes) -> Self {
        let mut topology = Self::new(&self.node, self.mesh);
        for (name, node) in nodes.iter() {
            topology.by_pod_network.extend(node.pod_networks.iter().map(|network| (*network, name.clone())));
            topology.other_addresses.extend(&node.other_addresses);
            for address in &node.addresses {
                let entry = topology.by_address.entry(*address);
                entry.and_modify(|owner| *owner = None).or_insert_with(|| Some(name.clone()));
            }
        }
        topology.nodes = nodes;
        Self { kubelets: topology.find_kubelets(), ..topology }
    }

    fn find_kubelets(&self) -> Kubelets {
        let (mut own, mut all, mut direct) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
        for (name, node) in self.nodes.iter() {
            let port = node.kubelet_port.filter(|port| KUBELET_PORTS.contains(port));
            for &ip in &node.addresses {
                let Some((port, in_mesh)) = port.zip(self.mesh_address(name, ip)) else {
                    // It may be an upstream kubelet, which servers dial without verifying it.
                    direct.insert(ip);
                    continue;
                };
                let (socket, is_own) = (SocketAddr::new(ip, port), *name == self.node);
                own.extend(is_own.then_some(socket));
                let has_source =
                    self.own_networks().iter().any(|network| network.addr().is_ipv4() == ip.is_ipv4());
                let is_of_machine = !ip.is_loopback() && self.pod_network(ip).is_none();
                let target = (has_source && is_of_machine && !is_own).then_some(in_mesh);
                all.entry(socket).and_modify(|target| *target = None).or_insert(target);
            }
        }
        let others = all.into_iter().filter_map(|(socket, target)| Some((socket, target?)));
        Kubelets { own, others: others.filter(|(socket, _)| !direct.contains(&socket.ip())).collect() }
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// Takes in a change of a Node, and returns whether it matters.
    pub(crate) fn update(&mut self, node: &Node, exists: bool) -> bool {
        let info = exists.then(|| NodeInfo::of(node));
        if self.nodes.get(name(node)) == info.as_ref() {
            return false;
        }
        let mut nodes = std::mem::take(&mut self.nodes);
        match info {
            Some(info) => Arc::make_mut(&mut nodes).insert(name(node).to_owned(), info),
            None => Arc::make_mut(&mut nodes).remove(name(node)),
        };
        *self = self.with(nodes);
        true
    }

    /// This node's pod networks.
    pub(crate) fn own_networks(&self) -> &[IpNet] {
        self.nodes.get(&self.node).map_or(&[], |node| node.pod_networks.as_slice())
    }

    pub(crate) fn zone(&self, node: &str) -> Option<&str> {
        self.nodes.get(node)?.zone.as_deref()
    }

    /// Whether `node` is in this node's zone, and the only one with its `address`.
    pub(crate) fn shares_zone(&self, node: &str, address: IpAddr) -> bool {
        self.zone(node).is_some_and(|zone| self.zone(&self.node) == Some(zone))
            && self.node_of(address, None) == Some(node)
    }

    /// The node of an endpoint with this address and `nodeName`.
    pub(crate) fn node_of<'a>(&'a self, address: IpAddr, node: Option<&'a str>) -> Option<&'a str> {
        node.or_else(|| self.pod_network(address).map(|(_, node)| node))
            .or_else(|| self.by_address.get(&address)?.as_deref())
    }

    /// Where the mesh reaches `node`, if `address` is that node's own.
    pub(crate) fn mesh_address(&self, node: &str, address: IpAddr) -> Option<IpAddr> {
        let node = self.nodes.get(node).filter(|node| self.mesh && node.addresses.contains(&address))?;
        node.pod_networks.iter().copied().map(pod_side).find(|own| own.is_ipv4() == address.is_ipv4())
    }

    /// [`Self::mesh_address`], if that is another node with the tunnel for clients' addresses.
    pub(crate) fn tunnel_address(&self, node: &str, address: IpAddr) -> Option<IpAddr> {
        let has_tunnel = node != self.node && self.nodes.get(node)?.tunnel.is_some();
        self.mesh_address(node, address).filter(|_| has_tunnel)
    }

    /// Whether a hand-written endpoint with this address and `nodeName` is a device on that node's LAN. A private address
    /// remains one while that Node is deleted or has just registered, because here it may be another machine's.
    pub(crate) fn is_device(&self, address: IpAddr, node: &str) -> bool {
        let is_other_machine =
            |node: &NodeInfo| !node.addresses.contains(&address) && !node.other_addresses.contains(&address);
        let serves_devices = |node: &str| self.nodes.get(node).is_some_and(|node| node.serves_devices);
        self.mesh
            && !self.is_in_pod_network(address)
            && self.nodes.get(node).is_none_or(is_other_machine)
            && (serves_devices(node) || is_private(address) && serves_devices(&self.node))
    }

    /// The way to such a device. A node that is `on_link` shares its LAN with this one.
    pub(crate) fn device_way(&self, address: IpAddr, node: &str, on_link: bool) -> DeviceWay {
        let (Some(own), Some(other)) = (self.nodes.get(&self.node), self.nodes.get(node)) else {
            return DeviceWay::None;
        };
        let shares_site = node == self.node || on_link || own.zone.is_some() && own.zone == other.zone;
        if shares_site {
            return DeviceWay::Direct;
        }
        let has_family =
            |node: &NodeInfo| node.pod_networks.iter().any(|pods| pods.addr().is_ipv4() == address.is_ipv4());
        let can_tunnel = |node: &NodeInfo| !node.has_tunnel_problem && has_family(node);
        if !other.serves_devices || !can_tunnel(own) || !can_tunnel(other) {
            // Only a public address means the same machine in every site.
            return if is_private(address) { DeviceWay::None } else { DeviceWay::Direct };
        }
        // The kernel delivers packets to an own address before it looks at any route.
        let is_open = matches!(other.tunnel, Some(TunnelState::Ready(_))) && !self.is_own_address(address);
        device_mark(&other.pod_networks).filter(|_| is_open).map_or(DeviceWay::None, DeviceWay::Tunnel)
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
        node.is_some() && self.pod_network(address).is_none_or(|(network, _)| pod_side(network) == address)
    }

    /// Whether any Node has this address in its status.
    pub(crate) fn is_node_address(&self, address: IpAddr) -> bool {
        self.by_address.contains_key(&address) || self.other_addresses.contains(&address)
    }

    /// Whether this node's has.
    pub(crate) fn is_own_address(&self, address: IpAddr) -> bool {
        let own = self.nodes.get(&self.node);
        own.is_some_and(|node| node.addresses.contains(&address) || node.other_addresses.contains(&address))
    }

    /// This node's first `InternalIP` in the family of `like`.
    pub(crate) fn own_internal_address(&self, like: IpAddr) -> Option<IpAddr> {
        self.nodes.get(&self.node)?.addresses.iter().copied().find(|own| own.is_ipv4() == like.is_ipv4())
    }

    pub(crate) fn is_in_pod_network(&self, address: IpAddr) -> bool {
        self.pod_network(address).is_some()
    }

    fn pod_network(&self, address: IpAddr) -> Option<(IpNet, &str)> {
        let (network, node) = self.by_pod_network.range(..=IpNet::from(address)).next_back()?;
        network.contains(&address).then_some((*network, node.as_str()))
    }
}

fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kubelet_is_reached_through_the_mesh_unless_another_has_its_socket() {
        let hosts = [(1, 10250), (1, 10250), (2, 10250), (2, 10250), (3, 10250), (4, 443), (4, 10250)];
        let nodes = hosts.into_iter().enumerate().map(|(index, (host, port))| {
            let node = NodeInfo {
                pod_networks: vec![format!("10.42.{index}.0/24").parse().unwrap()],
                addresses: vec![IpAddr::from([192, 0, 2, host])],
                other_addresses: Vec::new(),
                zone: None,
                kubelet_port: Some(port),
                tunnel: None,
                serves_devices: false,
                has_tunnel_problem: false,
            };
            (index.to_string(), node)
        });
        let nodes: Nodes = Arc::new(nodes.collect());
        let Kubelets { own, others } = Topology::new("0", true).with(nodes.clone()).kubelets;
        assert_eq!(format!("{own:?} {others:?}"), "[192.0.2.1:10250] {192.0.2.3:10250: 10.42.4.1}");
        assert_eq!(Topology::new("0", false).with(nodes).kubelets, Kubelets::default());
    }
}
