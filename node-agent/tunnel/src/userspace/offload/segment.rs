//! From a frame that was read from the TUN device to IP packets with checksums.

use super::{
    CWR, FIN, GSO_NONE, GSO_TCPV4, GSO_TCPV6, HEADER_LEN, IPV4_ID, NEEDS_CSUM, PSH, TCP_CHECKSUM, TCP_FLAGS,
    TCP_SEQUENCE, TcpLayout, VirtioHeader, checksum, get_u16, get_u32, length, set_u16,
};

/// The packets that a frame stands for.
pub(crate) struct Segments<'a> {
    header: VirtioHeader,
    packet: &'a [u8],
    /// Set if the packet is TCP that has to be cut into segments.
    layout: Option<TcpLayout>,
}

impl<'a> Segments<'a> {
    /// Reads a frame; `None` if its header contradicts its packet, or asks for an offload that was not offered.
    pub(crate) fn parse(frame: &'a [u8]) -> Option<Self> {
        let (header, packet) = frame.split_first_chunk::<HEADER_LEN>()?;
        let header = VirtioHeader::decode(header);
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
        Some(Self { header, packet, layout })
    }

    /// The number of packets.
    pub(crate) fn count(&self) -> usize {
        let payload = |layout: TcpLayout| self.packet.len() - layout.payload;
        self.layout.map_or(1, |layout| payload(layout).div_ceil(self.header.gso_size.into()).max(1))
    }

    /// The length of the packet number `index`.
    pub(crate) fn len_of(&self, index: usize) -> usize {
        self.layout.map_or(self.packet.len(), |layout| layout.payload + self.payload(layout, index).len())
    }

    /// Writes the packet number `index` into `out`, which is [`Self::len_of`] bytes long.
    pub(crate) fn write(&self, index: usize, out: &mut [u8]) {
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
        layout.finish_ip_header(out);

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
