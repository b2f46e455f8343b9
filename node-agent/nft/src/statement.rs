//! What rules do with their packets.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::{Family, Selector};

/// The verdict on a packet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Accepts the packet: no further rule of this base chain is evaluated.
    Accept,
    /// Drops the packet.
    Drop,
    /// Returns to the calling chain, or in a base chain applies the policy.
    Return,
    /// Continues in another chain, and returns when that ends.
    Jump(String),
    /// Continues in another chain without returning.
    Goto(String),
}

/// An action of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Statement {
    /// `accept`, `goto chain`
    Verdict(Verdict),
    /// `ip daddr . th dport vmap @map`
    VerdictMap(Vec<Selector>, String),
    /// `counter`. Its values are no part of the model.
    Counter,
    /// `meta mark set meta mark & ~mask | value`
    SetMark {
        /// The bits to replace.
        mask: u32,
        /// Their new value; it must lie within the mask.
        value: u32,
    },
    /// `ct mark set ct mark & ~mask | value`
    SetCtMark {
        /// The bits to replace.
        mask: u32,
        /// Their new value; it must lie within the mask.
        value: u32,
    },
    /// `udp sport set 51820`, with the checksum. The rule must match UDP only.
    SetUdpSourcePort(u16),
    /// `udp dport set 51820`, with the checksum. The rule must match UDP only.
    SetUdpDestinationPort(u16),
    /// `dnat ip to …`
    Dnat(Nat),
    /// `snat ip to …`
    Snat {
        /// The new source.
        to: Nat,
        /// Whether the source port is chosen at random, which avoids races between new connections.
        fully_random: bool,
    },
    /// `masquerade`: SNAT to an address of the outgoing interface.
    Masquerade {
        /// Whether the source port is chosen at random, which avoids races between new connections.
        fully_random: bool,
    },
    /// `reject with …`
    Reject(Reject),
    /// `notrack`, in a chain that comes before connection tracking (priority below -200).
    Notrack,
    /// `update @set { key timeout 3h : value }`: adds an element to a dynamic set, or restarts its timeout. The value of
    /// an element that exists stays as it is. When the set is full the rule ends here.
    Update {
        /// The dynamic set or map.
        set: String,
        /// The element's key.
        key: Vec<Selector>,
        /// The element's value; empty for a set. Key and value together take at most 64 bytes, each column rounded up
        /// to four.
        value: Vec<Selector>,
        /// How long the element stays, in whole seconds.
        timeout: Duration,
    },
}

impl Statement {
    /// The set or map that the statement refers to.
    pub fn set(&self) -> Option<&str> {
        match self {
            Self::VerdictMap(_, set) | Self::Update { set, .. } => Some(set),
            Self::Dnat(to) | Self::Snat { to, .. } => match to {
                Nat::AddressMap(_, _, map) | Nat::SocketMap(_, _, map) => Some(map),
                Nat::Address(_) | Nat::Socket(_) => None,
            },
            Self::Verdict(_)
            | Self::Counter
            | Self::SetMark { .. }
            | Self::SetCtMark { .. }
            | Self::SetUdpSourcePort(_)
            | Self::SetUdpDestinationPort(_)
            | Self::Masquerade { .. }
            | Self::Reject(_)
            | Self::Notrack => None,
        }
    }
}

impl From<Verdict> for Statement {
    fn from(verdict: Verdict) -> Self {
        Self::Verdict(verdict)
    }
}

/// What an address is translated to. Packets of the other family are left alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Nat {
    /// This address.
    Address(IpAddr),
    /// This address and port.
    Socket(SocketAddr),
    /// The address that a map has for the key.
    AddressMap(Family, Vec<Selector>, String),
    /// The address and port that a map has for the key.
    SocketMap(Family, Vec<Selector>, String),
}

impl Nat {
    /// The family of the new address.
    pub fn family(&self) -> Family {
        match self {
            Self::Address(address) => Family::of(*address),
            Self::Socket(socket) => Family::of(socket.ip()),
            Self::AddressMap(family, ..) | Self::SocketMap(family, ..) => *family,
        }
    }
}

/// How the sender learns that its packet was refused. The ICMP messages are those of the packet's family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reject {
    /// `tcp reset`. The rule must match TCP only.
    TcpReset,
    /// `icmpx port-unreachable`: "connection refused".
    PortUnreachable,
    /// `icmpx host-unreachable`
    HostUnreachable,
    /// `icmpx admin-prohibited`
    AdminProhibited,
}
