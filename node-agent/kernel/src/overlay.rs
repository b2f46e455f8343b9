//! The mesh's kernel state besides the WireGuard peers: the device's addresses, the routes into it, and the filter for
//! packets that come out of it. It is the same for the kernel's WireGuard and the userspace one.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "the kernel's attributes are an open set: those we do not use are passed over"
)]

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, PoisonError};

use ipnet::IpNet;
use litek8s_nft::Table;
use litek8s_plan::IPVS_INTERFACE;
use litek8s_plan::mesh::{
    DEVICE, FILTER_TABLE, LinkOp, MESH_METRIC, MESH_PROTOCOL, MeshRoute, ObservedLink, OverlayFilter,
};
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use rtnetlink::packet_route::link::InetDevConfRequest;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteMetric, RouteProtocol, RouteScope,
    RouteType,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::links::{Link, address_message, allow_forwarding, delete_link, link_at, link_named, switch_on};
use crate::routing::{ip_of, is_api_vip};
use crate::rtnl::Rtnl;
use crate::{Counters, KernelError, Netns, TableWatch, TableWriter};

const PROTOCOL: RouteProtocol = RouteProtocol::Other(MESH_PROTOCOL);

/// The mesh's addresses, routes and filter in one network namespace.
pub struct Overlay {
    rtnl: Rtnl,
    netfilter: Arc<Mutex<TableWriter>>,
}

impl Overlay {
    /// Opens the sockets inside `namespace`. Needs a tokio runtime.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns) -> Result<Self, KernelError> {
        let netfilter = Arc::new(Mutex::new(TableWriter::open(namespace, FILTER_TABLE)?));
        Ok(Self { rtnl: Rtnl::open(namespace)?, netfilter })
    }

    /// Reads the device's addresses and the routes into it.
    ///
    /// # Errors
    /// When any part cannot be read completely, or the device does not exist.
    pub async fn observe(&self) -> Result<ObservedLink, KernelError> {
        let index = link_named(&self.rtnl, DEVICE).await?.index;
        let mut observed = ObservedLink::default();
        let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        for message in self.rtnl.dump(request, "addresses").await? {
            if let RouteNetlinkMessage::NewAddress(message) = message
                && message.header.index == index
                && message.header.scope == AddressScope::Universe
            {
                observed.addresses.extend(local_address(&message));
            }
        }
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut request = RouteMessage::default();
            request.header.address_family = family;
            request.header.protocol = PROTOCOL;
            for message in self.rtnl.dump(RouteNetlinkMessage::GetRoute(request), "routes").await? {
                if let RouteNetlinkMessage::NewRoute(message) = message
                    && message.header.protocol == PROTOCOL
                    && let Some(network) = destination(&message)
                {
                    observed.routes.insert(network, read_route(&message, index));
                }
            }
        }
        Ok(observed)
    }

    /// Applies one change. A change that is already in effect is no error.
    ///
    /// # Errors
    /// When the kernel refuses it.
    pub async fn apply(&self, op: &LinkOp) -> Result<(), KernelError> {
        let index = link_named(&self.rtnl, DEVICE).await?.index;
        let (message, flags, tolerated) = match op {
            LinkOp::AddAddress(address) => {
                let message = address_message(index, IpNet::from(*address));
                (RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL, libc::EEXIST)
            }
            LinkOp::RemoveAddress(address) => {
                let message = address_message(index, IpNet::from(*address));
                (RouteNetlinkMessage::DelAddress(message), 0, libc::EADDRNOTAVAIL)
            }
            LinkOp::Route(network, route) => {
                let message = route_message(*network, Some((index, route)));
                (RouteNetlinkMessage::NewRoute(message), NLM_F_CREATE | NLM_F_REPLACE, 0)
            }
            LinkOp::Unroute(network) => {
                (RouteNetlinkMessage::DelRoute(route_message(*network, None)), 0, libc::ESRCH)
            }
        };
        match self.rtnl.change(message, flags, || op.to_string()).await {
            Err(error) if error.raw_os_error() == Some(tolerated) => Ok(()),
            other => other,
        }
    }

    /// Enables forwarding of packets that come out of the device, to pods or to another node. For IPv6 the kernel has a
    /// single switch for all interfaces, which is left to the host.
    ///
    /// # Errors
    /// When the kernel refuses it.
    pub async fn allow_forwarding(&self) -> Result<(), KernelError> {
        allow_forwarding(&self.rtnl, DEVICE).await
    }

    /// Lets packets arrive on the device although the route to their source leads elsewhere. WireGuard has checked the
    /// source already.
    ///
    /// # Errors
    /// When the kernel refuses it.
    pub async fn loosen_source_check(&self) -> Result<(), KernelError> {
        switch_on(&self.rtnl, DEVICE, "rp_filter", vec![InetDevConfRequest::RpFilter(2)]).await
    }

    /// The addresses of the other links, each with its network prefix and the link's MTU in bytes.
    ///
    /// # Errors
    /// When the kernel's state cannot be read.
    pub async fn around(&self) -> Result<Vec<(IpNet, u32)>, KernelError> {
        let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        // Only links with such an address are read, and so not those of all pods.
        let (mut found, mut last) = (Vec::new(), None::<Link>);
        for message in self.rtnl.dump(request, "addresses").await? {
            let RouteNetlinkMessage::NewAddress(message) = message else { continue };
            if message.header.scope != AddressScope::Universe || is_api_vip(&message) {
                continue;
            }
            if last.as_ref().is_none_or(|link| link.index != message.header.index) {
                last = link_at(&self.rtnl, message.header.index).await?;
            }
            // kube-proxy keeps Service addresses on its dummy interface (`kube-ipvs0`); they belong to no network.
            let other = |link: &&Link| link.up && ![DEVICE, IPVS_INTERFACE].contains(&link.name.as_str());
            if let Some(link) = last.as_ref().filter(other)
                && let Some(address) = local_address(&message)
                && let Ok(address) = IpNet::new(address, message.header.prefix_len)
            {
                found.push((address, link.mtu));
            }
        }
        Ok(found)
    }

    /// The gateway of the IPv4 default route, the preferred one if there are several.
    ///
    /// # Errors
    /// When the routes cannot be read.
    pub async fn router(&self) -> Result<Option<Ipv4Addr>, KernelError> {
        let mut request = RouteMessage::default();
        request.header.address_family = AddressFamily::Inet;
        let mut routers = Vec::new();
        for message in self.rtnl.dump(RouteNetlinkMessage::GetRoute(request), "routes").await? {
            let RouteNetlinkMessage::NewRoute(message) = message else { continue };
            let (mut router, mut metric) = (None, 0);
            for attribute in &message.attributes {
                match attribute {
                    RouteAttribute::Gateway(RouteAddress::Inet(address)) => router = Some(*address),
                    RouteAttribute::Priority(found) => metric = *found,
                    _ => {}
                }
            }
            let default = message.header.destination_prefix_length == 0;
            let main = message.header.table == RouteHeader::RT_TABLE_MAIN;
            routers.extend(router.filter(|_| default && main).map(|router| (metric, router)));
        }
        Ok(routers.into_iter().min().map(|(_, router)| router))
    }

    /// Makes this the packet filter. Chains that are already right are not touched.
    ///
    /// # Errors
    /// When the kernel refuses it; the previous filter stays in force then.
    pub async fn filter(&self, wanted: &OverlayFilter) -> Result<(), KernelError> {
        self.sync_table(wanted.table()).await
    }

    /// As [`filter`](Self::filter), for a table that has further chains.
    ///
    /// # Errors
    /// When the kernel refuses it; the previous table stays in force then.
    pub async fn sync_table(&self, wanted: Table) -> Result<(), KernelError> {
        self.netfilter(move |writer| writer.sync(&wanted).map(drop)).await
    }

    /// A watch for other programs' changes to the filter.
    pub fn watch_filter(&self) -> TableWatch {
        self.netfilter.lock().unwrap_or_else(PoisonError::into_inner).watch()
    }

    /// What each chain of the filter has let through; empty if there is no filter.
    ///
    /// # Errors
    /// When the filter cannot be read.
    pub async fn counters(&self) -> Result<BTreeMap<String, Counters>, KernelError> {
        self.netfilter(TableWriter::counters).await
    }

    /// The number of rules in the filter and the bytes that it let through, or `None` if there is no filter.
    ///
    /// # Errors
    /// When the filter cannot be read.
    pub async fn relayed(&self) -> Result<Option<(usize, u64)>, KernelError> {
        let chains = self.counters().await?.into_values().map(|chain| (chain.rules, chain.bytes));
        Ok(chains.reduce(|sum, chain| (sum.0 + chain.0, sum.1 + chain.1)))
    }

    /// Removes the device, its routes and the filter. Parts that do not exist are no error.
    ///
    /// # Errors
    /// When the kernel refuses a removal.
    pub async fn remove(&self) -> Result<(), KernelError> {
        // The device goes first: no peer may outlast the filter.
        match delete_link(&self.rtnl, DEVICE).await {
            Err(KernelError::NoLink(_)) => {}
            other => other?,
        }
        self.netfilter(TableWriter::remove).await
    }

    /// Runs blocking netlink calls outside the async runtime's worker threads.
    async fn netfilter<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut TableWriter) -> Result<T, KernelError> + Send + 'static,
    ) -> Result<T, KernelError> {
        let netfilter = self.netfilter.clone();
        let run = move || work(&mut netfilter.lock().unwrap_or_else(PoisonError::into_inner));
        tokio::task::spawn_blocking(run).await.map_err(|_| KernelError::Closed)?
    }
}

pub(crate) fn local_address(message: &AddressMessage) -> Option<IpAddr> {
    let mut local = None;
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => local = Some(*address),
            // For IPv6, `IFA_LOCAL` is present only on a point-to-point address; `IFA_ADDRESS` is the peer's then.
            AddressAttribute::Address(address @ IpAddr::V6(_)) => local = local.or(Some(*address)),
            _ => {}
        }
    }
    local
}

fn destination(message: &RouteMessage) -> Option<IpNet> {
    let address = message.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(address) => ip_of(address),
        _ => None,
    })?;
    IpNet::new(address, message.header.destination_prefix_length).ok()
}

/// Reads a route into the device with number `index`, if a plan could have created it.
fn read_route(message: &RouteMessage, index: u32) -> Option<MeshRoute> {
    let mut route = MeshRoute { source: None, mtu: None };
    let mut into = None;
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Oif(found) => into = Some(*found),
            RouteAttribute::PrefSource(address) => route.source = ip_of(address),
            RouteAttribute::Metrics(metrics) => {
                route.mtu = metrics.iter().find_map(|metric| match metric {
                    RouteMetric::Mtu(mtu) => Some(*mtu),
                    _ => None,
                });
            }
            RouteAttribute::Gateway(_) | RouteAttribute::MultiPath(_) | RouteAttribute::Via(_) => {
                return None;
            }
            _ => {}
        }
    }
    (into == Some(index)).then_some(route)
}

/// The message that creates the route, or with `None` the one that deletes it wherever it leads.
fn route_message(network: IpNet, to: Option<(u32, &MeshRoute)>) -> RouteMessage {
    let mut message = RouteMessage::default();
    let four = matches!(network, IpNet::V4(_));
    message.header.address_family = if four { AddressFamily::Inet } else { AddressFamily::Inet6 };
    message.header.destination_prefix_length = network.prefix_len();
    message.header.protocol = PROTOCOL;
    message.header.table = RouteHeader::RT_TABLE_MAIN;
    message.attributes.push(RouteAttribute::Destination(network.network().into()));
    message.attributes.push(RouteAttribute::Priority(MESH_METRIC));
    let Some((index, route)) = to else {
        message.header.kind = RouteType::Unspec;
        message.header.scope = RouteScope::Nowhere;
        return message;
    };
    message.header.kind = RouteType::Unicast;
    message.header.scope = if four { RouteScope::Link } else { RouteScope::Universe };
    message.attributes.push(RouteAttribute::Oif(index));
    let source = route.source.map(|source| RouteAttribute::PrefSource(RouteAddress::from(source)));
    message.attributes.extend(source);
    message.attributes.extend(route.mtu.map(|mtu| RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)])));
    message
}
