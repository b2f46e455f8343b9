//! What a [`PolicyRouting`](crate::PolicyRouting) is told to keep. Plain data.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_plan::{Family, RouteKey};

/// Everything of one routing protocol number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Routing {
    /// The link.
    pub vxlan: Option<Vxlan>,
    /// The rules.
    pub rules: BTreeSet<PolicyRule>,
    /// The routes. One of IPv6 needs a metric other than 0.
    pub routes: BTreeMap<RouteKey, PolicyRoute>,
}

/// A VXLAN link with loose reverse path filtering. It accepts every sender, so its owner has to filter the port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vxlan {
    /// The UDP port, on all nodes. That of an existing link is not changed.
    pub port: u16,
    /// The first and last UDP source port, instead of the ephemeral ones. Those of an existing link are not changed.
    pub source_ports: Option<(u16, u16)>,
    /// In bytes. An outer packet that is too large for its route is fragmented.
    pub mtu: u32,
    /// Whether reverse path filtering uses the packet's mark.
    pub src_valid_mark: bool,
    /// Addresses that a socket can bind to, and that the kernel does not choose by itself.
    pub addresses: BTreeSet<IpAddr>,
}

impl Vxlan {
    /// A link without addresses.
    pub fn new(port: u16, mtu: u32) -> Self {
        Self { port, source_ports: None, mtu, src_valid_mark: false, addresses: BTreeSet::new() }
    }
}

/// A routing policy rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PolicyRule {
    /// The family of its packets.
    pub family: Family,
    /// The lowest number is tried first.
    pub priority: u32,
    /// What happens to a packet that matches.
    pub action: PolicyAction,
    /// `from`, with a prefix length above 0.
    pub from: Option<IpNet>,
    /// `to`, with a prefix length above 0.
    pub to: Option<IpNet>,
    /// `iif`
    pub input: Option<String>,
    /// `fwmark`
    pub mark: u32,
    /// The bits of the mark that are compared.
    pub mask: u32,
    /// `tun_id`: the VNI that the packet arrived with, which is not 0.
    pub vni: Option<u32>,
    /// `ipproto udp` with ports. While such a rule exists, the kernel reads the ports of every packet that it routes.
    pub udp: Option<UdpPorts>,
    /// `suppress_prefixlength 0`: a default route of the table does not count.
    pub ignores_default: bool,
}

/// The first and last UDP port of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum UdpPorts {
    /// `sport`
    Source(u16, u16),
    /// `dport`
    Destination(u16, u16),
}

/// A rule of any program. Every action that refuses a packet is [`PolicyAction::Blackhole`] here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostRule {
    /// What the model can express of it.
    pub rule: PolicyRule,
    /// Its routing protocol number. Most programs leave it 0.
    pub protocol: u8,
    /// `not`
    pub is_inverted: bool,
    /// Whether it also selects by `oif`, `uidrange`, `ipproto`, ports, `tos` or `l3mdev`.
    pub has_other_selectors: bool,
}

impl PolicyRule {
    /// A rule for all packets of the family.
    pub fn new(family: Family, priority: u32, action: PolicyAction) -> Self {
        Self {
            family,
            priority,
            action,
            from: None,
            to: None,
            input: None,
            mark: 0,
            mask: 0,
            vni: None,
            udp: None,
            ignores_default: false,
        }
    }
}

/// The action of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PolicyAction {
    /// Uses this table, if it has a route.
    Lookup(u32),
    /// Continues at the rule with this priority.
    Goto(u32),
    /// Nothing; a target for [`Self::Goto`].
    Nop,
    /// Drops the packet.
    Blackhole,
}

/// Where a route leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PolicyRoute {
    /// To the next rule.
    Throw,
    /// Nowhere, with an ICMP error.
    Unreachable,
    /// Into the VXLAN link without a remote, which drops the packet. For reverse path filtering it counts as a route.
    Discard,
    /// To this router on this interface.
    Via(IpAddr, String),
    /// As [`Self::Via`], with an MTU in bytes that is lower than the interface's.
    ViaWithMtu(IpAddr, String, u32),
    /// Through the VXLAN link. The outer packet is routed with the mark of the inner one.
    Tunnel {
        /// The VXLAN network identifier, of 24 bits.
        vni: u32,
        /// The outer source.
        local: IpAddr,
        /// The outer destination, of the same family.
        remote: IpAddr,
        /// An MTU in bytes that the kernel does not lower (`mtu lock`).
        mtu: Option<u32>,
    },
    /// To the neighbours on this interface.
    Link(String),
    /// To this router on each of these interfaces, where it needs no route of its own (`onlink`).
    OnLink(IpAddr, BTreeSet<String>),
}
