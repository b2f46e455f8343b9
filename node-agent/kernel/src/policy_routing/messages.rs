//! Converts between the model of policy routing and rtnetlink messages.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "the kernel's attributes are an open set: those we do not use are passed over"
)]

use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_plan::{Family, Route, RouteKey};
use rtnetlink::packet_route::IpProtocol;
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage, AddressScope,
};
use rtnetlink::packet_route::link::{
    AfSpecInet, AfSpecUnspec, InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
    VxlanPortRange,
};
use rtnetlink::packet_route::route::{
    RouteAttribute, RouteFlags, RouteIp6Tunnel as V6, RouteIpTunnel as V4, RouteIpTunnelFlags,
    RouteLwEncapType, RouteLwTunnelEncap as Encap, RouteMessage, RouteMetric, RouteMetricLock, RouteNextHop,
    RouteNextHopAttribute, RouteNextHopFlags, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleFlags, RuleMessage, RulePortRange};

use super::model::{HostRule, PolicyAction, PolicyRoute, PolicyRule, UdpPorts, Vxlan};
use crate::KernelError;
use crate::routing::{Names, ip_of, number_of, read_any_route, read_any_rule};

pub(super) fn index(link: &str, names: &Names) -> Result<u32, KernelError> {
    let found = names.iter().find(|(_, name)| *name == link);
    found.map(|(index, _)| *index).ok_or_else(|| KernelError::NoLink(link.to_owned()))
}

/// With the Generic Protocol Extension the payload is an IP packet, so no node needs another's hardware address.
pub(super) fn link(name: &str, vxlan: &Vxlan) -> LinkMessage {
    let mut message = LinkMessage::default();
    (message.header.flags, message.header.change_mask) = (LinkFlags::NoArp, LinkFlags::NoArp);
    let mut data = vec![
        InfoVxlan::CollectMetadata(true),
        InfoVxlan::Gpe,
        InfoVxlan::Learning(false),
        InfoVxlan::Port(vxlan.port),
    ];
    data.extend(vxlan.source_ports.map(|(low, high)| InfoVxlan::PortRange(VxlanPortRange::new(low, high))));
    message.attributes = vec![
        LinkAttribute::IfName(name.to_owned()),
        LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(data))]),
    ];
    message
}

/// The link's own setting.
pub(super) fn rp_filter(link: &LinkMessage) -> Option<i32> {
    let families = link
        .attributes
        .iter()
        .find_map(|one| if let LinkAttribute::AfSpecUnspec(all) = one { Some(all) } else { None })?;
    let inet =
        families.iter().find_map(|one| if let AfSpecUnspec::Inet(all) = one { Some(all) } else { None })?;
    inet.iter().find_map(|one| if let AfSpecInet::DevConf(conf) = one { Some(conf.rp_filter) } else { None })
}

/// With the scope `host` (IPv4) and deprecated (IPv6), it is never chosen as a source.
pub(super) fn address(index: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = number_of(Family::of(address));
    message.header.prefix_len = IpNet::from(address).prefix_len();
    message.header.scope = AddressScope::Host;
    message.header.index = index;
    message.attributes = vec![AddressAttribute::Local(address), AddressAttribute::Address(address)];
    if address.is_ipv6() {
        let mut lifetime = AddressCacheInfo::default();
        lifetime.ifa_valid = u32::MAX;
        message.attributes.push(AddressAttribute::CacheInfo(lifetime));
        message.attributes.push(AddressAttribute::Flags(AddressFlags::NoDad | AddressFlags::NoPrefixRoute));
    }
    message
}

/// Matches the route with this key and protocol, wherever it leads.
pub(super) fn any_route(key: &RouteKey, protocol: RouteProtocol) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = number_of(key.family());
    message.header.destination_prefix_length = key.destination.prefix_len();
    message.header.protocol = protocol;
    message.header.scope = RouteScope::Nowhere;
    message.attributes = vec![
        RouteAttribute::Table(key.table),
        RouteAttribute::Destination(key.destination.network().into()),
        RouteAttribute::Priority(key.metric),
    ];
    message
}

pub(super) fn route(
    key: &RouteKey,
    route: &PolicyRoute,
    protocol: RouteProtocol,
    vxlan: &str,
    names: &Names,
) -> Result<RouteMessage, KernelError> {
    let mut message = any_route(key, protocol);
    (message.header.scope, message.header.kind) = (RouteScope::Universe, RouteType::Unicast);
    let attributes = &mut message.attributes;
    match route {
        PolicyRoute::Throw => message.header.kind = RouteType::Throw,
        PolicyRoute::Unreachable => message.header.kind = RouteType::Unreachable,
        PolicyRoute::Discard => attributes.push(RouteAttribute::Oif(index(vxlan, names)?)),
        PolicyRoute::Link(link) => {
            message.header.scope = RouteScope::Link;
            attributes.push(RouteAttribute::Oif(index(link, names)?));
        }
        PolicyRoute::Via(router, link) => {
            attributes.push(RouteAttribute::Gateway((*router).into()));
            attributes.push(RouteAttribute::Oif(index(link, names)?));
        }
        PolicyRoute::ViaWithMtu(router, link, mtu) => {
            attributes.push(RouteAttribute::Gateway((*router).into()));
            attributes.push(RouteAttribute::Oif(index(link, names)?));
            attributes.push(RouteAttribute::Metrics(vec![RouteMetric::Mtu(*mtu)]));
        }
        PolicyRoute::OnLink(router, links) => {
            let mut hops = Vec::new();
            for link in links {
                let mut hop = RouteNextHop::default();
                (hop.interface_index, hop.flags) = (index(link, names)?, RouteNextHopFlags::OnLink);
                hop.attributes.push(RouteNextHopAttribute::Gateway((*router).into()));
                hops.push(hop);
            }
            attributes.push(RouteAttribute::MultiPath(hops));
        }
        PolicyRoute::Tunnel { vni, local, remote, mtu } => {
            attributes.push(RouteAttribute::Oif(index(vxlan, names)?));
            attributes.extend(encapsulation(u64::from(*vni), *local, *remote)?);
            let locked = |mtu| vec![RouteMetric::Lock(RouteMetricLock::Mtu), RouteMetric::Mtu(mtu)];
            attributes.extend(mtu.map(locked).map(RouteAttribute::Metrics));
        }
    }
    Ok(message)
}

/// With a UDP checksum, which IPv6 and the receiver's offloads need.
fn encapsulation(id: u64, local: IpAddr, remote: IpAddr) -> Result<[RouteAttribute; 2], KernelError> {
    let (kind, fields) = match (local, remote) {
        (IpAddr::V4(local), IpAddr::V4(remote)) => {
            let flags = V4::Flags(RouteIpTunnelFlags::Checksum);
            (
                RouteLwEncapType::Ip,
                [V4::Id(id), V4::Source(local), V4::Destination(remote), flags].map(Encap::Ip),
            )
        }
        (IpAddr::V6(local), IpAddr::V6(remote)) => {
            let flags = V6::Flags(RouteIpTunnelFlags::Checksum);
            (
                RouteLwEncapType::Ip6,
                [V6::Id(id), V6::Source(local), V6::Destination(remote), flags].map(Encap::Ip6),
            )
        }
        _ => {
            let what = format!("route add encap ip src {local} dst {remote}");
            return Err(KernelError::Refused { what, source: std::io::ErrorKind::InvalidInput.into() });
        }
    };
    Ok([RouteAttribute::EncapType(kind), RouteAttribute::Encap(fields.into())])
}

/// `None` for another protocol's route; the inner `None` for one of ours that the model cannot express.
pub(super) fn read_route(
    message: &RouteMessage,
    protocol: RouteProtocol,
    vxlan: &str,
    names: &Names,
) -> Option<(RouteKey, Option<PolicyRoute>)> {
    let (key, found) = read_any_route(message, names).filter(|_| message.header.protocol == protocol)?;
    if let Route::Multipath { hops, .. } = found
        && (hops.len() > 1 || message.header.flags.contains(RouteFlags::OnLink))
    {
        let links = hops.iter().map(|hop| hop.interface.clone()).collect();
        return Some((key, hops.first().map(|hop| PolicyRoute::OnLink(hop.gateway, links))));
    }
    let (mut router, mut link, mut tunnel, mut mtu) = (None, None, None, None);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Gateway(address) => router = ip_of(address),
            RouteAttribute::Oif(index) => link = names.get(index).cloned(),
            RouteAttribute::Encap(fields) => tunnel = Some(fields),
            RouteAttribute::Metrics(all) => {
                mtu = all
                    .iter()
                    .find_map(|one| if let RouteMetric::Mtu(mtu) = one { Some(*mtu) } else { None });
            }
            _ => {}
        }
    }
    let route = match (message.header.kind, router, tunnel) {
        (RouteType::Throw, ..) => Some(PolicyRoute::Throw),
        (RouteType::Unreachable, ..) => Some(PolicyRoute::Unreachable),
        (RouteType::Unicast, None, None) => {
            Some(link.filter(|link| link != vxlan).map_or(PolicyRoute::Discard, PolicyRoute::Link))
        }
        (RouteType::Unicast, Some(router), None) => link.map(|link| match mtu {
            Some(mtu) => PolicyRoute::ViaWithMtu(router, link, mtu),
            None => PolicyRoute::Via(router, link),
        }),
        (RouteType::Unicast, None, Some(fields)) => read_tunnel(fields, mtu),
        _ => None,
    };
    Some((key, route))
}

fn read_tunnel(fields: &[Encap], mtu: Option<u32>) -> Option<PolicyRoute> {
    let (mut vni, mut local, mut remote) = (None, None, None);
    for field in fields {
        match field {
            Encap::Ip(V4::Id(id)) | Encap::Ip6(V6::Id(id)) => vni = u32::try_from(*id).ok(),
            Encap::Ip(V4::Source(address)) => local = Some(IpAddr::V4(*address)),
            Encap::Ip6(V6::Source(address)) => local = Some(IpAddr::V6(*address)),
            Encap::Ip(V4::Destination(address)) => remote = Some(IpAddr::V4(*address)),
            Encap::Ip6(V6::Destination(address)) => remote = Some(IpAddr::V6(*address)),
            _ => {}
        }
    }
    Some(PolicyRoute::Tunnel { vni: vni?, local: local?, remote: remote?, mtu })
}

pub(super) fn rule(rule: &PolicyRule, protocol: RouteProtocol) -> RuleMessage {
    let (action, target) = match rule.action {
        PolicyAction::Lookup(table) => (RuleAction::ToTable, Some(RuleAttribute::Table(table))),
        PolicyAction::Goto(priority) => (RuleAction::Goto, Some(RuleAttribute::Goto(priority))),
        PolicyAction::Nop => (RuleAction::Nop, None),
        PolicyAction::Blackhole => (RuleAction::BlackHole, None),
    };
    let mut message = RuleMessage::default();
    message.header.family = number_of(rule.family);
    message.header.action = action;
    message.header.src_len = rule.from.map_or(0, |from| from.prefix_len());
    message.header.dst_len = rule.to.map_or(0, |to| to.prefix_len());
    message.attributes = vec![
        RuleAttribute::Priority(rule.priority),
        RuleAttribute::Protocol(protocol),
        RuleAttribute::FwMark(rule.mark),
        RuleAttribute::FwMask(rule.mask),
    ];
    message.attributes.extend(target);
    message.attributes.extend(rule.from.map(|from| RuleAttribute::Source(from.network())));
    message.attributes.extend(rule.to.map(|to| RuleAttribute::Destination(to.network())));
    message.attributes.extend(rule.ignores_default.then_some(RuleAttribute::SuppressPrefixLen(0)));
    if let Some(ports) = rule.udp {
        let ports = match ports {
            UdpPorts::Source(first, last) => RuleAttribute::SourcePortRange(RulePortRange::new(first, last)),
            UdpPorts::Destination(first, last) => {
                RuleAttribute::DestinationPortRange(RulePortRange::new(first, last))
            }
        };
        message.attributes.extend([RuleAttribute::IpProtocol(IpProtocol::Udp), ports]);
    }
    message.attributes.extend(rule.input.clone().map(RuleAttribute::IifName));
    message.attributes.extend(rule.vni.map(|vni| RuleAttribute::TunId(vni.into())));
    message
}

/// `None` for another protocol's rule.
pub(super) fn read_rule(message: &RuleMessage, protocol: RouteProtocol) -> Option<PolicyRule> {
    let is_expressible = !matches!(message.header.action, RuleAction::Unreachable | RuleAction::Prohibit);
    let found = read_host_rule(message).filter(|found| found.protocol == u8::from(protocol));
    found.filter(|_| is_expressible).map(|found| found.rule)
}

pub(super) fn read_host_rule(message: &RuleMessage) -> Option<HostRule> {
    let (found, protocol, _) = read_any_rule(message)?;
    let litek8s_plan::Rule { family, priority, from, to, mark, mask, table } = found;
    let mut rule =
        PolicyRule { from, to, mark, mask, ..PolicyRule::new(family, priority, PolicyAction::Nop) };
    let (mut target, mut has_other_selectors) = (None, message.header.tos != 0);
    for attribute in &message.attributes {
        match attribute {
            RuleAttribute::IifName(name) => rule.input = Some(name.clone()),
            RuleAttribute::TunId(id) => rule.vni = u32::try_from(*id).ok(),
            RuleAttribute::Goto(priority) => target = Some(*priority),
            RuleAttribute::SuppressPrefixLen(length) => rule.ignores_default = *length == 0,
            RuleAttribute::SourcePortRange(ports) => {
                rule.udp = Some(UdpPorts::Source(ports.start, ports.end))
            }
            RuleAttribute::DestinationPortRange(ports) => {
                rule.udp = Some(UdpPorts::Destination(ports.start, ports.end))
            }
            RuleAttribute::OifName(_)
            | RuleAttribute::UidRange(_)
            | RuleAttribute::IpProtocol(_)
            | RuleAttribute::L3MDev => {
                has_other_selectors = true;
            }
            _ => {}
        }
    }
    rule.action = match message.header.action {
        RuleAction::ToTable => PolicyAction::Lookup(table),
        RuleAction::Goto => PolicyAction::Goto(target?),
        RuleAction::Nop => PolicyAction::Nop,
        RuleAction::BlackHole | RuleAction::Unreachable | RuleAction::Prohibit => PolicyAction::Blackhole,
        _ => return None,
    };
    Some(HostRule {
        protocol: protocol.into(),
        is_inverted: message.header.flags.contains(RuleFlags::Invert),
        has_other_selectors: has_other_selectors || rule.udp.is_some(),
        rule,
    })
}
