//! A cluster's public addresses, and what has each of them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::load_balancer::node_addresses;
use litek8s_crds::{CandidateKind, Candidates, NatClass, PathReport, names};

use super::Holder;
use crate::inspect::members::Server;
use crate::inspect::objects::{nat, vip_of};
use crate::inspect::snapshot::Snapshot;

/// The most nodes that the description of a router names.
const MAX_NAMED: usize = 3;

/// Whether an address is meant to be reached from the internet. Those of the documentation ranges stand for such ones.
pub fn is_public(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            let [first, second, ..] = ip.octets();
            // RFC 6598, which Tailscale uses too.
            let is_shared = first == 100 && second & 0xc0 == 64;
            let is_unicast = (1..224).contains(&first);
            is_unicast && !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared)
        }
        // The global unicast addresses, 2000::/3.
        IpAddr::V6(ip) => ip.segments()[0] >> 13 == 1,
    }
}

/// A public address.
pub(super) struct Place<'a> {
    pub(super) ip: IpAddr,
    pub(super) holder: Holder,
    pub(super) description: String,
    /// The node that gets its connections.
    pub(super) node: Option<&'a Node>,
    /// The private address of that node to which a NAT may translate it.
    pub(super) inner: Option<IpAddr>,
    /// The server or witness on that machine.
    pub(super) server: Option<&'a Server>,
}

impl<'a> Place<'a> {
    fn new(ip: IpAddr, holder: Holder, description: String) -> Self {
        Self { ip, holder, description, node: None, inner: None, server: None }
    }

    fn of_node(ip: IpAddr, node: &'a Node, server: Option<&'a Server>) -> Self {
        let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let own = all.filter(|one| one.type_ == "InternalIP").filter_map(|one| one.address.parse().ok());
        let own: Vec<IpAddr> = own.filter(|own: &IpAddr| own.is_ipv4() == ip.is_ipv4()).collect();
        let description = match own.contains(&ip) {
            true => format!("the node {}", node.name_any()),
            false => format!("the external address of the node {}", node.name_any()),
        };
        let inner = own.first().copied().filter(|inner| !own.contains(&ip) && !is_public(*inner));
        Self { node: Some(node), inner, server, ..Self::new(ip, Holder::Node, description) }
    }
}

/// In the order of [`Holder`]. `named` are the addresses that Services name.
pub(super) fn places(cluster: &Snapshot, named: impl Iterator<Item = IpAddr>) -> Vec<Place<'_>> {
    let mut places = vips(cluster);
    // A kubelet may report a VIP as an address of its node.
    let vips = BTreeSet::from_iter(places.iter().map(|place| place.ip));
    let servers = || cluster.members.iter().flatten().flat_map(|members| &members.servers);
    let server_of = |node: &Node| servers().find(|server| Some(&server.name) == node.metadata.name.as_ref());
    let mut behind: BTreeMap<IpAddr, Vec<&Node>> = BTreeMap::new();
    for node in cluster.nodes.sorted() {
        let server = server_of(node);
        let own = BTreeSet::from_iter(node_addresses(node).chain(server.into_iter().flat_map(of_server)));
        places.extend(own.difference(&vips).map(|ip| Place::of_node(*ip, node, server)));
        seen_at(node).difference(&own).for_each(|ip| behind.entry(*ip).or_default().push(node));
    }
    for server in servers().filter(|server| cluster.nodes.named("", &server.name).is_none()) {
        let role = if server.role == "witness" { "witness" } else { "server" };
        places.extend(of_server(server).difference(&vips).map(|ip| Place {
            server: Some(server),
            ..Place::new(*ip, Holder::Server, format!("the {role} {}", server.name))
        }));
    }
    let mut known = BTreeSet::from_iter(places.iter().map(|place| place.ip));
    for (ip, nodes) in behind.into_iter().filter(|(ip, _)| known.insert(*ip)) {
        places.push(match nodes[..] {
            [node] if takes_connections(node) => Place {
                description: format!(
                    "the NAT of the node {}, which may forward only some of these ports",
                    node.name_any()
                ),
                ..Place::of_node(ip, node, server_of(node))
            },
            _ => router(ip, &nodes),
        });
    }
    let description = "an external IP, or the address of another load balancer";
    let others = named.filter(|ip| known.insert(*ip));
    places.extend(others.map(|ip| Place::new(ip, Holder::External, description.to_owned())));
    places.retain(|place| is_public(place.ip));
    places.sort_by_key(|place| place.holder);
    places
}

fn vips<'a>(cluster: &Snapshot) -> Vec<Place<'a>> {
    let of_services = cluster
        .addresses
        .sorted()
        .filter_map(|address| Some((vip_of(address)?, format!("a VIP on {}", address.spec.node))));
    let of_api = cluster
        .api_vips()
        .filter_map(|vip| Some((vip.address.parse().ok()?, format!("the API's VIP, {}", vip.place()))));
    let all: BTreeMap<IpAddr, String> = of_services.chain(of_api).collect();
    all.into_iter().map(|(ip, description)| Place::new(ip, Holder::Vip, description)).collect()
}

fn router<'a>(ip: IpAddr, nodes: &[&Node]) -> Place<'a> {
    let mut names = Vec::from_iter(nodes.iter().take(MAX_NAMED).map(|node| node.name_any())).join(", ");
    if nodes.len() > MAX_NAMED {
        names += &format!(" and {} more nodes", nodes.len() - MAX_NAMED);
    }
    let description = format!("the router of {names}; the ports that you forward there are not known");
    Place::new(ip, Holder::Router, description)
}

/// Whether a node behind NAT gets packets from strangers, although it has not asked its router for that.
fn takes_connections(node: &Node) -> bool {
    nat(node) == NatClass::Open && PathReport::of(node).is_none_or(|report| report.mapped.is_none())
}

/// The addresses at which other machines see a node, and the one that its router claims to have.
pub(super) fn seen_at(node: &Node) -> BTreeSet<IpAddr> {
    let seen = candidates(node).addresses(CandidateKind::External).map(|at| at.ip()).collect::<Vec<_>>();
    let claimed = PathReport::of(node).and_then(|report| report.mapped?.address);
    seen.into_iter().chain(claimed).collect()
}

pub(super) fn candidates(node: &Node) -> Candidates {
    let text = node.annotations().get(names::ANNOTATION_WIREGUARD_ENDPOINT);
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn of_server(server: &Server) -> BTreeSet<IpAddr> {
    [api_address(server), server.raft_address.parse().ok()].into_iter().flatten().map(|at| at.ip()).collect()
}

/// Where a server offers the API; `None` for a witness, and for a server that is down.
pub(super) fn api_address(server: &Server) -> Option<SocketAddr> {
    server.url.as_ref()?.strip_prefix("https://")?.parse().ok()
}
