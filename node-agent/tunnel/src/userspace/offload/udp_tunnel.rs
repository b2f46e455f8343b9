//! The outer headers of TCP inside a UDP tunnel. Addresses that are no peer's allowed IPs cross the mesh in VXLAN, and
//! would otherwise pass the device one segment at a time.

use std::ops::RangeInclusive;

use super::{
    IPV4_HEADER_LEN, IPV4_ID, IPV6_HEADER_LEN, TCP, VirtioHeader, checksum, finish_ip_header, get_u16,
    is_ipv6, length, plain_ip_header, pseudo_header_sum, set_u16,
};

/// The bits of `gso_type` for an outer header of IPv4 and of IPv6.
pub(super) const GSO_UDP_TUNNEL: u8 = GSO_IN_IPV4 | GSO_IN_IPV6;
const GSO_IN_IPV4: u8 = 0x20;
const GSO_IN_IPV6: u8 = 0x40;
/// `VIRTIO_NET_HDR_F_UDP_TUNNEL_CSUM`
const TUNNEL_CSUM: u8 = 8;

const UDP: u8 = 17;
const UDP_DESTINATION: usize = 2;
const UDP_LENGTH: usize = 4;
const UDP_CHECKSUM: usize = 6;
const UDP_HEADER_LEN: usize = 8;
/// The headers of UDP and VXLAN-GPE, which carries no Ethernet header.
const VXLAN_HEADERS_LEN: usize = UDP_HEADER_LEN + 8;
/// Those of the agent's links: for the clients of gateways, and for those of Services.
const VXLAN_PORTS: RangeInclusive<u16> = 8474..=8475;

/// Whether a packet belongs to one of the agent's VXLAN links.
pub(crate) fn is_vxlan(packet: &[u8]) -> bool {
    UdpTunnel::of_vxlan(packet).is_some()
}

/// Where the outer headers of a packet end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct UdpTunnel {
    /// The offset of the UDP header.
    udp: usize,
    /// The offset of the inner packet.
    pub(super) inner: usize,
    has_checksum: bool,
}

impl UdpTunnel {
    /// What a frame's header says; `None` if that does not fit the packet.
    pub(super) fn of_frame(header: VirtioHeader, packet: &[u8]) -> Option<Self> {
        let (udp, inner) = (usize::from(header.outer_th_offset), usize::from(header.inner_nh_offset));
        let fits = (udp + UDP_HEADER_LEN..packet.len()).contains(&inner)
            && udp >= if is_ipv6(packet) { IPV6_HEADER_LEN } else { IPV4_HEADER_LEN };
        fits.then_some(Self { udp, inner, has_checksum: header.flags & TUNNEL_CSUM != 0 })
    }

    pub(super) fn of_vxlan(packet: &[u8]) -> Option<Self> {
        let udp = plain_ip_header(packet, UDP)?;
        let headers = packet.get(udp..udp + VXLAN_HEADERS_LEN)?;
        let is_vxlan = VXLAN_PORTS.contains(&get_u16(headers, UDP_DESTINATION))
            && usize::from(get_u16(headers, UDP_LENGTH)) == packet.len() - udp;
        let has_checksum = get_u16(headers, UDP_CHECKSUM) != 0;
        is_vxlan.then_some(Self { udp, inner: udp + VXLAN_HEADERS_LEN, has_checksum })
    }

    /// Whether two packets have the same ports, and the same headers between UDP and the inner packet.
    pub(super) fn is_shared(self, one: &[u8], other: &[u8]) -> bool {
        let fields = [self.udp..self.udp + UDP_LENGTH, self.udp + UDP_HEADER_LEN..self.inner];
        fields.into_iter().all(|field| one[field.clone()] == other[field])
    }

    /// Whether the UDP checksum is right, given that the one of TCP is. That is at `tcp` in the inner packet.
    pub(super) fn is_intact(self, packet: &[u8], tcp: usize) -> bool {
        !self.has_checksum || self.sum(packet, tcp) == u16::MAX
    }

    /// Rewrites the outer headers of a frame into those of its segment number `index`.
    pub(super) fn finish_segment(self, packet: &mut [u8], index: usize, tcp: usize) {
        if !is_ipv6(packet) {
            set_u16(packet, IPV4_ID, get_u16(packet, IPV4_ID).wrapping_add(length(index)));
        }
        self.finish_lengths(packet);
        set_u16(packet, self.udp + UDP_CHECKSUM, 0);
        if self.has_checksum {
            let checksum = !self.sum(packet, tcp);
            set_u16(packet, self.udp + UDP_CHECKSUM, if checksum == 0 { u16::MAX } else { checksum });
        }
    }

    /// Rewrites the outer headers of a first segment into those of the whole, and adds them to the frame's header.
    pub(super) fn finish_frame(self, packet: &mut [u8], header: &mut VirtioHeader) {
        self.finish_lengths(packet);
        if self.has_checksum {
            set_u16(packet, self.udp + UDP_CHECKSUM, pseudo_header_sum(packet, UDP, self.udp));
            header.flags |= TUNNEL_CSUM;
        }
        header.gso_type |= if is_ipv6(packet) { GSO_IN_IPV6 } else { GSO_IN_IPV4 };
        (header.outer_th_offset, header.inner_nh_offset) = (length(self.udp), length(self.inner));
    }

    fn finish_lengths(self, packet: &mut [u8]) {
        finish_ip_header(packet, self.udp);
        set_u16(packet, self.udp + UDP_LENGTH, length(packet.len() - self.udp));
    }

    /// The sum that the UDP checksum covers. The payload is not read: a TCP segment with a right checksum sums to the
    /// complement of its pseudo-header (the kernel's "local checksum offload").
    fn sum(self, packet: &[u8], tcp: usize) -> u16 {
        let headers = checksum::sum(&packet[self.udp..self.inner + tcp]);
        let segment = !pseudo_header_sum(&packet[self.inner..], TCP, tcp);
        checksum::add(pseudo_header_sum(packet, UDP, self.udp), checksum::add(headers, segment))
    }
}
