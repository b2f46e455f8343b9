//! From decrypted IP packets to frames for the TUN device. Consecutive segments of a TCP stream become one frame, under
//! the conditions of the kernel's generic receive offload: segmenting it again gives the same packets.

use std::ops::Range;

use super::{
    ACK, GSO_TCPV4, GSO_TCPV6, HEADER_LEN, IPV4_HEADER_LEN, IPV4_ID, IPV4_LENGTH, IPV6_HEADER_LEN,
    IPV6_LENGTH, MAX_FRAME, NEEDS_CSUM, PSH, TCP_CHECKSUM, TCP_FLAGS, TCP_SEQUENCE, TcpLayout, VirtioHeader,
    checksum, get_u16, get_u32, length, set_u16,
};

const TCP: u8 = 6;
const IPV4_PROTOCOL: usize = 9;
const IPV6_NEXT_HEADER: usize = 6;
const IPV4_FRAGMENT: usize = 6;
/// "More fragments" and the fragment offset.
const FRAGMENT_MASK: u16 = 0x3fff;

// What all segments of a frame have in common: everything but lengths, identification, sequence number, flags and
// checksums.
const IPV4_SHARED: [Range<usize>; 3] = [0..2, 6..10, 12..20];
const IPV6_SHARED: [Range<usize>; 2] = [0..4, 6..40];
const TCP_SHARED: [Range<usize>; 3] = [0..4, 8..13, 14..16];
/// From the urgent pointer on, options included.
const TCP_SHARED_FROM: usize = 18;

/// Builds one frame at a time, in a buffer that is used again.
#[derive(Default)]
pub(crate) struct Coalescer {
    frame: Vec<u8>,
}

impl Coalescer {
    /// Makes a frame of the first packet and of all that continue it. Returns the frame and the number of its packets.
    pub(crate) fn next<P: AsRef<[u8]>>(&mut self, first: &P, following: &[P]) -> (&[u8], usize) {
        let first = first.as_ref();
        self.frame.clear();
        self.frame.extend(VirtioHeader::default().encode());
        self.frame.extend_from_slice(first);
        let mut count = 1;
        // A packet that stays alone keeps its checksum, and the kernel verifies it.
        if let Some(layout) = (!following.is_empty()).then(|| data_segment(first)).flatten() {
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
    fn finish(&mut self, layout: TcpLayout, segment_size: usize, flags: u8) {
        let (header, packet) = self.frame.split_at_mut(HEADER_LEN);
        layout.finish_ip_header(packet);
        packet[layout.tcp + TCP_FLAGS] = flags;
        set_u16(packet, layout.tcp + TCP_CHECKSUM, pseudo_header_sum(layout, packet));
        let virtio = VirtioHeader {
            flags: NEEDS_CSUM,
            gso_type: if layout.is_ipv6 { GSO_TCPV6 } else { GSO_TCPV4 },
            hdr_len: length(layout.payload),
            gso_size: length(segment_size),
            csum_start: length(layout.tcp),
            csum_offset: length(TCP_CHECKSUM),
        };
        header.copy_from_slice(&virtio.encode());
    }
}

/// Whether a later packet could be coalesced with this one: it is TCP data without PSH.
pub(super) fn may_continue(packet: &[u8]) -> bool {
    data_segment(packet).is_some_and(|layout| packet[layout.tcp + TCP_FLAGS] == ACK)
}

/// The layout of a plain TCP segment with data: no IP options, extension headers or fragments, and no flags but ACK and
/// PSH. Its checksums have to be right, because the kernel takes those of a coalesced frame for verified.
fn data_segment(packet: &[u8]) -> Option<TcpLayout> {
    let is_ipv6 = packet.first()? >> 4 == 6;
    let layout = TcpLayout::at(packet, if is_ipv6 { IPV6_HEADER_LEN } else { IPV4_HEADER_LEN })?;
    let is_plain_tcp = if is_ipv6 {
        packet[IPV6_NEXT_HEADER] == TCP
            && usize::from(get_u16(packet, IPV6_LENGTH)) == packet.len() - IPV6_HEADER_LEN
    } else {
        packet[0] == 0x45
            && packet[IPV4_PROTOCOL] == TCP
            && usize::from(get_u16(packet, IPV4_LENGTH)) == packet.len()
            && get_u16(packet, IPV4_FRAGMENT) & FRAGMENT_MASK == 0
            && checksum::sum(&packet[..IPV4_HEADER_LEN]) == u16::MAX
    };
    let is_data = packet.len() > layout.payload && packet[layout.tcp + TCP_FLAGS] & !PSH == ACK;
    let is_intact =
        || checksum::add(pseudo_header_sum(layout, packet), checksum::sum(&packet[layout.tcp..])) == u16::MAX;
    (is_plain_tcp && is_data && is_intact()).then_some(layout)
}

/// Whether `next` has the headers of the segment that follows `last`. Both are at least as long as the layout's headers.
fn continues(layout: TcpLayout, last: &[u8], next: &[u8]) -> bool {
    let TcpLayout { is_ipv6, tcp, payload } = layout;
    let equal =
        |start: usize, field: &Range<usize>| last[start..][field.clone()] == next[start..][field.clone()];
    let ip_continues = if is_ipv6 {
        IPV6_SHARED.iter().all(|field| equal(0, field))
    } else {
        IPV4_SHARED.iter().all(|field| equal(0, field))
            && get_u16(next, IPV4_ID) == get_u16(last, IPV4_ID).wrapping_add(1)
    };
    let sequence = get_u32(last, tcp + TCP_SEQUENCE).wrapping_add(length(last.len() - payload).into());
    ip_continues
        && get_u32(next, tcp + TCP_SEQUENCE) == sequence
        && TCP_SHARED.iter().all(|field| equal(tcp, field))
        && equal(tcp, &(TCP_SHARED_FROM..payload - tcp))
}

fn pseudo_header_sum(layout: TcpLayout, packet: &[u8]) -> u16 {
    let addresses = if layout.is_ipv6 { &packet[8..IPV6_HEADER_LEN] } else { &packet[12..IPV4_HEADER_LEN] };
    checksum::add(checksum::sum(addresses), checksum::add(TCP.into(), length(packet.len() - layout.tcp)))
}
