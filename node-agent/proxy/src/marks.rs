//! The number of a node in packet marks and conntrack marks. Pure.

use std::net::IpAddr;

use ipnet::IpNet;

/// The bit of a connection to a device on the LAN of a node, at both ends of the tunnel.
pub(crate) const DEVICE_BIT: u32 = 0x8000_0000;
/// The bits of the conntrack mark with the number of the node that has passed a connection on to this one, or
/// that leads to its device.
pub(crate) const ENTRY_NODE: u32 = 0x000f_ff00;
/// The bits of a packet's mark with the number of the node at the tunnel's other end.
pub(crate) const REMOTE_NODE: u32 = litek8s_crds::names::MARK_TUNNEL_NODE;
const MAX_NUMBER: u32 = REMOTE_NODE >> REMOTE_NODE.trailing_zeros();

/// From 1 to [`MAX_NUMBER`], and different for as many consecutive pod networks. It depends on no other node, because
/// open connections keep it while nodes come and go, and while the agent restarts.
pub(crate) fn node_number(pod_networks: &[IpNet]) -> Option<u32> {
    let network = pod_networks.first()?;
    let bits = match network.network() {
        IpAddr::V4(ip) => u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    let index = bits.checked_shr(u32::from(network.max_prefix_len() - network.prefix_len()))?;
    u32::try_from(index % u128::from(MAX_NUMBER) + 1).ok()
}

/// The conntrack mark that leads a connection to a device on the LAN of the node with these networks.
pub(crate) fn device_mark(pod_networks: &[IpNet]) -> Option<u32> {
    node_number(pod_networks).map(|number| DEVICE_BIT | number << ENTRY_NODE.trailing_zeros())
}
