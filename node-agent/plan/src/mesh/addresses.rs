//! The addresses of a node's pod network that are reserved for the node itself.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// The node's address among its pods, the first one of the network. Packets from the node to pods of other nodes have
/// it as their source.
pub fn pod_side(pod_cidr: IpNet) -> IpAddr {
    offset(pod_cidr, pod_cidr.network(), 1)
}

/// The node's probe address, the last one of the network before the broadcast address. It always belongs to the node's
/// own WireGuard peer entry, even while its pods are reached through a relay.
pub fn probe_address(pod_cidr: IpNet) -> IpAddr {
    offset(pod_cidr, pod_cidr.broadcast(), -1)
}

/// The source that a client gets when the node passes its connection to a pod across a trusted LAN: the network's own
/// address. Replies to it are routed like those to a pod, also by a neighbour of 0.4.0, while those to [`pod_side`] take
/// WireGuard.
pub fn lane_source(pod_cidr: IpNet) -> IpAddr {
    pod_cidr.network()
}

/// In a network too small for reserved addresses, the network's own address is used.
fn offset(network: IpNet, from: IpAddr, by: i8) -> IpAddr {
    let moved = match from {
        IpAddr::V4(from) => {
            IpAddr::V4(Ipv4Addr::from_bits(from.to_bits().wrapping_add_signed(i32::from(by))))
        }
        IpAddr::V6(from) => {
            IpAddr::V6(Ipv6Addr::from_bits(from.to_bits().wrapping_add_signed(i128::from(by))))
        }
    };
    if network.contains(&moved) { moved } else { network.addr() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_the_first_and_the_last_address_of_its_pod_network() {
        for (cidr, pods, probe) in [
            ("10.42.1.0/24", "10.42.1.1", "10.42.1.254"),
            ("fd00:10:42:1::/64", "fd00:10:42:1::1", "fd00:10:42:1:ffff:ffff:ffff:fffe"),
            ("10.42.1.7/32", "10.42.1.7", "10.42.1.7"),
        ] {
            let cidr = cidr.parse().unwrap();
            assert_eq!(pod_side(cidr).to_string(), pods);
            assert_eq!(probe_address(cidr).to_string(), probe);
        }
    }
}
