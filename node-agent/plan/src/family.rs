//! What a plan treats differently in the two IP address families.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv6Net};
pub use litek8s_nft::Family;
pub(crate) use litek8s_nft::network_between;

/// Networks that carry no host traffic: link-local addresses, for neighbour discovery, and multicast. Packets to them
/// never get a VIP as their source.
pub(crate) fn unmarked(family: Family) -> Vec<IpNet> {
    let wide = |first: u16, length| Ipv6Net::new(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0), length).ok();
    match family {
        Family::V4 => Vec::new(),
        Family::V6 => [wide(0xfe80, 10), wide(0xff00, 8)].into_iter().flatten().map(IpNet::V6).collect(),
    }
}

/// Where a host reports its multicast groups: with IGMPv3 (RFC 3376 §4.2.14) or MLDv2 (RFC 3810 §5.2.14). No router
/// forwards packets to these addresses.
pub(crate) fn multicast_routers(family: Family) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::new(224, 0, 0, 22).into(),
        Family::V6 => Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x16).into(),
    }
}

/// The option that `ip` needs when a command does not name an address of the family.
pub(crate) fn ip_flag(family: Family) -> &'static str {
    match family {
        Family::V4 => "",
        Family::V6 => "-6 ",
    }
}
