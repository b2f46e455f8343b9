//! From a frame that was read from the TUN device to IP packets with checksums.

use super::udp_tunnel::{GSO_UDP_TUNNEL, UdpTunnel};
use super::{
    CWR, FIN, GSO_NONE, GSO_TCPV4, GSO_TCPV6, HEADER_LEN, IPV4_ID, NEEDS_CSUM, PSH, TCP_CHECKSUM, TCP_FLAGS,
    TCP_SEQUENCE, TcpLayout, VirtioHeader, checksum, finish_ip_header, get_u16, get_u32, length, set_u16,
};

/// The packets that a frame stands for.
pub(crate) struct Segments<'a> {
    /// As if there were no outer headers.
    header: VirtioHeader,
    /// The outer headers, if `packet` is inside a UDP tunnel.
    outer: &'a [u8],
    tunnel: Option<UdpTunnel>,
    packet: &'a [u8],
    /// Set if the packet is TCP that has to be cut into segments.
    layout: Option<TcpLayout>,
}

impl<'a> Segments<'a> {
    /// Reads a frame; `None` if its header contradicts its packet, or asks for an offload that was not offered.
    pub(crate) fn parse(frame: &'a [u8]) -> Option<Self> {
        let (header, packet) = frame.split_first_chunk::<HEADER_LEN>()?;
        let mut header = VirtioHeader::decode(header);
        let mut tunnel = None;
        if header.gso_type & GSO_UDP_TUNNEL != 0 {
            tunnel = Some(UdpTunnel::of_frame(header, packet)?);
            header.gso_type &= !GSO_UDP_TUNNEL;
            header.csum_start = header.csum_start.checked_sub(header.inner_nh_offset)?;
        }
        let (outer, packet) = packet.split_at(tunnel.map_or(0, |tunnel| tunnel.inner));
        let start = usize::from(header.csum_start);
        let needs_checksum = header.flags & NEEDS_CSUM != 0;
        if needs_checksum && start + usize::from(header.csum_offset) + 2 > packet.len() {
            return None;
        }
        let layout = match header.gso_type {
            GSO_NONE => None,
            // `hdr_len` is of no use: for a forwarded packet it may include payload.
            GSO_TCPV4 | GSO_TCPV6 if needs_checksum && header.gso_size > 0 => {
                Some(TcpLayout::at(packet, start)?)
            }
            _ => return None,
        };
        Some(Self { header, outer, tunnel, packet, layout })
    }

    /// The number of packets.
    pub(crate) fn count(&self) -> usize {
        let payload = |layout: TcpLayout| self.packet.len() - layout.payload;
        self.layout.map_or(1, |layout| payload(layout).div_ceil(self.header.gso_size.into()).max(1))
    }

    /// The length of the packet number `index`.
    pub(crate) fn len_of(&self, index: usize) -> usize {
        self.outer.len()
            + self
                .layout
                .map_or(self.packet.len(), |layout| layout.payload + self.payload(layout, index).len())
    }

    /// Writes the packet number `index` into `out`, which is [`Self::len_of`] bytes long.
    pub(crate) fn write(&self, index: usize, out: &mut [u8]) {
        let (outer, inner) = out.split_at_mut(self.outer.len());
        outer.copy_from_slice(self.outer);
        self.write_inner(index, inner);
        if let Some((tunnel, layout)) = self.tunnel.zip(self.layout) {
            tunnel.finish_segment(out, index, layout.tcp);
        }
    }

    fn write_inner(&self, index: usize, out: &mut [u8]) {
        match self.layout {
            Some(layout) => self.write_segment(layout, index, out),
            None => out.copy_from_slice(self.packet),
        }
        if self.header.flags & NEEDS_CSUM != 0 {
            // The field holds the sum of the pseudo-header. For UDP, 0 means no checksum and is sent as all ones.
            let start = usize::from(self.header.csum_start);
            let field = usize::from(self.header.csum_offset);
            let checksum = match !checksum::sum(&out[start..]) {
                0 if field != TCP_CHECKSUM => u16::MAX,
                checksum => checksum,
            };
            if start + field + 2 <= out.len() {
                set_u16(out, start + field, checksum);
            }
        }
    }

    fn payload(&self, layout: TcpLayout, index: usize) -> &[u8] {
        self.packet[layout.payload..].chunks(self.header.gso_size.into()).nth(index).unwrap_or_default()
    }

    fn write_segment(&self, layout: TcpLayout, index: usize, out: &mut [u8]) {
        let TcpLayout { is_ipv6, tcp, payload } = layout;
        out[..payload].copy_from_slice(&self.packet[..payload]);
        out[payload..].copy_from_slice(self.payload(layout, index));
        if !is_ipv6 {
            set_u16(out, IPV4_ID, get_u16(self.packet, IPV4_ID).wrapping_add(length(index)));
        }
        finish_ip_header(out, tcp);

        let offset = u32::from(length(index)) * u32::from(self.header.gso_size);
        let sequence = get_u32(self.packet, tcp + TCP_SEQUENCE).wrapping_add(offset);
        out[tcp + TCP_SEQUENCE..][..4].copy_from_slice(&sequence.to_be_bytes());
        if index > 0 {
            out[tcp + TCP_FLAGS] &= !CWR;
        }
        if index + 1 < self.count() {
            out[tcp + TCP_FLAGS] &= !(FIN | PSH);
        }
        // The pseudo-header's sum has the length of the whole packet: replace it by the segment's (RFC 1624).
        let without_length =
            checksum::add(get_u16(self.packet, tcp + TCP_CHECKSUM), !length(self.packet.len() - tcp));
        set_u16(out, tcp + TCP_CHECKSUM, checksum::add(without_length, length(out.len() - tcp)));
    }
}
