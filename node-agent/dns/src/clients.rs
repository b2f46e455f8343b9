//! Which pods may ask the host's resolvers, and which only the name servers behind their gateway. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// How a pod's queries for names outside the cluster are forwarded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Forwarding {
    /// As the cluster is configured.
    #[default]
    Unrestricted,
    /// Only to these servers, of which there may be none.
    Gateway {
        /// The node's address whose packets are routed through the gateway.
        source: IpAddr,
        /// In the order of preference.
        servers: Arc<[SocketAddr]>,
    },
    /// Not before the pod is identified.
    Unknown,
}

/// The [`Forwarding`] of every address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Clients {
    listed: BTreeMap<IpAddr, Forwarding>,
    others: Forwarding,
}

impl Clients {
    /// `others` holds for the addresses that are not `listed`.
    pub fn new(listed: BTreeMap<IpAddr, Forwarding>, others: Forwarding) -> Self {
        Self { listed, others }
    }

    /// Of the sender of a query, whose IPv4 address may be mapped into IPv6.
    pub fn forwarding(&self, client: IpAddr) -> Forwarding {
        self.listed.get(&client.to_canonical()).unwrap_or(&self.others).clone()
    }
}
