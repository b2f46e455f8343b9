//! The VIPs' nftables table in the terms that the plan reasons in: its sets, maps, chains, and few kinds of rules.
//!
//! It is a view of the general model in `litek8s-nft`, which compares, prints and encodes it: [`Table::lower`] leads
//! there, and [`Table::lift`] back.

mod change;
mod lift;
mod lower;
mod names;

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
pub use litek8s_nft::Verdict;

pub use change::{Change, changes};
pub(crate) use names::{GATEWAY_HARDWARE, Names, VIP_MARKS, both, names};

use crate::{Family, Mac};

/// The table's name, in family `inet`.
pub const TABLE: &str = "netwrangler";

/// The type of one column of a set's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    /// `ipv4_addr` or `ipv6_addr`
    Address(Family),
    /// `mark`
    Mark,
    /// `ifname`
    Interface,
    /// `ether_addr`
    Hardware,
}

/// Whether a set is a map, and the type of its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A set without values.
    Set,
    /// `verdict`
    VerdictMap,
    /// `ipv4_addr` or `ipv6_addr`
    AddressMap(Family),
}

/// The value of one column in an element's key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// A range of addresses, both ends included.
    Addresses(IpAddr, IpAddr),
    /// A packet mark.
    Mark(u32),
    /// An interface name.
    Interface(String),
    /// A hardware address.
    Hardware(Mac),
}

impl From<IpNet> for Part {
    fn from(network: IpNet) -> Self {
        Self::Addresses(network.network(), network.broadcast())
    }
}

impl From<IpAddr> for Part {
    fn from(address: IpAddr) -> Self {
        Self::Addresses(address, address)
    }
}

/// The value of an element.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// An element of a set.
    Nothing,
    /// An element of a verdict map.
    Verdict(Verdict),
    /// An element of an address map.
    Address(IpAddr),
}

/// A set or map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Set {
    /// The types of the key's columns; empty when they are not ones that we use.
    pub key: Vec<Field>,
    /// The kind of its values.
    pub kind: Kind,
    /// Whether keys are ranges.
    pub interval: bool,
    /// The elements. Ranges must not overlap.
    pub elements: BTreeMap<Vec<Part>, Value>,
}

impl Set {
    /// Whether both have the same shape, so that they differ at most in their elements.
    pub fn same_shape(&self, other: &Self) -> bool {
        self.key == other.key && self.kind == other.kind && self.interval == other.interval
    }
}

/// The packet or connection field that a rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selector {
    /// `ip saddr`
    Source(Family),
    /// `ip daddr`
    Destination(Family),
    /// `ct original ip saddr`
    OriginalSource(Family),
    /// `ct original ip daddr`
    OriginalDestination(Family),
    /// `meta mark & …`
    MaskedMark(u32),
    /// `oifname`
    OutputInterface,
    /// `ether saddr`
    HardwareSource,
}

/// A rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rule {
    /// `ip daddr @set return`
    InSet(Selector, String, Verdict),
    /// `icmp type redirect ip daddr @set drop`
    Redirect(Family, String, Verdict),
    /// `ip saddr . ip daddr vmap @map`
    Lookup(Vec<Selector>, String),
    /// `jump chain`
    Always(Verdict),
    /// `meta mark set meta mark & keep | mark`
    SetMark {
        /// The bits to keep.
        keep: u32,
        /// The bits to set.
        mark: u32,
    },
    /// `fib saddr type != local drop`: the source is not an address of this node
    NotLocal(Verdict),
    /// `oifname "lo" return`: traffic from the node to itself
    Loopback(Verdict),
    /// `ip daddr 224.0.0.22 accept`: packets to one address
    To(IpAddr, Verdict),
    /// `ct state invalid,untracked ip saddr @set drop`: packets that belong to no connection
    Untracked(Family, String, Verdict),
    /// `snat ip to … map @map fully-random`
    Snat(Family, Vec<Selector>, String),
    /// `meta l4proto tcp reject with tcp reset`
    Reset,
    /// `reject with icmpx admin-prohibited`
    Prohibit,
    /// A rule in the kernel that is none of the above. It never equals a desired rule.
    Foreign,
}

impl Rule {
    /// The set or map that the rule refers to.
    pub fn set(&self) -> Option<&str> {
        match self {
            Self::InSet(_, set, _)
            | Self::Redirect(_, set, _)
            | Self::Untracked(_, set, _)
            | Self::Lookup(_, set)
            | Self::Snat(_, _, set) => Some(set),
            Self::Always(_)
            | Self::SetMark { .. }
            | Self::NotLocal(_)
            | Self::Loopback(_)
            | Self::To(..)
            | Self::Reset
            | Self::Prohibit
            | Self::Foreign => None,
        }
    }
}

/// The type, hook and priority of a base chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Base {
    /// `filter`, `route` or `nat`.
    pub kind: &'static str,
    /// `NF_INET_…`: 0 prerouting, 3 output, 4 postrouting.
    pub hook: u32,
    /// The priority; the lowest number runs first.
    pub priority: i32,
}

/// A chain. The policy of a base chain is always accept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chain {
    /// `None` for a chain that is only reached from other chains.
    pub base: Option<Base>,
    /// Its rules.
    pub rules: Vec<Rule>,
}

/// The contents of the table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    /// Sets and maps by name.
    pub sets: BTreeMap<String, Set>,
    /// Chains by name.
    pub chains: BTreeMap<String, Chain>,
}

/// The name of the chain that sets `mark`.
pub fn mark_chain(mark: u32) -> String {
    format!("mark-{mark:08x}")
}

/// The mark that a chain sets, derived from the chain's name.
pub fn mark_of_chain(chain: &str) -> Option<u32> {
    u32::from_str_radix(chain.strip_prefix("mark-")?, 16).ok()
}
