//! The work of a network card, for a TUN device with offloads: checksums, TCP segmentation and receive coalescing.
//!
//! With them, one system call and one pass through the kernel's stack carry up to 64 KiB of a TCP stream instead of
//! one packet. WireGuard still sees, and the wire still carries, packets of the MTU.

mod checksum;
mod coalesce;
mod gather;
mod segment;
#[cfg(test)]
mod tests;
mod udp_tunnel;

pub(super) use coalesce::Coalescer;
pub(super) use gather::gather;
pub(super) use segment::Segments;
pub(super) use udp_tunnel::is_vxlan;

const HEADER_LEN: usize = litek8s_kernel::Tun::FRAME_HEADER_LEN;
/// The largest IP packet.
const MAX_PACKET: usize = u16::MAX as usize;
/// The largest frame: a virtio header and an IP packet.
pub(super) const MAX_FRAME: usize = HEADER_LEN + MAX_PACKET;

const NEEDS_CSUM: u8 = 1;
const GSO_NONE: u8 = 0;
const GSO_TCPV4: u8 = 1;
const GSO_TCPV6: u8 = 4;

const TCP: u8 = 6;

const IPV4_HEADER_LEN: usize = 20;
const IPV6_HEADER_LEN: usize = 40;
const TCP_HEADER_LEN: usize = 20;

// Offsets of fields in their headers.
const IPV4_LENGTH: usize = 2;
const IPV4_ID: usize = 4;
const IPV4_FRAGMENT: usize = 6;
const IPV4_PROTOCOL: usize = 9;
const IPV4_CHECKSUM: usize = 10;
const IPV6_LENGTH: usize = 4;
const IPV6_NEXT_HEADER: usize = 6;
const TCP_SEQUENCE: usize = 4;
const TCP_DATA_OFFSET: usize = 12;
const TCP_FLAGS: usize = 13;
const TCP_CHECKSUM: usize = 16;

/// "More fragments" and the fragment offset.
const FRAGMENT_MASK: u16 = 0x3fff;
const FIN: u8 = 0x01;
const PSH: u8 = 0x08;
const ACK: u8 = 0x10;
const CWR: u8 = 0x80;

/// A `struct virtio_net_hdr_v1_hash_tunnel`. The last two fields are little-endian, the others in the machine's byte order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct VirtioHeader {
    flags: u8,
    gso_type: u8,
    hdr_len: u16,
    gso_size: u16,
    csum_start: u16,
    csum_offset: u16,
    outer_th_offset: u16,
    inner_nh_offset: u16,
}

impl VirtioHeader {
    fn decode(bytes: &[u8; HEADER_LEN]) -> Self {
        let field = |at: usize| u16::from_ne_bytes([bytes[at], bytes[at + 1]]);
        Self {
            flags: bytes[0],
            gso_type: bytes[1],
            hdr_len: field(2),
            gso_size: field(4),
            csum_start: field(6),
            csum_offset: field(8),
            outer_th_offset: u16::from_le(field(20)),
            inner_nh_offset: u16::from_le(field(22)),
        }
    }

    fn encode(self) -> [u8; HEADER_LEN] {
        let [[a, b], [c, d], [e, f], [g, h]] =
            [self.hdr_len, self.gso_size, self.csum_start, self.csum_offset].map(u16::to_ne_bytes);
        let [[i, j], [k, l]] = [self.outer_th_offset, self.inner_nh_offset].map(u16::to_le_bytes);
        [self.flags, self.gso_type, a, b, c, d, e, f, g, h, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, i, j, k, l]
    }
}

/// Where the headers of a TCP packet end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TcpLayout {
    is_ipv6: bool,
    /// The offset of the TCP header.
    tcp: usize,
    /// The offset of the payload.
    payload: usize,
}

impl TcpLayout {
    /// The layout of a packet whose TCP header starts at `tcp`; `None` if its headers do not fit into it.
    fn at(packet: &[u8], tcp: usize) -> Option<Self> {
        let is_ipv6 = packet.first()? >> 4 == 6;
        let payload = tcp + usize::from(packet.get(tcp + TCP_DATA_OFFSET)? >> 4) * 4;
        let fits = tcp >= if is_ipv6 { IPV6_HEADER_LEN } else { IPV4_HEADER_LEN }
            && (tcp + TCP_HEADER_LEN..=packet.len()).contains(&payload)
            && packet.len() <= MAX_PACKET;
        fits.then_some(Self { is_ipv6, tcp, payload })
    }
}

fn is_ipv6(packet: &[u8]) -> bool {
    packet[0] >> 4 == 6
}

/// Writes the packet's length into its IP header, which ends at `transport`, and then the checksum of an IPv4 header.
fn finish_ip_header(packet: &mut [u8], transport: usize) {
    if is_ipv6(packet) {
        set_u16(packet, IPV6_LENGTH, length(packet.len() - IPV6_HEADER_LEN));
    } else {
        set_u16(packet, IPV4_LENGTH, length(packet.len()));
        set_u16(packet, IPV4_CHECKSUM, 0);
        set_u16(packet, IPV4_CHECKSUM, !checksum::sum(&packet[..transport]));
    }
}

/// The length of an intact IP header without options, extension headers or fragments, if `protocol` follows it.
fn plain_ip_header(packet: &[u8], protocol: u8) -> Option<usize> {
    if is_ipv6(packet.get(..IPV4_HEADER_LEN)?) {
        let is_plain = packet[IPV6_NEXT_HEADER] == protocol
            && usize::from(get_u16(packet, IPV6_LENGTH)) + IPV6_HEADER_LEN == packet.len();
        return is_plain.then_some(IPV6_HEADER_LEN);
    }
    let is_plain = packet[0] == 0x45
        && packet[IPV4_PROTOCOL] == protocol
        && usize::from(get_u16(packet, IPV4_LENGTH)) == packet.len()
        && get_u16(packet, IPV4_FRAGMENT) & FRAGMENT_MASK == 0
        && checksum::sum(&packet[..IPV4_HEADER_LEN]) == u16::MAX;
    is_plain.then_some(IPV4_HEADER_LEN)
}

fn pseudo_header_sum(packet: &[u8], protocol: u8, transport: usize) -> u16 {
    let addresses = if is_ipv6(packet) { &packet[8..IPV6_HEADER_LEN] } else { &packet[12..IPV4_HEADER_LEN] };
    checksum::add(checksum::sum(addresses), checksum::add(protocol.into(), length(packet.len() - transport)))
}

/// A length within a packet, which is at most [`MAX_PACKET`].
fn length(bytes: usize) -> u16 {
    u16::try_from(bytes).unwrap_or(u16::MAX)
}

fn get_u16(packet: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([packet[at], packet[at + 1]])
}

fn set_u16(packet: &mut [u8], at: usize, value: u16) {
    packet[at..at + 2].copy_from_slice(&value.to_be_bytes());
}

fn get_u32(packet: &[u8], at: usize) -> u32 {
    u32::from_be_bytes([packet[at], packet[at + 1], packet[at + 2], packet[at + 3]])
}
