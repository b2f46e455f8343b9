//! Asks the kernel for its route to an address: next hop, interface and source address.
//!
//! Every address is looked up twice: once as a packet would be routed, once for the matching FIB entry
//! (`RTM_F_FIB_MATCH`). A default route does not count as a route to a pod, because its router could send a gateway's
//! packets anywhere.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "the kernel's attributes are an open set: those we do not use are passed over"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_plan::{NextHop, NoNextHop};
use rtnetlink::packet_route::route::{RouteAttribute, RouteFlags, RouteMessage, RouteType};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::KernelError;
use crate::links::list_links;
use crate::routing::{Names, ip_of};
use crate::rtnl::Rtnl;

/// The next hop for each address, or the reason why there is none.
pub(crate) async fn resolve(
    rtnl: &Rtnl,
    addresses: &BTreeSet<IpAddr>,
    mark: u32,
    tables: &BTreeSet<u32>,
) -> Result<BTreeMap<IpAddr, Result<NextHop, NoNextHop>>, KernelError> {
    let mut ways = BTreeMap::new();
    if addresses.is_empty() {
        return Ok(ways);
    }
    let names: Names = list_links(rtnl).await?.into_iter().map(|link| (link.index, link.name)).collect();
    for &address in addresses {
        ways.insert(address, one(rtnl, address, mark, tables, &names).await?);
    }
    Ok(ways)
}

async fn one(
    rtnl: &Rtnl,
    pod: IpAddr,
    mark: u32,
    tables: &BTreeSet<u32>,
    names: &Names,
) -> Result<Result<NextHop, NoNextHop>, KernelError> {
    let ask = async |flags: RouteFlags| {
        let message = RouteNetlinkMessage::GetRoute(question(pod, mark, flags));
        match rtnl.ask(message, || format!("ip route get {pod} mark {mark:#x}")).await {
            Ok(RouteNetlinkMessage::NewRoute(route)) => Ok(Ok(route)),
            Ok(_) => Err(KernelError::Malformed("a route")),
            // The route's type determines the error: "Network is unreachable" (no route), "No route to host"
            // (unreachable), "Permission denied" (prohibit) or "Invalid argument" (blackhole).
            Err(KernelError::Refused { source, .. }) => Ok(Err(NoNextHop::NoRoute(source.to_string()))),
            Err(error) => Err(error),
        }
    };
    // For IPv6 the kernel always reports the table, and accepts no other flag than `FibMatch`.
    let as_routed = if pod.is_ipv4() { RouteFlags::LookupTable } else { RouteFlags::empty() };
    let (way, found) = match (ask(as_routed).await?, ask(RouteFlags::FibMatch).await?) {
        (Ok(way), Ok(found)) => (way, found),
        (Err(why), _) | (_, Err(why)) => return Ok(Err(why)),
    };
    Ok(judge(pod, &way, &found, tables, names))
}

pub(crate) fn question(pod: IpAddr, mark: u32, flags: RouteFlags) -> RouteMessage {
    let (family, length) =
        if pod.is_ipv4() { (AddressFamily::Inet, 32) } else { (AddressFamily::Inet6, 128) };
    let mut message = RouteMessage::default();
    message.header.address_family = family;
    message.header.destination_prefix_length = length;
    message.header.flags = flags;
    message.attributes.push(RouteAttribute::Destination(pod.into()));
    if mark != 0 {
        message.attributes.push(RouteAttribute::Mark(mark));
    }
    message
}

fn judge(
    pod: IpAddr,
    way: &RouteMessage,
    found: &RouteMessage,
    tables: &BTreeSet<u32>,
    names: &Names,
) -> Result<NextHop, NoNextHop> {
    let mut table = u32::from(way.header.table);
    let (mut gateway, mut source, mut interface) = (None, None, None);
    for attribute in &way.attributes {
        match attribute {
            RouteAttribute::Table(number) => table = *number,
            RouteAttribute::Gateway(address) => gateway = ip_of(address),
            RouteAttribute::PrefSource(address) => source = ip_of(address),
            RouteAttribute::Oif(index) => interface = names.get(index).cloned(),
            _ => {}
        }
    }
    if way.header.kind == RouteType::Local {
        return Err(NoNextHop::OwnAddress);
    }
    if way.header.kind != RouteType::Unicast {
        return Err(NoNextHop::RouteKind(format!("{:?}", way.header.kind)));
    }
    if tables.contains(&table) {
        return Err(NoNextHop::OwnTable(table));
    }
    if found.header.destination_prefix_length == 0 {
        return Err(NoNextHop::OnlyDefaultRoute);
    }
    let (Some(interface), Some(source)) = (interface, source) else {
        return Err(NoNextHop::NoSource);
    };
    Ok(NextHop { gateway: gateway.unwrap_or(pod), interface, source })
}
