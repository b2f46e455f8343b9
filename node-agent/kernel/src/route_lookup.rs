//! Asks the kernel how it would route one packet, as `ip route get` does. It sends nothing.

use std::net::IpAddr;

use rtnetlink::packet_route::route::{RouteAttribute, RouteFlags, RouteMetric, RouteType};
use rtnetlink::packet_route::{IpProtocol, RouteNetlinkMessage};

use crate::links::link_at;
use crate::resolve::question;
use crate::routing::ip_of;
use crate::{KernelError, Link, Links};

/// The route that a packet takes.
#[derive(Debug, Clone)]
pub struct TakenRoute {
    /// The link by which the packet leaves.
    pub link: Link,
    /// The number of the routing table that has the route.
    pub table: u32,
    /// Whether it is a default route.
    pub is_default: bool,
    /// The router; `None` if the destination is on the link.
    pub gateway: Option<IpAddr>,
    /// The packet's source address.
    pub source: Option<IpAddr>,
    /// In bytes: the path MTU that the kernel has learned, or else that of the route or the link.
    pub mtu: u32,
}

impl Links {
    /// The route of a packet to `address`, which with `udp_port` is a datagram from that port. `None` if the address is
    /// the machine's own.
    ///
    /// # Errors
    /// [`KernelError::Refused`] if there is no route, or one that rejects the packet.
    pub async fn route_to(
        &self,
        address: IpAddr,
        udp_port: Option<u16>,
    ) -> Result<Option<TakenRoute>, KernelError> {
        let ask = async |flags| {
            let mut message = question(address, 0, flags);
            if let Some(port) = udp_port {
                let selectors = [RouteAttribute::IpProtocol(IpProtocol::Udp), RouteAttribute::Sport(port)];
                message.attributes.extend(selectors);
            }
            let what = || format!("ip route get {address}");
            let answer = self.rtnl.ask(RouteNetlinkMessage::GetRoute(message), what).await?;
            let RouteNetlinkMessage::NewRoute(route) = answer else {
                return Err(KernelError::Malformed("a route"));
            };
            Ok(route)
        };
        // For IPv6 the kernel always reports the table, and accepts no other flag than `FibMatch`.
        let route =
            ask(if address.is_ipv4() { RouteFlags::LookupTable } else { RouteFlags::empty() }).await?;
        if route.header.kind == RouteType::Local {
            return Ok(None);
        }
        let is_default = ask(RouteFlags::FibMatch).await?.header.destination_prefix_length == 0;
        let (mut table, mut index) = (u32::from(route.header.table), 0);
        let (mut gateway, mut source, mut mtu) = (None, None, None);
        for attribute in &route.attributes {
            if let RouteAttribute::Table(number) = attribute {
                table = *number;
            } else if let RouteAttribute::Oif(number) = attribute {
                index = *number;
            } else if let RouteAttribute::Gateway(router) = attribute {
                gateway = ip_of(router);
            } else if let RouteAttribute::PrefSource(own) = attribute {
                source = ip_of(own);
            } else if let RouteAttribute::Metrics(metrics) = attribute {
                mtu = metrics
                    .iter()
                    .find_map(|one| if let RouteMetric::Mtu(mtu) = one { Some(*mtu) } else { None });
            }
        }
        let link = link_at(&self.rtnl, index).await?.ok_or(KernelError::Malformed("a route's link"))?;
        Ok(Some(TakenRoute { mtu: mtu.unwrap_or(link.mtu), link, table, is_default, gateway, source }))
    }
}
