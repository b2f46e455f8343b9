//! Where the ports of a Service answer besides its cluster IPs, and why. Pure. A node can still refuse a port that
//! something else uses there.

use std::fmt;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;

use crate::host_ports::Port;
use crate::load_balancer::{Balancer, LABEL_PROXY_NAME, ingress, is_of_nodes};
use crate::node_ports;
use crate::source_ranges::source_ranges;

/// One port that answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opening {
    /// The port to which clients connect.
    pub port: Port,
    /// Where they do.
    pub at: At,
    /// What asks for it.
    pub cause: Cause,
    /// The only networks that may connect, as the Service spells them, if there is such a limit.
    pub source_ranges: Option<Vec<String>>,
}

/// Where a port answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum At {
    /// At all addresses of every node, including public ones.
    EveryNode,
    /// At these VIPs, external IPs or addresses of nodes.
    Addresses(Vec<IpAddr>),
    /// At the nodes' addresses, but only to pods, mesh peers, and the LAN of the Service's VIP.
    Nearby,
}

/// Why a port answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It is a port of the Service's load balancer.
    LoadBalancer,
    /// The Service lists the address in `externalIPs`.
    ExternalIp,
    /// It is a node port that the owner has asked for, or that another load balancer may need.
    NodePort,
    /// It is a node port that the API server has allocated for a LoadBalancer by itself.
    AllocatedNodePort,
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::LoadBalancer => "LoadBalancer port",
            Self::ExternalIp => "external IP",
            Self::NodePort => "node port",
            Self::AllocatedNodePort => "node port of the LoadBalancer",
        })
    }
}

/// Where the [allocated](node_ports::allocated) node ports of a Service with this load balancer answer. Its source
/// ranges apply to them too. `None` if they are like any other node port, because the load balancer may depend on them.
pub fn allocated_node_ports(balancer: &Balancer) -> Option<At> {
    match balancer {
        Balancer::Other => None,
        Balancer::Nodes(addresses) if addresses.is_empty() => Some(At::EveryNode),
        // That lasts only where no node opens LoadBalancer ports, and then the node ports are all that it has.
        Balancer::Undecided => Some(At::EveryNode),
        Balancer::Nodes(_) | Balancer::Vips => Some(At::Nearby),
    }
}

/// All ports of a Service with this load balancer, including its health check node port.
pub fn openings(service: &Service, balancer: Option<&Balancer>) -> Vec<Opening> {
    let Some(spec) = service.spec.as_ref().filter(|_| !service.labels().contains_key(LABEL_PROXY_NAME))
    else {
        return Vec::new();
    };
    let ranges = source_ranges(service).map(|all| Vec::from_iter(all.into_iter().map(str::to_owned)));
    let opening = |port, at, cause| {
        let is_limited = matches!(cause, Cause::LoadBalancer | Cause::AllocatedNodePort);
        Opening { port, at, cause, source_ranges: ranges.clone().filter(|_| is_limited) }
    };
    let listed = |texts: Vec<&String>| {
        let addresses = Vec::from_iter(texts.into_iter().filter_map(|text| text.parse().ok()));
        (!addresses.is_empty()).then_some(At::Addresses(addresses))
    };
    let balanced = balancer.and_then(|balancer| match balancer {
        Balancer::Nodes(addresses) if addresses.is_empty() => Some(At::EveryNode),
        Balancer::Nodes(addresses) => Some(At::Addresses(addresses.clone())),
        Balancer::Vips | Balancer::Other | Balancer::Undecided => {
            let entries = ingress(service).iter().filter(|entry| !is_of_nodes(entry));
            listed(entries.filter_map(|entry| entry.ip.as_ref()).collect())
        }
    });
    let external = listed(spec.external_ips.iter().flatten().collect());
    let mut all = Vec::new();
    for (at, cause) in [(balanced, Cause::LoadBalancer), (external, Cause::ExternalIp)] {
        let ports = spec.ports.iter().flatten().filter_map(Port::load_balancer);
        all.extend(ports.filter_map(|port| Some(opening(port, at.clone()?, cause))));
    }
    let (allocated, confined) = (node_ports::allocated(service), balancer.and_then(allocated_node_ports));
    all.extend(node_ports::all(service).into_iter().map(|port| match &confined {
        Some(at) if allocated.contains(&port) => opening(port, at.clone(), Cause::AllocatedNodePort),
        Some(_) | None => opening(port, At::EveryNode, Cause::NodePort),
    }));
    all
}
