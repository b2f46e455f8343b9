//! The kernel state that the agent should own on this node: addresses, routes, rules and the nftables table.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::family::ip_flag;
use crate::{AllowedIp, Family, PeerKey};

/// The identity of an address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AddressKey {
    /// The interface.
    pub interface: String,
    /// The address with its prefix length.
    pub address: IpNet,
}

/// The attributes of an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// The label, at most 15 characters as the kernel requires; only IPv4 addresses have one. It is not compared: every
    /// address with our prefix is ours.
    pub label: Option<String>,
    /// Whether the address was added without a route for its network (`IFA_F_NOPREFIXROUTE`).
    pub no_prefix_route: bool,
    /// The remaining lifetime in seconds; `u32::MAX` means for ever. It is not compared.
    pub seconds: u32,
}

/// The identity of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteKey {
    /// The route table.
    pub table: u32,
    /// The destination network.
    pub destination: IpNet,
    /// The metric; the lowest wins.
    pub metric: u32,
}

/// The next hop or type of a route.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Route {
    /// The destination is on-link.
    Link {
        /// The interface.
        interface: String,
        /// The preferred source address.
        source: IpAddr,
    },
    /// Through one router.
    Via {
        /// The router.
        gateway: IpAddr,
        /// The interface.
        interface: String,
        /// The preferred source address.
        source: IpAddr,
    },
    /// Through several routers, with each connection pinned to one of them; or through one router without a preferred
    /// source.
    Multipath {
        /// The next hops, sorted.
        hops: Vec<Hop>,
        /// The preferred source address; without one the kernel uses an address of the outgoing interface.
        source: Option<IpAddr>,
    },
    /// Packets are rejected with "No route to host".
    Unreachable,
    /// A route with our protocol number that no plan would create.
    Other,
}

/// A next hop of a multipath route.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hop {
    /// The router.
    pub gateway: IpAddr,
    /// The interface.
    pub interface: String,
    /// The weight, 1 to 255: its share of the connections.
    pub weight: u8,
}

impl Route {
    /// Builds the route over these next hops in its one canonical form; `None` without any hop.
    pub fn through(mut hops: Vec<Hop>, source: Option<IpAddr>) -> Option<Self> {
        hops.sort();
        match (hops.as_mut_slice(), source) {
            ([], _) => return None,
            ([only], Some(source)) => {
                let (gateway, interface) = (only.gateway, std::mem::take(&mut only.interface));
                return Some(Self::Via { gateway, interface, source });
            }
            // A single next hop has no weight to compare.
            ([only], None) => only.weight = 1,
            _ => {}
        }
        Some(Self::Multipath { hops, source })
    }

    /// The outgoing interface, if there is exactly one.
    pub fn interface(&self) -> Option<&str> {
        match self {
            Self::Link { interface, .. } | Self::Via { interface, .. } => Some(interface),
            Self::Multipath { .. } | Self::Unreachable | Self::Other => None,
        }
    }

    /// All outgoing interfaces.
    pub fn interfaces(&self) -> impl Iterator<Item = &str> {
        let hops = if let Self::Multipath { hops, .. } = self { hops.as_slice() } else { &[] };
        self.interface().into_iter().chain(hops.iter().map(|hop| hop.interface.as_str()))
    }
}

/// A routing policy rule. It matches either the packets with a VIP's mark, or those without a mark to a gateway's
/// destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// The address family of the packets.
    pub family: Family,
    /// The priority; the lowest number is consulted first.
    pub priority: u32,
    /// The value of the packet mark within `mask`.
    pub mark: u32,
    /// The bits of the packet mark that are compared.
    pub mask: u32,
    /// If set, only packets from this network match.
    pub from: Option<IpNet>,
    /// If set, only packets to this network match.
    pub to: Option<IpNet>,
    /// The route table to look up.
    pub table: u32,
}

/// The complete desired state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Desired {
    /// Addresses.
    pub addresses: BTreeMap<AddressKey, Address>,
    /// Routes.
    pub routes: BTreeMap<RouteKey, Route>,
    /// Rules.
    pub rules: BTreeSet<Rule>,
    /// Whether the agent renews the lifetimes of its addresses.
    pub renew: bool,
    /// The allowed IPs to add to the WireGuard interfaces of other programs, each with its peer.
    pub allowed_ips: BTreeMap<AllowedIp, PeerKey>,
    /// The nftables table; `None` when the node is to be left without a trace.
    pub nft: Option<litek8s_nft::Table>,
}

impl AddressKey {
    /// The family of the address.
    pub fn family(&self) -> Family {
        Family::of(self.address.addr())
    }
}

impl RouteKey {
    /// The family of the route.
    pub fn family(&self) -> Family {
        Family::of(self.destination.addr())
    }
}

/// The attributes as `ip addr add` takes them after the device. An IPv6 VIP is usable at once (`nodad`: the agent has
/// asked before whether another host has the address). Every VIP is deprecated (`preferred_lft 0`), so Avahi does not
/// publish it under the node's name, and the node never chooses an IPv6 one as a source by itself.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.seconds;
        match &self.label {
            Some(label) => write!(f, " label {label} valid_lft {seconds} preferred_lft 0")?,
            None => write!(f, " proto {} nodad valid_lft {seconds} preferred_lft 0", crate::PROTOCOL)?,
        }
        if self.no_prefix_route { f.write_str(" noprefixroute") } else { Ok(()) }
    }
}

impl fmt::Display for RouteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.destination.prefix_len() == 0 {
            f.write_str("default")
        } else {
            write!(f, "{}", self.destination)
        }
    }
}

/// The route in the syntax of `ip route`, without destination, table and metric.
impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Link { interface, source } => {
                write!(f, "dev {interface} proto {} scope link src {source}", crate::PROTOCOL)
            }
            Self::Via { gateway, interface, source } => {
                write!(f, "via {gateway} dev {interface} proto {} src {source}", crate::PROTOCOL)
            }
            Self::Multipath { source: Some(source), .. } => {
                write!(f, "proto {} src {source}", crate::PROTOCOL)
            }
            Self::Multipath { .. } | Self::Unreachable | Self::Other => {
                write!(f, "proto {}", crate::PROTOCOL)
            }
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.from {
            Some(from) => write!(f, "from {from}")?,
            None => f.write_str("from all")?,
        }
        if let Some(to) = self.to {
            write!(f, " to {to}")?;
        }
        // `ip` prints a mark of zero without the prefix `0x`.
        match self.mark {
            0 => write!(f, " fwmark 0/{:#x}", self.mask)?,
            mark => write!(f, " fwmark {mark:#x}/{:#x}", self.mask)?,
        }
        write!(f, " lookup {} proto {}", self.table, crate::PROTOCOL)
    }
}

/// The next hops of a multipath route, which `ip route` expects at the end of the line.
pub(crate) fn next_hops(route: &Route) -> String {
    let Route::Multipath { hops, .. } = route else { return String::new() };
    hops.iter()
        .map(|hop| format!(" nexthop via {} dev {} weight {}", hop.gateway, hop.interface, hop.weight))
        .collect()
}

/// A route as `ip route` prints it within its table, without its next hops.
pub(crate) fn route_line(key: &RouteKey, route: &Route) -> String {
    let kind = if *route == Route::Unreachable { "unreachable " } else { "" };
    let metric = if key.metric == key.family().route_metric() {
        String::new()
    } else {
        format!(" metric {}", key.metric)
    };
    format!("{kind}{key} {route}{metric}")
}

/// The whole state in the syntax of `ip` and `nft`, for golden files and for comparing nodes.
impl fmt::Display for Desired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "ip rule:")?;
        let mut family = Family::V4;
        for rule in &self.rules {
            if rule.family != family {
                family = rule.family;
                writeln!(f, "ip {}rule:", ip_flag(family))?;
            }
            writeln!(f, "{}: {rule}", rule.priority)?;
        }
        let mut table = None;
        for (key, route) in &self.routes {
            if table != Some(key.table) {
                table = Some(key.table);
                writeln!(f, "table {}:", key.table)?;
            }
            writeln!(f, "{}{}", route_line(key, route), next_hops(route))?;
        }
        for (key, peer) in &self.allowed_ips {
            writeln!(f, "wg {} peer {peer} allowed-ips {}", key.interface, key.network)?;
        }
        let mut interface = None;
        for (key, address) in &self.addresses {
            if interface != Some(&key.interface) {
                interface = Some(&key.interface);
                writeln!(f, "addr {}:", key.interface)?;
            }
            let flags = if address.no_prefix_route { "noprefixroute " } else { "" };
            match &address.label {
                Some(label) => writeln!(f, "inet {} scope global deprecated {flags}{label}", key.address)?,
                None => {
                    let proto = crate::PROTOCOL;
                    writeln!(f, "inet6 {} scope global nodad deprecated {flags}proto {proto}", key.address)?;
                }
            }
        }
        match &self.nft {
            Some(table) => write!(f, "{table}"),
            None => Ok(()),
        }
    }
}
