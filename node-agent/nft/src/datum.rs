//! The data types of nftables that we use, and their values.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::Family;

/// The numbers of IP protocols, for [`Datum::Protocol`].
pub mod protocol {
    /// ICMP
    pub const ICMP: u8 = 1;
    /// TCP
    pub const TCP: u8 = 6;
    /// UDP
    pub const UDP: u8 = 17;
    /// ICMPv6
    pub const ICMPV6: u8 = 58;
    /// SCTP
    pub const SCTP: u8 = 132;
}

/// The type of one column of a key or of a map's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Field {
    /// `ipv4_addr` or `ipv6_addr`
    Address(Family),
    /// `inet_proto`
    Protocol,
    /// `inet_service`
    Port,
    /// `mark`
    Mark,
    /// The result of `numgen`.
    Index,
    /// `ifname`
    Interface,
    /// `ether_addr`
    Hardware,
}

/// The value of one column. Ranges include both ends, and belong only into interval sets and comparisons.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Datum {
    /// A range of addresses of one family. An [`IpAddr`] and an [`IpNet`] convert into it.
    Addresses(IpAddr, IpAddr),
    /// The number of an IP protocol.
    Protocol(u8),
    /// A range of ports; see [`Datum::port`].
    Ports(u16, u16),
    /// A mark of a packet or connection.
    Mark(u32),
    /// A number that `numgen` may give.
    Index(u32),
    /// An interface name; see [`Datum::interface`].
    Interface(InterfaceName),
    /// A hardware address.
    Hardware([u8; 6]),
}

impl Datum {
    /// A single port.
    pub fn port(port: u16) -> Self {
        Self::Ports(port, port)
    }

    /// An interface name.
    pub fn interface(name: &str) -> Self {
        Self::Interface(InterfaceName::new(name.as_bytes()))
    }

    /// The type of the value.
    pub fn field(self) -> Field {
        match self {
            Self::Addresses(first, _) => Field::Address(Family::of(first)),
            Self::Protocol(_) => Field::Protocol,
            Self::Ports(..) => Field::Port,
            Self::Mark(_) => Field::Mark,
            Self::Index(_) => Field::Index,
            Self::Interface(_) => Field::Interface,
            Self::Hardware(_) => Field::Hardware,
        }
    }

    /// Whether it stands for more than one value.
    pub fn is_range(self) -> bool {
        matches!(self, Self::Addresses(first, last) if first != last)
            || matches!(self, Self::Ports(first, last) if first != last)
    }
}

impl From<IpAddr> for Datum {
    fn from(address: IpAddr) -> Self {
        Self::Addresses(address, address)
    }
}

impl From<IpNet> for Datum {
    fn from(network: IpNet) -> Self {
        Self::Addresses(network.network(), network.broadcast())
    }
}

/// An interface name as the kernel holds it: at most 15 bytes, padded with zeros to `IFNAMSIZ`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InterfaceName([u8; 16]);

impl InterfaceName {
    /// The name with these bytes. What exceeds the kernel's limit is cut off.
    pub fn new(name: &[u8]) -> Self {
        let mut padded = [0; 16];
        padded.iter_mut().zip(name.iter().take(15)).for_each(|(place, byte)| *place = *byte);
        Self(padded)
    }

    /// The name with its padding.
    pub fn octets(self) -> [u8; 16] {
        self.0
    }
}

impl fmt::Display for InterfaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.0.split(|byte| *byte == 0).next().unwrap_or_default();
        f.write_str(&String::from_utf8_lossy(name))
    }
}

impl fmt::Debug for InterfaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}
