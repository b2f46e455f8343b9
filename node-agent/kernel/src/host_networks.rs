//! The networks that the machine has apart from the cluster: its addresses, and its routes in all tables.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::{fmt, io};

use ipnet::IpNet;
use litek8s_plan::IPVS_INTERFACE;
use litek8s_plan::mesh::ROUTED_PROTOCOL;
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage, RouteType};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::links::list_links;
use crate::routing::{Names, ip_of, read_any_route, read_route};
use crate::rtnl::Rtnl;
use crate::{KernelError, Netns, host_addresses};

/// The network of an address, or the destination of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostNetwork {
    /// The network.
    pub network: IpNet,
    /// The machine's own address, or the route's gateway.
    pub address: Option<IpAddr>,
    /// The interface, if there is exactly one.
    pub interface: Option<String>,
}

impl fmt::Display for HostNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.network)?;
        self.interface.iter().try_for_each(|interface| write!(f, " on {interface}"))
    }
}

impl HostNetwork {
    /// Lists them, without the agent's own links, VIPs and routes. Needs a tokio runtime.
    ///
    /// # Errors
    /// When they cannot be read completely.
    pub async fn list(namespace: &Netns) -> Result<Vec<Self>, KernelError> {
        let rtnl = Rtnl::open(namespace)?;
        let mut all = Vec::new();
        for own in host_addresses::list(&rtnl).await?.into_iter().filter(|own| own.vip.is_none()) {
            let (network, address) = (own.address.trunc(), Some(own.address.addr()));
            all.push(Self { network, address, interface: Some(own.interface) });
        }
        let names: Names = list_links(&rtnl).await?.into_iter().map(|link| (link.index, link.name)).collect();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut request = RouteMessage::default();
            request.header.address_family = family;
            for message in rtnl.dump(RouteNetlinkMessage::GetRoute(request), "routes").await? {
                if let RouteNetlinkMessage::NewRoute(route) = message {
                    all.extend(Self::of_route(&route, &names));
                }
            }
        }
        let is_of_cluster = |name: &str| name.starts_with("litek8s") || name == IPVS_INTERFACE;
        all.retain(|found| !found.interface.as_deref().is_some_and(is_of_cluster));
        Ok(all)
    }

    /// The addresses of the machine and of its routers. The cluster must take none of them.
    ///
    /// # Errors
    /// As [`HostNetwork::list`].
    pub async fn addresses_in_use(namespace: &Netns) -> Result<BTreeSet<IpAddr>, KernelError> {
        Ok(Self::list(namespace).await?.into_iter().filter_map(|found| found.address).collect())
    }

    fn of_route(route: &RouteMessage, names: &Names) -> Option<Self> {
        let is_lane = u8::from(route.header.protocol) == ROUTED_PROTOCOL;
        if route.header.kind != RouteType::Unicast || is_lane || read_route(route, names).is_some() {
            return None;
        }
        let mut found =
            Self { network: read_any_route(route, names)?.0.destination, address: None, interface: None };
        for attribute in &route.attributes {
            if let RouteAttribute::Gateway(gateway) = attribute {
                found.address = ip_of(gateway);
            } else if let RouteAttribute::Oif(index) = attribute {
                found.interface = names.get(index).cloned();
            }
        }
        Some(found)
    }

    /// Checks that addresses and routes for the network `pods` would not cut the machine off.
    ///
    /// # Errors
    /// When it contains an address of the machine or of one of its routers.
    pub fn check_free(all: &[Self], pods: IpNet) -> Result<(), KernelError> {
        let used =
            all.iter().find_map(|found| Some((found.address.filter(|used| pods.contains(used))?, found)));
        let Some((address, found)) = used else { return Ok(()) };
        let why = format!(
            "it contains {address}, which this machine uses for {found}; renumber that network, or use a cluster with \
             another --cluster-cidr"
        );
        let what = format!("failed to use the pod network {}", pods.trunc());
        Err(KernelError::Refused { what, source: io::Error::new(io::ErrorKind::AddrInUse, why) })
    }
}
