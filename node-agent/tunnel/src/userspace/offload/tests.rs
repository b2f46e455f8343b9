//! Segmentation and coalescing are inverse to each other, also for packets that must stay apart.

use futures::FutureExt;
use proptest::collection::vec;
use proptest::prelude::*;
use tokio::sync::mpsc;

use super::*;

/// RFC 1071 as it is written.
fn plain_sum(bytes: &[u8]) -> u16 {
    let word = |pair: &[u8]| u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]);
    bytes.chunks(2).map(word).fold(0, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

/// The segments that a sender without offloads makes of `data`, with a timestamp option.
fn stream(is_ipv6: bool, sequence: u32, data: &[u8], size: usize) -> Vec<Vec<u8>> {
    let count = data.len().div_ceil(size);
    let segment = |(index, payload): (usize, &[u8])| {
        let sequence = sequence.wrapping_add(u32::try_from(index * size).unwrap()).to_be_bytes();
        let flags = if index + 1 == count { ACK | PSH } else { ACK };
        let rest = [0, 0, 0, 9, 0x80, flags, 1, 0, 0, 0, 0, 0, 1, 1, 8, 10, 0, 0, 0, 1, 0, 0, 0, 2];
        let tcp = [&[0x9c, 0x40, 0, 80][..], &sequence, &rest, payload].concat();
        ip_packet(is_ipv6, index, TCP, tcp, Some(TCP_CHECKSUM))
    };
    data.chunks(size).enumerate().map(segment).collect()
}

fn ip_packet(
    is_ipv6: bool,
    index: usize,
    protocol: u8,
    mut body: Vec<u8>,
    checksum_at: Option<usize>,
) -> Vec<u8> {
    let addresses: Vec<u8> = (1..=if is_ipv6 { 32 } else { 8 }).collect();
    let body_length = length(body.len()).to_be_bytes();
    if let Some(at) = checksum_at {
        let checksum = !plain_sum(&[&addresses[..], &[0, protocol], &body_length, &body].concat());
        set_u16(&mut body, at, if checksum == 0 && protocol != TCP { u16::MAX } else { checksum });
    }
    if is_ipv6 {
        return [&[0x60, 0, 0, 0][..], &body_length, &[protocol, 64], &addresses, &body].concat();
    }
    let (total, id) = (length(20 + body.len()), 0xfffe_u16.wrapping_add(length(index)));
    let mut ip =
        [&[0x45, 0][..], &total.to_be_bytes(), &id.to_be_bytes(), &[0x40, 0, 64, protocol, 0, 0], &addresses]
            .concat();
    let checksum = !plain_sum(&ip);
    set_u16(&mut ip, IPV4_CHECKSUM, checksum);
    [ip, body].concat()
}

/// The packets in VXLAN, if `outer` says whether by IPv6 and with a checksum.
fn encapsulated(packets: Vec<Vec<u8>>, outer: Option<(bool, bool)>) -> Vec<Vec<u8>> {
    let Some((is_ipv6, has_checksum)) = outer else { return packets };
    let encapsulate = |(index, inner): (usize, Vec<u8>)| {
        let udp = [512, 8475, length(16 + inner.len()), 0].map(u16::to_be_bytes).concat();
        let body = [&udp[..], &[12, 0, 0, 1, 0, 0, 1, 0], &inner].concat();
        ip_packet(is_ipv6, index, 17, body, has_checksum.then_some(6))
    };
    packets.into_iter().enumerate().map(encapsulate).collect()
}

fn coalesce(mut packets: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let (mut coalescer, mut frames) = (Coalescer::default(), Vec::new());
    coalescer.include_vxlan();
    while let Some((first, following)) = packets.split_first() {
        let (frame, count) = coalescer.next(first, following);
        frames.push(frame.to_vec());
        packets = &packets[count..];
    }
    frames
}

fn segment(frame: &[u8]) -> Vec<Vec<u8>> {
    let Some(segments) = Segments::parse(frame) else { return Vec::new() };
    let packet = |index| {
        let mut packet = vec![0; segments.len_of(index)];
        segments.write(index, &mut packet);
        packet
    };
    (0..segments.count()).map(packet).collect()
}

fn round_trip(packets: &[Vec<u8>]) -> Vec<Vec<u8>> {
    coalesce(packets).iter().flat_map(|frame| segment(frame)).collect()
}

proptest! {
    #[test]
    fn the_checksum_is_that_of_rfc_1071(bytes in vec(any::<u8>(), 0..200)) {
        prop_assert_eq!(checksum::sum(&bytes), plain_sum(&bytes));
    }

    #[test]
    fn a_stream_becomes_one_frame_and_the_same_segments_again(
        is_ipv6: bool,
        outer in any::<Option<(bool, bool)>>(),
        sequence in prop_oneof![any::<u32>(), Just(u32::MAX - 100)],
        data in vec(any::<u8>(), 1..2000),
        size in 1..700_usize,
    ) {
        let packets = encapsulated(stream(is_ipv6, sequence, &data, size), outer);
        prop_assert_eq!(coalesce(&packets).len(), 1);
        prop_assert_eq!(round_trip(&packets), packets);
    }

    #[test]
    fn damaged_cut_lost_and_reordered_packets_arrive_as_they_were(
        is_ipv6: bool,
        outer in any::<Option<(bool, bool)>>(),
        faults in vec((0..4_u8, 0..6_usize, 0..160_usize, 1..=255_u8), 1..4),
    ) {
        let mut packets = encapsulated(stream(is_ipv6, 7, &[0x5a; 500], 50), outer);
        for (kind, index, at, bits) in faults {
            match kind {
                0 => packets[index].iter_mut().skip(at).take(1).for_each(|byte| *byte ^= bits),
                1 => packets[index].truncate(at),
                2 => drop(packets.remove(index)),
                _ => packets.swap(index, index + 1),
            }
        }
        prop_assert_eq!(round_trip(&packets), packets);
    }

    #[test]
    fn a_frame_with_any_header_gives_packets_no_longer_than_itself(
        is_ipv6: bool,
        gso_type in 0..6_u8,
        (flags, gso_size, csum_start, csum_offset) in (0..16_u8, 0..80_u16, 0..140_u16, 0..140_u16),
        (tunnel, outer_th_offset, inner_nh_offset) in (0..3_u8, 0..50_u16, 0..80_u16),
        cut in 0..140_usize,
    ) {
        let gso_type = gso_type | (tunnel << 5);
        let header = VirtioHeader {
            flags, gso_type, hdr_len: 0, gso_size, csum_start, csum_offset, outer_th_offset, inner_nh_offset,
        };
        let mut packet = stream(is_ipv6, 0, &[0x5a; 60], 60).remove(0);
        packet.truncate(cut);
        let packets = segment(&[&header.encode()[..], &packet].concat());
        prop_assert!(packets.iter().all(|segment| segment.len() <= packet.len()));
    }
}

#[test]
fn vxlan_stays_apart_for_a_kernel_without_that_offload() {
    let packets = encapsulated(stream(false, 0, &[1; 300], 100), Some((false, true)));
    assert_eq!(Coalescer::default().next(&packets[0], &packets[1..]).1, 1);
}

#[test]
fn a_frame_ends_at_the_largest_ip_packet() {
    let packets = stream(false, 0, &vec![1; 100_000], 1368);
    let frames = coalesce(&packets);
    assert_eq!(frames.len(), 2);
    assert!((MAX_FRAME - 1368..=MAX_FRAME).contains(&frames[0].len()));
    assert_eq!(round_trip(&packets), packets);
}

#[test]
fn a_udp_checksum_of_zero_is_sent_as_all_ones() {
    let header =
        VirtioHeader { flags: NEEDS_CSUM, csum_start: 20, csum_offset: 6, ..VirtioHeader::default() };
    let packet = [&[0x45; 20][..], &[0xff, 0, 0, 0xf0, 0, 8, 0, 7]].concat();
    assert_eq!(segment(&[&header.encode()[..], &packet].concat())[0][26..], [0xff, 0xff]);
}

/// What is gathered behind the first packet while another task queues the others, three in each turn.
async fn gathered(packets: &[Vec<u8>], limit: usize) -> Vec<Vec<u8>> {
    let (queue, mut queued) = mpsc::channel(packets.len());
    let mut batch = packets[..1].to_vec();
    let gathering = tokio::spawn(async move {
        gather(&mut queued, &mut batch, limit).await;
        batch
    });
    let (rest, sender) = (packets[1..].to_vec(), queue.clone());
    tokio::spawn(async move {
        for turn in rest.chunks(3) {
            for packet in turn {
                // The receiver is gone once the limit is reached.
                let _ = sender.try_send(packet.clone());
            }
            tokio::task::yield_now().await;
        }
    });
    // The queue stays open, as a device's does.
    tokio::time::timeout(std::time::Duration::from_secs(60), gathering).await.unwrap().unwrap()
}

#[tokio::test]
async fn segments_that_come_in_several_turns_become_one_frame() {
    let packets = stream(false, 7, &[1; 4000], 100);
    let batch = gathered(&packets, 256).await;
    assert_eq!(batch, packets);
    assert_eq!(coalesce(&batch).len(), 1);
}

#[tokio::test]
async fn gathering_ends_at_the_limit_and_when_nothing_follows() {
    let packets = stream(true, 7, &[1; 4000], 100);
    assert_eq!(gathered(&packets, 9).await, packets[..9]);
    assert_eq!(gathered(&packets[..20], 256).await, packets[..20]);
}

#[test]
fn a_packet_that_nothing_can_continue_does_not_wait() {
    let (_queue, mut queued) = mpsc::channel(1);
    let pushed = stream(false, 7, &[1; 100], 100).remove(0);
    for packet in [pushed, vec![0x45; 84], Vec::new()] {
        assert!(gather(&mut queued, &mut vec![packet], 256).now_or_never().is_some());
    }
}
