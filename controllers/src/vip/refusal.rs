//! Why an address that a Service requests has no place. A refused address does not affect the Service's other
//! addresses.
//!
//! # Reasons: VIPs without a node
//!
//! - `TooManyAddresses`: The Service lists more than 1,024 addresses.
//! - `InvalidAddress`: The text is not a single IP address.
//! - `NoConfig`: No VipConfig has been accepted.
//! - `NoNetwork`: No VipNetwork contains the address.
//! - `NetworkDisabled`: The address's VipNetwork is not in effect.
//! - `NamespaceNotAllowed`: The VipNetwork's `namespaceSelector` excludes the Service.
//! - `NetworkAddress`, `BroadcastAddress`, `GatewayAddress`, `NodeAddress`: The address belongs to the network
//!   itself, its router or a node.
//! - `AddressInUse`: Another Service has the address, without the same sharing key.
//! - `FamilyNotServed`: The address's IP family is not among the Service's `ipFamilies`.
//! - `NoPool`: No VipNetwork has a pool for the Service.
//! - `PoolExhausted`: The pool has no free address.
//! - `NoReadyEndpoint`: The Service has no ready endpoint on a ready node that is not drained.
//! - `NoNodeForNetwork`: No suitable node can serve the VipNetwork.
//! - `NodeLimit`: The nodes hold `maxAddressCount` VIPs of this Service.
//! - `NodeFull`: The nodes have no firewall mark left for another VIP.

use litek8s_crds::VipService;

use crate::runtime::few;

/// Why an address has no place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The Service lists more addresses than the controller considers.
    #[error("only the first {0} addresses of a Service are used")]
    TooMany(usize),
    /// It is not an address.
    #[error(
        "it is not a single IP address: list each one, without a prefix length, port, range or leading zeros"
    )]
    Invalid,
    /// No VipNetwork contains it.
    #[error("no VipNetwork contains the address; create one, or choose another address")]
    NoNetwork,
    /// The VipNetwork that contains it is not in force.
    #[error("VipNetwork {0} is not ready; see `kubectl describe vipnetwork {0}`")]
    NetworkDisabled(String),
    /// The VipNetwork is not available to Services of that namespace.
    #[error(
        "VipNetwork {0} is not available to Services in this namespace: its namespaceSelector does not match"
    )]
    NamespaceNotAllowed(String),
    /// It is the VipNetwork's network address.
    #[error("it is the network address of VipNetwork {0}")]
    NetworkAddress(String),
    /// It is the VipNetwork's broadcast address.
    #[error("it is the broadcast address of VipNetwork {0}")]
    BroadcastAddress(String),
    /// It is the VipNetwork's gateway.
    #[error("it is the router's address (gatewayIP) in VipNetwork {0}")]
    GatewayAddress(String),
    /// It is an address of a Node.
    #[error("it is an address of Node {0}")]
    NodeAddress(String),
    /// Another Service has it, or listed it first.
    #[error("Service {}/{} already uses the address", .0.namespace, .0.name)]
    HeldByService(VipService),
    /// A VipAddress of another manager has it.
    #[error("VipAddress {0}, which is not managed by this controller, already uses the address")]
    HeldByOther(String),
    /// Another load balancer serves it for this Service.
    #[error(
        "another load balancer serves the address for Service {}/{}; choose another address, or move that \
         Service first",
        .0.namespace,
        .0.name
    )]
    HeldByBalancer(VipService),
    /// The Service does not have this address family.
    #[error("the Service has no {0}: that family is not in its spec.ipFamilies")]
    FamilyNotServed(&'static str),
    /// The Service lists no address, and no pool is available to it.
    #[error(
        "{} for Services of this namespace: set spec.pool in a VipNetwork, or list addresses in the \
         annotation netwrangler.dev/addresses",
        no_pool(.family, .network.as_ref())
    )]
    NoPool {
        /// The family.
        family: &'static str,
        /// The VipNetwork that it requests.
        network: Option<String>,
    },
    /// No pool that is available to the Service has a free address.
    #[error("every address in the pool of VipNetwork {} is taken", .0.join(", "))]
    PoolExhausted(Vec<String>),
    /// There is no VipConfig that can be used.
    #[error("there is no accepted VipConfig named default")]
    NoConfig,
    /// No endpoint is ready on a node that may hold VIPs.
    #[error("no ready endpoint on a node that may hold VIPs{}", unlocated(.0))]
    NoReadyEndpoint(u64),
    /// No node with a ready endpoint can serve the VipNetwork.
    #[error("no node with a ready endpoint is on VipNetwork {network}{}", listed(.reasons))]
    NoNodeForNetwork {
        /// The VipNetwork.
        network: String,
        /// The reasons that the agents of those nodes report.
        reasons: Vec<String>,
    },
    /// Every possible node already has the maximum number of this Service's addresses.
    #[error("every node with a ready endpoint has reached the limit of {0} addresses for this Service")]
    NodeLimit(u64),
    /// No possible node has a free mark, route table and rule priority.
    #[error("no node with a ready endpoint has a free firewall mark, route table and rule priority")]
    NodeFull,
}

fn no_pool(family: &str, network: Option<&String>) -> String {
    match network {
        Some(name) => format!("VipNetwork {name} does not exist, is not ready, or has no pool of {family}"),
        None => format!("no ready VipNetwork has a pool of {family} that assigns addresses automatically"),
    }
}

fn unlocated(count: &u64) -> String {
    if *count == 0 { String::new() } else { format!(" ({count} endpoints have no nodeName)") }
}

fn listed(reasons: &[String]) -> String {
    if reasons.is_empty() { String::new() } else { format!(" ({})", few(reasons)) }
}

impl Refusal {
    /// The CamelCase reason, for programs.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::TooMany(_) => "TooManyAddresses",
            Self::Invalid => "InvalidAddress",
            Self::NoNetwork => "NoNetwork",
            Self::NetworkDisabled(_) => "NetworkDisabled",
            Self::NamespaceNotAllowed(_) => "NamespaceNotAllowed",
            Self::NetworkAddress(_) => "NetworkAddress",
            Self::BroadcastAddress(_) => "BroadcastAddress",
            Self::GatewayAddress(_) => "GatewayAddress",
            Self::NodeAddress(_) => "NodeAddress",
            Self::HeldByService(_) | Self::HeldByOther(_) | Self::HeldByBalancer(_) => "AddressInUse",
            Self::FamilyNotServed(_) => "FamilyNotServed",
            Self::NoPool { .. } => "NoPool",
            Self::PoolExhausted(_) => "PoolExhausted",
            Self::NoConfig => "NoConfig",
            Self::NoReadyEndpoint(_) => "NoReadyEndpoint",
            Self::NoNodeForNetwork { .. } => "NoNodeForNetwork",
            Self::NodeLimit(_) => "NodeLimit",
            Self::NodeFull => "NodeFull",
        }
    }
}
