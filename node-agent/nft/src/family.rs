//! The two IP address families.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

/// A family of addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// IPv4
    V4,
    /// IPv6
    V6,
}

/// The metric that the kernel gives an IPv6 route without one (`IP6_RT_PRIO_USER`).
const ROUTE_METRIC_V6: u32 = 1024;

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// The family of an address.
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// The network that contains all addresses of the family.
    pub fn everywhere(self) -> IpNet {
        match self {
            Self::V4 => Ipv4Net::default().into(),
            Self::V6 => Ipv6Net::default().into(),
        }
    }

    /// The highest address of the family.
    pub fn last(self) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::from_bits(u32::MAX).into(),
            Self::V6 => Ipv6Addr::from_bits(u128::MAX).into(),
        }
    }

    /// The metric of a route that was added without one.
    pub fn route_metric(self) -> u32 {
        match self {
            Self::V4 => 0,
            Self::V6 => ROUTE_METRIC_V6,
        }
    }

    /// The type of an ICMP redirect (RFC 792, RFC 4861 §4.5).
    pub fn icmp_redirect(self) -> u8 {
        match self {
            Self::V4 => 5,
            Self::V6 => 137,
        }
    }
}

/// The network that holds exactly the addresses from `first` to `last`, if there is one.
pub fn network_between(first: IpAddr, last: IpAddr) -> Option<IpNet> {
    let length = match (first, last) {
        (IpAddr::V4(first), IpAddr::V4(last)) => (first.to_bits() ^ last.to_bits()).leading_zeros(),
        (IpAddr::V6(first), IpAddr::V6(last)) => (first.to_bits() ^ last.to_bits()).leading_zeros(),
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return None,
    };
    let network = IpNet::new(first, u8::try_from(length).ok()?).ok()?;
    (network.network() == first && network.broadcast() == last).then_some(network)
}
