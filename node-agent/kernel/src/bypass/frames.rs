//! The probe's echo requests, and the packet socket that sees their replies on every link.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, OwnedFd};

use litek8s_nft::Family;
use nix::sys::socket::{AddressFamily, LinkAddr, SockFlag, SockType, recvfrom, socket};
use socket2::{SockFilter, SockRef};

use crate::echo::set;
use crate::ndp::checksum;
use crate::packet::send_frame;
use crate::prober::bind_to;
use crate::{KernelError, Link, Netns};

/// The dummy address of RFC 7600, and one of the discard prefix of RFC 6666. No host has them.
const OUTSIDE_V4: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);
const OUTSIDE_V6: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 8);
const ETH_P_ALL: u16 = 3;
/// Frames skip tc's egress hook, where a network policy in eBPF would drop them.
const PACKET_QDISC_BYPASS: libc::c_int = 20;
/// Offsets from here on are relative to the network header, whatever the link's type.
const SKF_NET_OFF: u32 = 0xfff0_0000;
/// A pod can send such packets without end.
const MAX_READS: usize = 256;

/// The source of requests, and so the destination of replies.
pub(super) fn outside(family: Family) -> IpAddr {
    match family {
        Family::V4 => OUTSIDE_V4.into(),
        Family::V6 => OUTSIDE_V6.into(),
    }
}

/// A reply on one link.
pub(super) struct Seen {
    pub(super) link: u32,
    pub(super) is_outgoing: bool,
}

/// While it is open, its filter runs for every packet of the node.
pub(super) struct Tap(OwnedFd);

impl Tap {
    pub(super) fn open(namespace: &Netns) -> Result<Self, KernelError> {
        let open = || -> io::Result<Self> {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let socket = socket(AddressFamily::Packet, SockType::Raw, flags, None)?;
            SockRef::from(&socket).attach_filter(&filter())?;
            set(&socket, libc::SOL_PACKET, PACKET_QDISC_BYPASS, &1)?;
            bind_to(&socket, ETH_P_ALL)?;
            Ok(Self(socket))
        };
        namespace.run(open)?.map_err(KernelError::Socket)
    }

    /// The frame is a broadcast, so a pod with another address neither forwards it nor reports an error.
    pub(super) fn request(&self, link: &Link, pod: IpAddr) {
        let frame = [&[0xff; 6][..], &link.mac.unwrap_or_default(), &echo_request(pod)].concat();
        // A link that is down or gone gives no reply.
        let _ = send_frame(&self.0, link.index, &frame);
    }

    /// The replies of `pod` since the last call.
    pub(super) fn replies(&self, pod: IpAddr) -> Vec<Seen> {
        let (mut frame, mut seen) = ([0; 128], Vec::new());
        for _ in 0..MAX_READS {
            let Ok((length, Some(from))) = recvfrom::<LinkAddr>(self.0.as_raw_fd(), &mut frame) else {
                break;
            };
            if let Ok(link) = u32::try_from(from.ifindex())
                && frame[..length].ends_with(&payload(pod))
            {
                seen.push(Seen { link, is_outgoing: from.pkttype() == libc::PACKET_OUTGOING });
            }
        }
        seen
    }
}

/// Passes the packets whose destination begins like one of ours.
fn filter() -> [SockFilter; 6] {
    let prefix = u32::from(OUTSIDE_V6.segments()[0]) << 16;
    [
        SockFilter::new(0x20, 0, 0, SKF_NET_OFF + 16), // ld [net + 16]
        SockFilter::new(0x15, 2, 0, OUTSIDE_V4.to_bits()), // jeq
        SockFilter::new(0x20, 0, 0, SKF_NET_OFF + 24), // ld [net + 24]
        SockFilter::new(0x15, 0, 1, prefix),           // jeq
        SockFilter::new(0x06, 0, 0, u32::MAX),         // ret #-1
        SockFilter::new(0x06, 0, 0, 0),                // ret #0
    ]
}

/// Names the pod, because a reply may be masqueraded.
fn payload(pod: IpAddr) -> [u8; 16] {
    match pod {
        IpAddr::V4(pod) => pod.to_ipv6_mapped().octets(),
        IpAddr::V6(pod) => pod.octets(),
    }
}

/// The EtherType and the packet (RFC 792; RFC 4443, section 4.1).
fn echo_request(pod: IpAddr) -> Vec<u8> {
    const LENGTH: u8 = 8 + 16;
    const HOP_LIMIT: u8 = 1;
    let message = |kind: u8, pseudo_header: &[u8]| {
        let sum = checksum(&[pseudo_header, &[kind, 0], &payload(pod)]);
        [&[kind, 0][..], &sum.to_be_bytes(), &[0; 4], &payload(pod)].concat()
    };
    match pod {
        IpAddr::V4(pod) => {
            let addresses = [OUTSIDE_V4.octets(), pod.octets()].concat();
            let header = [0x45, 0, 0, 20 + LENGTH, 0, 0, 0, 0, HOP_LIMIT, 1];
            let sum = checksum(&[&header, &addresses]).to_be_bytes();
            [&[0x08, 0x00][..], &header, &sum, &addresses, &message(8, &[])].concat()
        }
        IpAddr::V6(pod) => {
            let addresses = [OUTSIDE_V6.octets(), pod.octets()].concat();
            let header = [0x60, 0, 0, 0, 0, LENGTH, 58, HOP_LIMIT];
            let pseudo_header = [&addresses[..], &[0, LENGTH, 0, 58]].concat();
            [&[0x86, 0xdd][..], &header, &addresses, &message(128, &pseudo_header)].concat()
        }
    }
}
