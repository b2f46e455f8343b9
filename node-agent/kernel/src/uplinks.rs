//! The machine's own networks and routers, from which it finds the link of a VipNetwork.

use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, AddressScope};
use rtnetlink::packet_route::route::{
    RouteAttribute, RouteHeader, RouteMessage, RouteNextHop, RouteNextHopAttribute, RouteType,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::KernelError;
use crate::links::list_links;
use crate::routing::{FoundAddress, Names, ip_of, read_address, read_any_route};
use crate::rtnl::Rtnl;

/// What other programs have configured on the machine's interfaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Uplinks {
    /// The IPv6 prefixes that routers advertise and have not deprecated.
    pub advertised: Vec<AdvertisedPrefix>,
    /// The next hops of the main route table.
    pub routers: Vec<NextRouter>,
}

/// The network of an IPv6 address that has a limited lifetime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdvertisedPrefix {
    /// The interface of the address.
    pub interface: String,
    /// Its network.
    pub network: IpNet,
    /// The rest of its preferred lifetime, which each advertisement renews.
    pub preferred_seconds: u32,
}

/// The next hop of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextRouter {
    /// The interface that leads to it.
    pub interface: String,
    /// Its address.
    pub address: IpAddr,
    /// The metric of the route, if that is a default route.
    pub default_metric: Option<u32>,
}

impl AdvertisedPrefix {
    /// A prefix on an interface.
    pub fn new(interface: &str, network: IpNet, preferred_seconds: u32) -> Self {
        Self { interface: interface.to_owned(), network, preferred_seconds }
    }
}

impl NextRouter {
    /// A router on an interface.
    pub fn new(interface: &str, address: IpAddr, default_metric: Option<u32>) -> Self {
        Self { interface: interface.to_owned(), address, default_metric }
    }
}

pub(crate) async fn read(rtnl: &Rtnl) -> Result<Uplinks, KernelError> {
    let names: Names = list_links(rtnl).await?.into_iter().map(|link| (link.index, link.name)).collect();
    let mut uplinks = Uplinks::default();
    for message in rtnl.dump(RouteNetlinkMessage::GetAddress(AddressMessage::default()), "addresses").await? {
        if let RouteNetlinkMessage::NewAddress(address) = message {
            uplinks.advertised.extend(advertised_prefix(&address, &names));
        }
    }
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let mut request = RouteMessage::default();
        request.header.address_family = family;
        for message in rtnl.dump(RouteNetlinkMessage::GetRoute(request), "routes").await? {
            if let RouteNetlinkMessage::NewRoute(route) = message {
                uplinks.routers.extend(next_routers(&route, &names));
            }
        }
    }
    Ok(uplinks)
}

fn advertised_prefix(message: &AddressMessage, names: &Names) -> Option<AdvertisedPrefix> {
    let FoundAddress::Foreign(interface, address @ IpNet::V6(_)) = read_address(message, names)? else {
        return None;
    };
    let mut preferred_seconds = u32::MAX;
    for attribute in &message.attributes {
        if let AddressAttribute::CacheInfo(lifetime) = attribute {
            preferred_seconds = lifetime.ifa_preferred;
        } else if matches!(attribute, AddressAttribute::Flags(flags) if flags.contains(AddressFlags::Deprecated))
        {
            return None;
        }
    }
    let is_advertised =
        message.header.scope == AddressScope::Universe && (1..u32::MAX).contains(&preferred_seconds);
    is_advertised.then(|| AdvertisedPrefix::new(&interface, address.trunc(), preferred_seconds))
}

fn next_routers(route: &RouteMessage, names: &Names) -> Vec<NextRouter> {
    let is_main = route.header.table == RouteHeader::RT_TABLE_MAIN && route.header.kind == RouteType::Unicast;
    let Some((key, _)) = read_any_route(route, names).filter(|_| is_main) else { return Vec::new() };
    let default_metric = (key.destination.prefix_len() == 0).then_some(key.metric);
    let (mut hops, mut index, mut gateway) = (Vec::new(), None, None);
    let gateway_of = |hop: &RouteNextHop| {
        hop.attributes.iter().find_map(|one| {
            if let RouteNextHopAttribute::Gateway(address) = one { ip_of(address) } else { None }
        })
    };
    for attribute in &route.attributes {
        if let RouteAttribute::Oif(own) = attribute {
            index = Some(*own);
        } else if let RouteAttribute::Gateway(address) = attribute {
            gateway = ip_of(address);
        } else if let RouteAttribute::MultiPath(several) = attribute {
            hops.extend(several.iter().map(|hop| (hop.interface_index, gateway_of(hop))));
        }
    }
    hops.extend(index.map(|index| (index, gateway)));
    let routers = hops
        .into_iter()
        .filter_map(|(index, gateway)| Some(NextRouter::new(names.get(&index)?, gateway?, default_metric)));
    routers.collect()
}
