//! The ports that Services, pods and the cluster itself have at an address. Pure.
//!
//! # Reasons: Kinds of public ports
//!
//! - `LoadBalancer`, `NodePort`, `ExternalIP`: A Service asks for the port in that way.
//! - `AllocatedNodePort`: Kubernetes allocated the node port for a LoadBalancer.
//! - `HostPort`, `HostNetwork`: A pod has the port as its `hostPort`, or declares it with `hostNetwork`.
//! - `OtherPorts`: A VIP's Service opens all ports of its node.
//! - `API`, `Raft`, `Kubelet`, `WireGuard`: The cluster itself uses the port.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use kube::ResourceExt;
use litek8s_crds::load_balancer::Balancer;
use litek8s_crds::openings::{At, Cause, Opening, openings};
use litek8s_crds::{PathReport, Port, PortProtocol, PortReports, PortState, names};

use super::addresses::{Place, api_address, candidates, seen_at};
use super::{Holder, Offer};
use crate::inspect::objects::{key, title, vip_of};
use crate::inspect::snapshot::Snapshot;

/// What asks for the cluster's own ports.
const CLUSTER: &str = "the cluster";

type Opened<'a> = (&'a Service, Opening);

/// The objects that ask for ports, by where they do.
pub(super) struct Offers<'a> {
    cluster: &'a Snapshot,
    on_every_node: Vec<Opened<'a>>,
    by_address: BTreeMap<IpAddr, Vec<Opened<'a>>>,
    pods_by_node: BTreeMap<&'a str, Vec<&'a Pod>>,
}

impl<'a> Offers<'a> {
    pub(super) fn new(cluster: &'a Snapshot) -> Self {
        let mut offers = Self {
            cluster,
            on_every_node: Vec::new(),
            by_address: BTreeMap::new(),
            pods_by_node: BTreeMap::new(),
        };
        for service in cluster.services.iter() {
            for opening in openings(service, Balancer::current(service).as_ref()) {
                match &opening.at {
                    At::EveryNode => offers.on_every_node.push((service, opening)),
                    At::Addresses(all) => all.iter().for_each(|ip| {
                        offers.by_address.entry(*ip).or_default().push((service, opening.clone()))
                    }),
                    At::Nearby => {}
                }
            }
        }
        for pod in cluster.active_pods() {
            if let Some(node) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) {
                offers.pods_by_node.entry(node).or_default().push(pod);
            }
        }
        offers
    }

    /// The addresses at which Services answer, besides those of every node.
    pub(super) fn named_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.by_address.keys().copied()
    }

    /// By port.
    pub(super) fn at(&self, place: &Place<'_>) -> Vec<Offer> {
        let named = |ip: IpAddr| {
            let all = self.by_address.get(&ip).into_iter().flatten();
            all.filter(move |(service, _)| has_family(service, ip)).map(move |one| of_service(one, ip))
        };
        let mut all = BTreeSet::from_iter(named(place.ip));
        if let Some(inner) = place.inner {
            all.extend(named(inner).map(|offer| offer.if_translated_to(inner)));
        }
        if let Some(node) = place.node {
            all.extend(self.of_services_on(node, place.ip));
            let pods = self.pods_by_node.get(node.name_any().as_str()).into_iter().flatten();
            all.extend(pods.flat_map(|pod| self.of_pod(pod, place)));
            all.extend(of_agent(node));
        }
        all.extend(self.of_server(place));
        all.extend(match place.holder {
            Holder::Vip => self.of_vip(place.ip),
            Holder::Router => self.of_router(place.ip),
            Holder::Node | Holder::Server | Holder::External => Vec::new(),
        });
        // An external IP that is also the load balancer's address has that one's source ranges.
        let balanced = all.iter().filter(|offer| offer.kind == kind(Cause::LoadBalancer));
        let balanced = BTreeSet::from_iter(balanced.map(|offer| (offer.port, offer.object.clone())));
        all.retain(|it| {
            it.kind != kind(Cause::ExternalIp) || !balanced.contains(&(it.port, it.object.clone()))
        });
        all.into_iter().collect()
    }

    /// Without the ports that the node has given to something else.
    fn of_services_on(&self, node: &Node, ip: IpAddr) -> Vec<Offer> {
        let reports = PortReports::of(node);
        let is_served = |(service, opening): &&Opened<'_>| {
            // A node reports all of its LoadBalancer ports, and of its node ports those that are in conflict.
            let has_it = match reports.as_ref().and_then(|reports| reports.0.get(&opening.port)) {
                Some(report) => report.state == PortState::Open && report.service == key(*service),
                None => opening.cause != Cause::LoadBalancer,
            };
            has_it && has_family(service, ip)
        };
        self.on_every_node.iter().filter(is_served).map(|one| of_service(one, ip)).collect()
    }

    fn of_pod(&self, pod: &Pod, place: &Place<'_>) -> Vec<Offer> {
        let Some(spec) = &pod.spec else { return Vec::new() };
        let is_on_host = spec.host_network == Some(true);
        let mut own = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten()).peekable();
        let has_family = own.peek().is_none() || own.any(|own| own.ip.contains(':') == place.ip.is_ipv6());
        let offers = litek8s_podspec::host_ports(spec).into_iter().filter_map(|wanted| {
            let object = match self.cluster.workload_of(pod) {
                Some((kind, name)) => format!("{kind} {}/{name}", pod.namespace().unwrap_or_default()),
                None => title(pod),
            };
            let port = Port { number: wanted.port, protocol: PortProtocol::parse(&wanted.protocol)? };
            let offer = Offer::new(Some(port), if is_on_host { "HostNetwork" } else { "HostPort" }, object);
            // On the host's network, the program chooses its address.
            match wanted.ip.filter(|ip| *ip != place.ip && !is_on_host) {
                None => (is_on_host || has_family).then_some(offer),
                Some(ip) => (place.inner == Some(ip)).then(|| offer.if_translated_to(ip)),
            }
        });
        offers.collect()
    }

    fn of_server(&self, place: &Place<'_>) -> Vec<Offer> {
        let Some(server) = place.server else { return Vec::new() };
        // A server that is alone does not open its Raft port.
        let has_peers = self.cluster.members.iter().flatten().any(|members| members.servers.len() > 1);
        let raft = server.raft_address.parse::<SocketAddr>().ok().filter(|_| has_peers);
        let offers = [("API", api_address(server)), ("Raft", raft)].into_iter().filter_map(|(kind, at)| {
            let at = at.filter(|at| !at.ip().is_loopback())?;
            let is_elsewhere = at.ip() != place.ip && Some(at.ip()) != place.inner;
            let note = is_elsewhere.then(|| "if the server listens on this address".to_owned());
            Some(Offer { note, ..Offer::own(at.port(), PortProtocol::Tcp, kind) })
        });
        offers.collect()
    }

    fn of_vip(&self, ip: IpAddr) -> Vec<Offer> {
        let open = self.cluster.addresses.iter().filter(|address| {
            address.annotations().get(names::ANNOTATION_OTHER_PORTS).is_some_and(|value| value == names::OPEN)
                && vip_of(address) == Some(ip)
        });
        let mut offers = Vec::from_iter(open.map(|address| {
            let service = &address.spec.service;
            let offer =
                Offer::new(None, "OtherPorts", format!("Service {}/{}", service.namespace, service.name));
            Offer { note: Some(format!("every port of the node {}", address.spec.node)), ..offer }
        }));
        if self.cluster.api_vips().any(|vip| vip.address.parse() == Ok(ip)) {
            let servers = self.cluster.members.iter().flatten().flat_map(|members| &members.servers);
            offers.extend(
                servers.filter_map(api_address).map(|at| Offer::own(at.port(), PortProtocol::Tcp, "API")),
            );
        }
        offers
    }

    /// The ports that nodes have asked their router for.
    fn of_router(&self, ip: IpAddr) -> Vec<Offer> {
        let mapped = self.cluster.nodes.iter().filter_map(|node| {
            let mapped = PathReport::of(node)?.mapped.filter(|_| seen_at(node).contains(&ip))?;
            let note = Some(format!("forwarded to the node {}", node.name_any()));
            Some(Offer { note, ..Offer::own(mapped.port, PortProtocol::Udp, "WireGuard") })
        });
        mapped.collect()
    }
}

impl Offer {
    fn new(port: Option<Port>, kind: &'static str, object: String) -> Self {
        Self { port, kind, object, source_ranges: None, note: None }
    }

    fn own(number: u16, protocol: PortProtocol, kind: &'static str) -> Self {
        Self::new(Some(Port { number, protocol }), kind, CLUSTER.to_owned())
    }

    /// An external address can also be that of a second interface.
    fn if_translated_to(self, inner: IpAddr) -> Self {
        Self { note: Some(format!("if this address is translated to {inner}")), ..self }
    }
}

fn of_agent(node: &Node) -> impl Iterator<Item = Offer> {
    let endpoint =
        node.status.as_ref().and_then(|status| status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref());
    let kubelet = endpoint.and_then(|endpoint| u16::try_from(endpoint.port).ok()).filter(|port| *port != 0);
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    let is_ours = info.is_some_and(|info| info.kubelet_version.contains("litek8s"));
    let note = is_ours.then(|| "by default only for nodes, pods and private networks".to_owned());
    let kubelet = kubelet.map(|port| Offer { note, ..Offer::own(port, PortProtocol::Tcp, "Kubelet") });
    let mesh = PathReport::of(node).map(|report| report.port).or_else(|| candidates(node).port());
    kubelet.into_iter().chain(mesh.map(|port| Offer::own(port, PortProtocol::Udp, "WireGuard")))
}

/// Only the source ranges of the address's family count.
fn of_service((service, opening): &Opened<'_>, ip: IpAddr) -> Offer {
    let ranges = opening.source_ranges.as_ref().map(|ranges| {
        let parsed = ranges.iter().filter_map(|range| range.parse::<IpNet>().ok());
        Vec::from_iter(parsed.filter(|range| range.addr().is_ipv4() == ip.is_ipv4()))
    });
    let limit = ranges.filter(|ranges| ranges.iter().all(|range| range.prefix_len() > 0));
    let source_ranges = limit.map(|ranges| ranges.iter().map(IpNet::to_string).collect());
    Offer { source_ranges, ..Offer::new(Some(opening.port), kind(opening.cause), title(*service)) }
}

fn kind(cause: Cause) -> &'static str {
    match cause {
        Cause::LoadBalancer => "LoadBalancer",
        Cause::ExternalIp => "ExternalIP",
        Cause::NodePort => "NodePort",
        Cause::AllocatedNodePort => "AllocatedNodePort",
    }
}

/// A Service answers only in the families of its cluster IPs.
fn has_family(service: &Service, ip: IpAddr) -> bool {
    let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
    families.is_none_or(|all| all.iter().any(|family| (family == "IPv6") == ip.is_ipv6()))
}
