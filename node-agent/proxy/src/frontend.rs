//! What a Service amounts to on this node: frontends, and what happens to a new connection to each.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::jiff::Timestamp;
use litek8s_nft::Family;

use crate::inputs::{Protocol, ServiceKey};
use crate::ranking::{Suspects, Target};
use crate::topology::Place;

/// Where clients connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    /// The unspecified address stands for all of this node's in that family.
    pub(crate) ip: IpAddr,
    pub(crate) protocol: Protocol,
    pub(crate) port: u16,
}

impl Address {
    /// A port of this node.
    pub(crate) fn of_node(family: Family, protocol: Protocol, port: u16) -> Self {
        let ip = match family {
            Family::V4 => Ipv4Addr::UNSPECIFIED.into(),
            Family::V6 => Ipv6Addr::UNSPECIFIED.into(),
        };
        Self { ip, protocol, port }
    }

    pub(crate) fn family(self) -> Family {
        Family::of(self.ip)
    }

    pub(crate) fn is_of_node(self) -> bool {
        self.ip.is_unspecified()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", SocketAddr::new(self.ip, self.port), self.protocol)
    }
}

/// Why a Service has an address. What the API server allocates comes before what anybody may write into a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    ClusterIp,
    NodePort,
    LoadBalancer,
    ExternalIp,
}

/// A Service's claim to an address. Of several claims the least one wins, so nobody takes over an address in use.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim {
    pub(crate) kind: Kind,
    /// Whether the Service's status lists its load balancer's ports, and not this one. Another Service at a shared
    /// address may have it. An address that no controller has granted is pending too.
    pub(crate) is_pending: bool,
    pub(crate) created: Option<Timestamp>,
    pub(crate) service: Arc<ServiceKey>,
}

/// Whose connections a frontend gets on a node that does not have its address. One that has it translates all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clients {
    All,
    /// Not the node's own: the address may be that of a server, a name server or a registry.
    Forwarded,
    /// Nor those of peers, and of pods in other namespaces than the Service's: the address may be another machine's.
    Namespace,
    /// Nor those of any pod: the address is known to lead to another machine.
    Outside,
}

impl Clients {
    /// Whether some connections of pods are left to the network.
    pub(crate) fn leaves_pods(self) -> bool {
        matches!(self, Self::Namespace | Self::Outside)
    }
}

/// The clients that a frontend admits.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sources {
    /// Whichever way they come.
    pub(crate) networks: Vec<IpNet>,
    /// Further networks, for pods and mesh peers; `None` for all of those.
    pub(crate) in_cluster: Option<Vec<IpNet>>,
}

/// Why a Service does not get an address or a port on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refusal {
    Service(IpAddr, ServiceKey),
    PodNetwork(IpAddr),
    Server(IpAddr),
    MachinePort(Address),
    NodePort(Address, ServiceKey),
    /// Only so many addresses are served.
    TooMany(usize),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(ip, holder) => {
                write!(f, "{ip} belongs to the Service {holder}; use another address")
            }
            Self::PodNetwork(ip) => write!(f, "{ip} is in a node's pod network; use another address"),
            Self::Server(ip) => write!(f, "{ip} is the address of a server; use another address"),
            Self::MachinePort(address) => {
                write!(
                    f,
                    "{address} is used by a program on the host or by a hostPort; use another port, or a VIP"
                )
            }
            Self::NodePort(address, holder) => {
                write!(f, "{address} is already used by the Service {holder}; use another address or port")
            }
            Self::TooMany(limit) => {
                write!(f, "only {limit} external IPs are served; list fewer addresses or ports")
            }
        }
    }
}

/// One address and port of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frontend {
    pub(crate) address: Address,
    pub(crate) claim: Claim,
    pub(crate) clients: Clients,
    /// For a port of the node, the addresses at which a program of the machine has it.
    pub(crate) except: Box<[IpAddr]>,
    /// With [`Clients::Namespace`], the addresses of that namespace's pods on this node.
    pub(crate) pods: Option<Arc<[IpAddr]>>,
    /// The only clients that may connect, if there is such a limit. It does not apply to the node itself.
    pub(crate) sources: Option<Arc<Sources>>,
    /// `None` if connections are left as they are.
    pub(crate) action: Option<Action>,
    /// Takes the place of `action` for clients that are neither this node nor its pods.
    pub(crate) outside: Option<Action>,
    /// Whether clients keep their addresses on the way to a pod on another node.
    pub(crate) preserves_clients: bool,
    /// For UDP, the endpoints with which existing flows may stay; sorted.
    pub(crate) serving: Arc<[SocketAddr]>,
    /// Whether an endpoint is known not to answer, so that connections may be waiting for it.
    pub(crate) is_degraded: bool,
}

impl Frontend {
    /// Whether a UDP flow or an unanswered connection may stay with this endpoint.
    pub(crate) fn keeps_flows_to(&self, endpoint: SocketAddr) -> bool {
        let leads_there = |action: &Action| match action {
            Action::Balance(pool) => pool.endpoints.binary_search_by_key(&endpoint, |(one, _)| *one).is_ok(),
            Action::Reject | Action::Drop => false,
        };
        self.serving.binary_search(&endpoint).is_ok()
            || self.action.iter().chain(&self.outside).any(leads_there)
    }
}

/// What happens to a new connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// The Service has no endpoint.
    Reject,
    /// It has none on this node. A load balancer's next attempt may reach another node.
    Drop,
    /// It goes to one of these.
    Balance(Arc<Pool>),
}

/// The endpoints among which connections are spread.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pool {
    pub(crate) affinity: Option<Affinity>,
    /// Sorted, of one family, and never empty.
    pub(crate) endpoints: Vec<(SocketAddr, Place)>,
}

/// `sessionAffinity: ClientIP`
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Affinity {
    /// Names the Service's port. A client has one endpoint at all of that port's frontends.
    pub(crate) port: String,
    /// Whether the pool is that of the traffic policy `Local`.
    pub(crate) local: bool,
    pub(crate) timeout: Duration,
}

/// What `healthCheckNodePort` answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HealthCheck {
    pub(crate) port: u16,
    /// Whether the Service has that family. As with kube-proxy, the port is closed for it otherwise.
    pub(crate) has_ipv6: bool,
    /// The ready endpoints on this node.
    pub(crate) local_endpoints: usize,
}

/// All that one Service amounts to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Compiled {
    /// No two have the same address.
    pub(crate) frontends: Vec<Arc<Frontend>>,
    /// Their other ports are refused.
    pub(crate) cluster_ips: Vec<IpAddr>,
    /// The cluster IPs that are not served, because the machine, one of its routers or a server has them.
    pub(crate) skipped_ips: Vec<IpAddr>,
    /// Why other addresses are not served; only the first few.
    pub(crate) refusals: Vec<Refusal>,
    /// The cluster IPs of a Service that another proxy implements. If this node has one, node ports keep off it.
    pub(crate) foreign_ips: Vec<IpAddr>,
    /// Whether it needs the tunnel for clients' addresses.
    pub(crate) needs_tunnel: bool,
    pub(crate) health_check: Option<HealthCheck>,
    /// Its pods on this node's own network.
    pub(crate) host_pods: BTreeSet<Target>,
    /// Whether any endpoint is a device on a node's LAN, which needs the tunnel too.
    pub(crate) has_devices: bool,
    /// The devices on this node's LAN.
    pub(crate) own_devices: BTreeSet<Target>,
    /// Whether clients keep their addresses on the way to those: `externalTrafficPolicy: Local`.
    pub(crate) keeps_local_clients: bool,
    /// Its saved endpoints on this node whose address no pod has.
    pub(crate) detached_pods: BTreeSet<IpAddr>,
    pub(crate) suspects: Suspects,
    /// The suspects that can be probed now.
    pub(crate) probes: BTreeSet<Target>,
    /// A hash of the versions of the Service and its slices.
    pub(crate) revision: u32,
}
