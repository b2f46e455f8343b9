//! Converts between the plan's addresses, routes and rules and rtnetlink messages.
//!
//! Entries with our protocol number or address label are ours. All others are read at most, and never changed.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "the kernel's attributes are an open set: those we do not use are passed over"
)]

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_plan::mesh::{PRECEDENCE_PROTOCOL, ROUTED_PROTOCOL};
use litek8s_plan::{
    Address, AddressKey, Family, ForeignRule, Hop, LABEL_PREFIX, PROTOCOL, Route, RouteKey, Rule,
};
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage, AddressProtocol, AddressScope,
};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteNextHop, RouteNextHopAttribute,
    RouteNextHopFlags, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

/// Interface names by index.
pub(crate) type Names = BTreeMap<u32, String>;

/// Our routing protocol number in the terms of the rtnetlink crate.
pub(crate) const OURS: RouteProtocol = RouteProtocol::Other(PROTOCOL);
/// The protocol number of the rules and routes for the connections of VIPs that have left. They share the VIPs' mark
/// bits, and are no conflict.
pub const DRAIN_PROTOCOL: u8 = 115;
/// The protocol number of the rules and routes that adapt VIPs to reverse path filters and stateful routers.
pub const COEXISTENCE_PROTOCOL: u8 = 116;
/// The label of the dummy address, which is neither a VIP nor an address of the node.
pub(crate) const DUMMY_LABEL: &str = "litek8s-drain";

/// The metric of our IPv6 addresses (`IFA_RT_PRIORITY`, Linux 4.18). With these flags it marks them on kernels before
/// 5.18, which ignore `IFA_PROTO`. It has no effect, because it is meant for the prefix route.
const ADDRESS_METRIC: u32 = PROTOCOL as u32;
const IPV6_FLAGS: AddressFlags = AddressFlags::NoDad.union(AddressFlags::NoPrefixRoute);
/// The metric that marks the API's VIP in both families.
pub(crate) const API_VIP_METRIC: u32 = 1_106_443;

pub(crate) fn is_api_vip(message: &AddressMessage) -> bool {
    message.attributes.contains(&AddressAttribute::RoutePriority(API_VIP_METRIC))
}

fn family_of(family: AddressFamily) -> Option<Family> {
    match family {
        AddressFamily::Inet => Some(Family::V4),
        AddressFamily::Inet6 => Some(Family::V6),
        _ => None,
    }
}

pub(crate) fn number_of(family: Family) -> AddressFamily {
    match family {
        Family::V4 => AddressFamily::Inet,
        Family::V6 => AddressFamily::Inet6,
    }
}

/// An address found on an interface.
pub(crate) enum FoundAddress {
    /// It carries our label (IPv4), or our protocol or metric (IPv6).
    Ours(AddressKey, Address),
    /// An address of another program, with its interface.
    Foreign(String, IpNet),
}

/// Reads an address. The API's VIP is neither the agent's nor the node's, and is left out.
pub(crate) fn read_address(message: &AddressMessage, names: &Names) -> Option<FoundAddress> {
    if is_api_vip(message) || is_dummy(message) {
        return None;
    }
    let interface = names.get(&message.header.index)?.clone();
    let mut local = None;
    let mut label = None;
    let (mut no_prefix_route, mut ours) = (false, false);
    // Without a lifetime attribute an address is valid for ever.
    let mut seconds = u32::MAX;
    let (mut has_metric, mut has_flags) = (false, false);
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => local = Some(*address),
            // For IPv6, `IFA_LOCAL` is present only on a point-to-point address; `IFA_ADDRESS` is the peer's then.
            AddressAttribute::Address(address @ IpAddr::V6(_)) => local = local.or(Some(*address)),
            AddressAttribute::Protocol(AddressProtocol::Other(PROTOCOL)) => ours = true,
            AddressAttribute::Label(text) => label = Some(text.clone()),
            AddressAttribute::CacheInfo(lifetime) => seconds = lifetime.ifa_valid,
            AddressAttribute::RoutePriority(ADDRESS_METRIC) => has_metric = true,
            AddressAttribute::Flags(flags) => {
                no_prefix_route = flags.contains(AddressFlags::NoPrefixRoute);
                has_flags = flags.contains(IPV6_FLAGS);
            }
            _ => {}
        }
    }
    let address = IpNet::new(local?, message.header.prefix_len).ok()?;
    let ours = match &label {
        Some(label) => label.starts_with(LABEL_PREFIX),
        None => (ours || (has_metric && has_flags)) && address.addr().is_ipv6(),
    };
    Some(if ours {
        FoundAddress::Ours(AddressKey { interface, address }, Address { label, no_prefix_route, seconds })
    } else {
        FoundAddress::Foreign(interface, address)
    })
}

pub(crate) fn is_dummy(message: &AddressMessage) -> bool {
    message
        .attributes
        .iter()
        .any(|attribute| matches!(attribute, AddressAttribute::Label(label) if label == DUMMY_LABEL))
}

pub(crate) fn address_message(index: u32, key: &AddressKey, address: Option<&Address>) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = number_of(key.family());
    message.header.prefix_len = key.address.prefix_len();
    message.header.scope = AddressScope::Universe;
    message.header.index = index;
    let local = key.address.addr();
    message.attributes.push(AddressAttribute::Local(local));
    message.attributes.push(AddressAttribute::Address(local));
    let Some(address) = address else { return message };
    let mut flags = AddressFlags::empty();
    flags.set(AddressFlags::NoPrefixRoute, address.no_prefix_route);
    message.attributes.extend(address.label.clone().map(AddressAttribute::Label));
    // The preferred lifetime is 0, so the address is deprecated.
    let mut lifetime = AddressCacheInfo::default();
    lifetime.ifa_valid = address.seconds;
    message.attributes.push(AddressAttribute::CacheInfo(lifetime));
    if key.family() == Family::V6 {
        flags |= AddressFlags::NoDad;
        message.attributes.push(AddressAttribute::Protocol(AddressProtocol::Other(PROTOCOL)));
        message.attributes.push(AddressAttribute::RoutePriority(ADDRESS_METRIC));
    }
    message.attributes.push(AddressAttribute::Flags(flags));
    message
}

/// Requests a dump of our routes: with strict checking the kernel itself filters by protocol.
pub(crate) fn route_request(family: AddressFamily) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family;
    message.header.protocol = OURS;
    message
}

pub(crate) fn ip_of(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some((*address).into()),
        RouteAddress::Inet6(address) => Some((*address).into()),
        _ => None,
    }
}

/// Reads a route; `None` when it is not ours.
pub(crate) fn read_route(message: &RouteMessage, names: &Names) -> Option<(RouteKey, Route)> {
    (message.header.protocol == OURS).then(|| read_any_route(message, names)).flatten()
}

/// Reads a route regardless of its protocol.
pub(crate) fn read_any_route(message: &RouteMessage, names: &Names) -> Option<(RouteKey, Route)> {
    let family = family_of(message.header.address_family)?;
    let mut table = u32::from(message.header.table);
    let (mut destination, mut metric) = (family.everywhere().addr(), 0);
    let (mut gateway, mut source, mut interface, mut hops) = (None, None, None, None);
    let mut plain = message.header.tos == 0;
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Table(number) => table = *number,
            RouteAttribute::Priority(number) => metric = *number,
            RouteAttribute::Destination(address) => destination = ip_of(address)?,
            RouteAttribute::Gateway(address) => gateway = ip_of(address),
            RouteAttribute::PrefSource(address) => source = ip_of(address),
            RouteAttribute::Oif(index) => interface = names.get(index).cloned(),
            RouteAttribute::MultiPath(list) => {
                hops = list.iter().map(|hop| read_hop(hop, names)).collect::<Option<Vec<Hop>>>();
                plain &= hops.is_some();
            }
            RouteAttribute::Via(_) | RouteAttribute::NhId(_) => plain = false,
            _ => {}
        }
    }
    let destination = IpNet::new(destination, message.header.destination_prefix_length).ok()?;
    let key = RouteKey { table, destination, metric };
    let route = match (message.header.kind, gateway, interface, source) {
        (RouteType::Unicast, None, Some(interface), Some(source)) if plain => {
            Some(Route::Link { interface, source })
        }
        (RouteType::Unicast, Some(gateway), Some(interface), source) if plain => {
            Route::through(vec![Hop { gateway, interface, weight: 1 }], source)
        }
        (RouteType::Unicast, None, None, source) if plain => Route::through(hops.unwrap_or_default(), source),
        (RouteType::Unreachable, ..) if plain => Some(Route::Unreachable),
        _ => None,
    };
    Some((key, route.unwrap_or(Route::Other)))
}

fn read_hop(hop: &RouteNextHop, names: &Names) -> Option<Hop> {
    let gateway = hop.attributes.iter().find_map(|attribute| match attribute {
        RouteNextHopAttribute::Gateway(address) => ip_of(address),
        _ => None,
    })?;
    let interface = names.get(&hop.interface_index)?.clone();
    // `rtnh_hops` is the weight minus one.
    Some(Hop { gateway, interface, weight: hop.hops.saturating_add(1) })
}

fn hop_message(hop: &Hop, indexes: &BTreeMap<String, u32>) -> Option<RouteNextHop> {
    let mut message = RouteNextHop::default();
    message.interface_index = *indexes.get(&hop.interface)?;
    message.hops = hop.weight.saturating_sub(1);
    message.attributes.push(RouteNextHopAttribute::Gateway(hop.gateway.into()));
    Some(message)
}

/// The message that adds, replaces or deletes exactly this route. `None` when its interface does not exist.
pub(crate) fn route_message(
    key: &RouteKey,
    route: &Route,
    indexes: &BTreeMap<String, u32>,
) -> Option<RouteMessage> {
    let mut message = RouteMessage::default();
    message.header.address_family = number_of(key.family());
    message.header.destination_prefix_length = key.destination.prefix_len();
    message.header.protocol = OURS;
    message.header.scope = RouteScope::Universe;
    message.header.kind = RouteType::Unicast;
    match u8::try_from(key.table) {
        Ok(table) => message.header.table = table,
        Err(_) => {
            message.header.table = RouteHeader::RT_TABLE_UNSPEC;
            message.attributes.push(RouteAttribute::Table(key.table));
        }
    }
    let mut put = |attribute| message.attributes.push(attribute);
    if key.destination.prefix_len() > 0 {
        put(RouteAttribute::Destination(key.destination.network().into()));
    }
    if key.metric > 0 {
        put(RouteAttribute::Priority(key.metric));
    }
    let source = match route {
        Route::Link { source, .. } => Some(source),
        Route::Via { gateway, source, .. } => {
            put(RouteAttribute::Gateway((*gateway).into()));
            Some(source)
        }
        Route::Multipath { hops, source } => {
            let hops: Option<Vec<RouteNextHop>> = hops.iter().map(|hop| hop_message(hop, indexes)).collect();
            put(RouteAttribute::MultiPath(hops?));
            source.as_ref()
        }
        Route::Unreachable | Route::Other => None,
    };
    if let Some(source) = source {
        put(RouteAttribute::PrefSource((*source).into()));
    }
    if let Some(interface) = route.interface() {
        put(RouteAttribute::Oif(*indexes.get(interface)?));
    }
    match route {
        // IPv6 routes have no scope.
        Route::Link { .. } if key.family() == Family::V4 => message.header.scope = RouteScope::Link,
        Route::Unreachable => message.header.kind = RouteType::Unreachable,
        // To delete a route of any type, the message names only destination, metric, table and our protocol.
        Route::Other => {
            message.header.kind = RouteType::Unspec;
            message.header.scope = RouteScope::Nowhere;
        }
        Route::Link { .. } | Route::Via { .. } | Route::Multipath { .. } => {}
    }
    Some(message)
}

/// Declares the route's routers to be on their links (`onlink`), so that the kernel needs no route to them.
pub(crate) fn on_link(mut message: RouteMessage) -> RouteMessage {
    for attribute in &mut message.attributes {
        match attribute {
            RouteAttribute::Gateway(_) => message.header.flags |= RouteFlags::OnLink,
            RouteAttribute::MultiPath(hops) => {
                hops.iter_mut().for_each(|hop| hop.flags |= RouteNextHopFlags::OnLink)
            }
            _ => {}
        }
    }
    message
}

/// A routing policy rule that matters for a plan.
pub(crate) enum FoundRule {
    /// It has our protocol number and no attribute that a plan does not set.
    Ours(Rule),
    /// A rule of another program that matches on the fwmark.
    Foreign(ForeignRule),
}

pub(crate) fn read_rule(message: &RuleMessage) -> Option<FoundRule> {
    let (rule, protocol, plain) = read_any_rule(message)?;
    if protocol == OURS {
        return plain.then_some(FoundRule::Ours(rule));
    }
    let Rule { family, priority, mark, mask, table, .. } = rule;
    (mask != 0 && ![DRAIN_PROTOCOL, ROUTED_PROTOCOL, PRECEDENCE_PROTOCOL].contains(&protocol.into()))
        .then_some(FoundRule::Foreign(ForeignRule { family, priority, mark, mask, table }))
}

/// Reads a rule regardless of its protocol. Returns the rule, its protocol, and whether it is free of attributes that a
/// plan does not set.
pub(crate) fn read_any_rule(message: &RuleMessage) -> Option<(Rule, RouteProtocol, bool)> {
    let family = family_of(message.header.family)?;
    let table = u32::from(message.header.table);
    let mut rule = Rule { family, priority: 0, mark: 0, mask: 0, from: None, to: None, table };
    let mut protocol = RouteProtocol::Unspec;
    // A plan never makes rules that match an interface, or that do anything but look up a table.
    let mut plain = message.header.action == RuleAction::ToTable;
    for attribute in &message.attributes {
        match attribute {
            RuleAttribute::Table(table) => rule.table = *table,
            RuleAttribute::Priority(priority) => rule.priority = *priority,
            // The kernel omits the mark when it is zero.
            RuleAttribute::FwMark(mark) => rule.mark = *mark,
            RuleAttribute::FwMask(mask) => rule.mask = *mask,
            RuleAttribute::Source(from) => {
                rule.from = IpNet::new(*from, message.header.src_len).ok();
            }
            RuleAttribute::Destination(to) => {
                rule.to = IpNet::new(*to, message.header.dst_len).ok();
            }
            RuleAttribute::Protocol(found) => protocol = *found,
            RuleAttribute::IifName(_)
            | RuleAttribute::OifName(_)
            | RuleAttribute::IpProtocol(_)
            | RuleAttribute::UidRange(_)
            | RuleAttribute::SourcePortRange(_)
            | RuleAttribute::DestinationPortRange(_) => plain = false,
            _ => {}
        }
    }
    Some((rule, protocol, plain))
}

pub(crate) fn rule_message(rule: &Rule) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = number_of(rule.family);
    // The kernel would accept a rule with an unspecified action, but every route lookup that reaches it would fail.
    message.header.action = RuleAction::ToTable;
    match u8::try_from(rule.table) {
        Ok(table) => message.header.table = table,
        Err(_) => message.attributes.push(RuleAttribute::Table(rule.table)),
    }
    if let Some(from) = rule.from {
        message.header.src_len = from.prefix_len();
        message.attributes.push(RuleAttribute::Source(from.network()));
    }
    if let Some(to) = rule.to {
        message.header.dst_len = to.prefix_len();
        message.attributes.push(RuleAttribute::Destination(to.network()));
    }
    message.attributes.push(RuleAttribute::Priority(rule.priority));
    message.attributes.push(RuleAttribute::FwMark(rule.mark));
    message.attributes.push(RuleAttribute::FwMask(rule.mask));
    message.attributes.push(RuleAttribute::Protocol(OURS));
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_is_ours_without_the_attribute_that_old_kernels_ignore() {
        let key = AddressKey { interface: "eth1".into(), address: "2001:db8::10/64".parse().unwrap() };
        let address = Address { label: None, no_prefix_route: true, seconds: 60 };
        let is_ours = |lacks: fn(&AddressAttribute) -> bool| {
            let mut message = address_message(2, &key, Some(&address));
            message.attributes.retain(|attribute| !lacks(attribute));
            matches!(read_address(&message, &[(2, "eth1".to_owned())].into()), Some(FoundAddress::Ours(..)))
        };
        use AddressAttribute::{Flags, Protocol, RoutePriority};
        assert!(is_ours(|attribute| matches!(attribute, Protocol(_))), "on Linux 5.10");
        assert!(is_ours(|attribute| matches!(attribute, RoutePriority(_))), "of an earlier release");
        assert!(!is_ours(|attribute| matches!(attribute, Protocol(_) | RoutePriority(_))));
        assert!(
            !is_ours(|attribute| matches!(attribute, Protocol(_) | Flags(_))),
            "the metric is not enough"
        );
    }
}
