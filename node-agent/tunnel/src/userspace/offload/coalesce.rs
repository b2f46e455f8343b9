//! From decrypted IP packets to frames for the TUN device. Consecutive segments of a TCP stream become one frame, under
//! the conditions of the kernel's generic receive offload: segmenting it again gives the same packets.

use std::ops::Range;

use super::udp_tunnel::UdpTunnel;
use super::{
    ACK, GSO_TCPV4, GSO_TCPV6, HEADER_LEN, IPV4_ID, MAX_FRAME, NEEDS_CSUM, PSH, TCP, TCP_CHECKSUM, TCP_FLAGS,
    TCP_SEQUENCE, TcpLayout, VirtioHeader, checksum, finish_ip_header, get_u16, get_u32, is_ipv6, length,
    plain_ip_header, pseudo_header_sum, set_u16,
};

// What all segments of a frame have in common: everything but lengths, identification, sequence number, flags and
// checksums.
const IPV4_SHARED: [Range<usize>; 3] = [0..2, 6..10, 12..20];
const IPV6_SHARED: [Range<usize>; 2] = [0..4, 6..40];
const TCP_SHARED: [Range<usize>; 3] = [0..4, 8..13, 14..16];
/// From the urgent pointer on, options included.
const TCP_SHARED_FROM: usize = 18;

/// The offsets of the parts of a TCP segment in its packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Layout {
    tunnel: Option<UdpTunnel>,
    ip: usize,
    tcp: usize,
    payload: usize,
}

/// Builds one frame at a time, in a buffer that is used again.
#[derive(Default)]
pub(crate) struct Coalescer {
    frame: Vec<u8>,
    includes_vxlan: bool,
}

impl Coalescer {
    /// Coalesces TCP inside VXLAN too, for a device that takes such frames.
    pub(crate) fn include_vxlan(&mut self) {
        self.includes_vxlan = true;
    }

    /// Makes a frame of the first packet and of all that continue it. Returns the frame and the number of its packets.
    pub(crate) fn next<P: AsRef<[u8]>>(&mut self, first: &P, following: &[P]) -> (&[u8], usize) {
        let first = first.as_ref();
        self.frame.clear();
        self.frame.extend(VirtioHeader::default().encode());
        self.frame.extend_from_slice(first);
        let mut count = 1;
        // A packet that stays alone keeps its checksum, and the kernel verifies it.
        if let Some(layout) = (!following.is_empty()).then(|| data_segment(first)).flatten()
            && (self.includes_vxlan || layout.tunnel.is_none())
        {
            let segment_size = first.len() - layout.payload;
            let mut last = first;
            for packet in following.iter().map(AsRef::as_ref) {
                let is_open = last.len() == first.len() && last[layout.tcp + TCP_FLAGS] == ACK;
                let fits = (layout.payload..=first.len()).contains(&packet.len())
                    && self.frame.len() + packet.len() - layout.payload <= MAX_FRAME;
                if !(is_open
                    && fits
                    && continues(layout, last, packet)
                    && data_segment(packet) == Some(layout))
                {
                    break;
                }
                self.frame.extend_from_slice(&packet[layout.payload..]);
                (last, count) = (packet, count + 1);
            }
            if count > 1 {
                self.finish(layout, segment_size, last[layout.tcp + TCP_FLAGS]);
            }
        }
        (&self.frame, count)
    }

    /// Rewrites the first segment's headers into those of the whole.
    fn finish(&mut self, layout: Layout, segment_size: usize, flags: u8) {
        let (header, packet) = self.frame.split_at_mut(HEADER_LEN);
        let (inner, tcp) = (&mut packet[layout.ip..], layout.tcp - layout.ip);
        finish_ip_header(inner, tcp);
        inner[tcp + TCP_FLAGS] = flags;
        set_u16(inner, tcp + TCP_CHECKSUM, pseudo_header_sum(inner, TCP, tcp));
        let mut virtio = VirtioHeader {
            flags: NEEDS_CSUM,
            gso_type: if is_ipv6(inner) { GSO_TCPV6 } else { GSO_TCPV4 },
            hdr_len: length(layout.payload),
            gso_size: length(segment_size),
            csum_start: length(layout.tcp),
            csum_offset: length(TCP_CHECKSUM),
            ..VirtioHeader::default()
        };
        if let Some(tunnel) = layout.tunnel {
            tunnel.finish_frame(packet, &mut virtio);
        }
        header.copy_from_slice(&virtio.encode());
    }
}

/// Whether a later packet could be coalesced with this one: it is TCP data without PSH.
pub(super) fn may_continue(packet: &[u8]) -> bool {
    data_segment(packet).is_some_and(|layout| packet[layout.tcp + TCP_FLAGS] == ACK)
}

/// The layout of a plain TCP segment with data: no IP options, extension headers or fragments, and no flags but ACK and
/// PSH. Its checksums have to be right, because the kernel takes those of a coalesced frame for verified.
fn data_segment(packet: &[u8]) -> Option<Layout> {
    let tunnel = UdpTunnel::of_vxlan(packet);
    let ip = tunnel.map_or(0, |tunnel| tunnel.inner);
    let inner = &packet[ip..];
    let TcpLayout { tcp, payload, .. } = TcpLayout::at(inner, plain_ip_header(inner, TCP)?)?;
    let is_data = inner.len() > payload && inner[tcp + TCP_FLAGS] & !PSH == ACK;
    let is_intact = || {
        checksum::add(pseudo_header_sum(inner, TCP, tcp), checksum::sum(&inner[tcp..])) == u16::MAX
            && tunnel.is_none_or(|tunnel| tunnel.is_intact(packet, tcp))
    };
    (is_data && is_intact()).then_some(Layout { tunnel, ip, tcp: ip + tcp, payload: ip + payload })
}

/// Whether `next` has the headers of the segment that follows `last`. Both are at least as long as the layout's headers.
fn continues(layout: Layout, last: &[u8], next: &[u8]) -> bool {
    let Layout { tunnel, ip, tcp, payload } = layout;
    let equal =
        |start: usize, field: &Range<usize>| last[start..][field.clone()] == next[start..][field.clone()];
    let ip_continues = |ip: usize| {
        if is_ipv6(&last[ip..]) {
            IPV6_SHARED.iter().all(|field| equal(ip, field))
        } else {
            IPV4_SHARED.iter().all(|field| equal(ip, field))
                && get_u16(next, ip + IPV4_ID) == get_u16(last, ip + IPV4_ID).wrapping_add(1)
        }
    };
    let sequence = get_u32(last, tcp + TCP_SEQUENCE).wrapping_add(length(last.len() - payload).into());
    ip_continues(ip)
        && tunnel.is_none_or(|tunnel| ip_continues(0) && tunnel.is_shared(last, next))
        && get_u32(next, tcp + TCP_SEQUENCE) == sequence
        && TCP_SHARED.iter().all(|field| equal(tcp, field))
        && equal(tcp, &(TCP_SHARED_FROM..payload - tcp))
}
