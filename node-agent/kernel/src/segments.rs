//! Observes the TCP segments that clients send to some addresses, and makes a client send one more. It sees them before
//! any firewall does, and never changes or drops one.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use litek8s_nft::protocol::TCP;
use litek8s_plan::Mac;
use nix::sys::socket::{AddressFamily, LinkAddr, SockFlag, SockType, recvfrom, socket};
use socket2::{SockFilter, SockRef};
use tokio::io::unix::AsyncFd;

use crate::ndp::checksum;
use crate::packet::send_frame;
use crate::prober::{bind_to, hear, registered};
use crate::{InboundConnection, KernelError, Netns, socket_buffer};

const ETH_P_ALL: u16 = 3;
const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;
/// How many bytes of a frame are copied: enough for the Ethernet header, the longest IPv4 header and TCP's fixed one.
const COPIED: u8 = 14 + 60 + 20;
/// The receive buffer in bytes. A queued frame counts with its full size, which is up to 64 KiB with offloading.
const BUFFER: usize = 4 << 20;
/// A filter has at most 4,096 instructions, and each address takes two.
const MAX_ADDRESSES: usize = 1024;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// The headers of a client's segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// The index of the interface that it arrived on.
    pub interface: u32,
    /// The connection that it belongs to.
    pub connection: InboundConnection,
    /// The next byte that the client expects; `None` in the SYN that opens a connection.
    pub acknowledged: Option<u32>,
    /// Whether it carries data.
    pub has_data: bool,
    sequence: u32,
    /// The frame's source, which is the client or its router, and its destination.
    neighbour: Mac,
    own: Mac,
}

/// A packet socket on all interfaces. While it is open, its filter runs for every packet of the node. Dropping it blocks
/// for some milliseconds.
#[derive(Debug)]
pub struct SegmentTap(AsyncFd<OwnedFd>);

impl SegmentTap {
    /// Opens the socket inside `namespace`. It receives nothing until [`observe`](Self::observe) is called. Needs a tokio
    /// runtime.
    ///
    /// # Errors
    /// When raw sockets are not allowed.
    pub fn open(namespace: &Netns) -> Result<Self, KernelError> {
        let open = || -> io::Result<OwnedFd> {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let socket = socket(AddressFamily::Packet, SockType::Raw, flags, None)?;
            SockRef::from(&socket).attach_filter(&filter(&BTreeSet::new()))?;
            socket_buffer::set_receive_size(&socket, BUFFER)?;
            bind_to(&socket, ETH_P_ALL)?;
            Ok(socket)
        };
        registered(namespace.run(open)?.map_err(KernelError::Socket)?).map(Self)
    }

    /// Receives the segments to these addresses from now on, up to 1,024 of them. The kernel compares only the last four
    /// bytes of an address, so the caller has to check each segment's destination.
    ///
    /// # Errors
    /// When the kernel refuses the filter.
    pub fn observe(&self, addresses: &BTreeSet<IpAddr>) -> Result<(), KernelError> {
        SockRef::from(self.0.get_ref()).attach_filter(&filter(addresses)).map_err(KernelError::Socket)
    }

    /// Waits for the next segment. Those that came while the socket was full are lost. It is cancel safe.
    ///
    /// # Errors
    /// When the socket can no longer be used.
    pub async fn receive(&self) -> Result<Segment, KernelError> {
        hear(&self.0, read).await
    }

    /// Sends a keep-alive probe (RFC 9293, section 3.8.4) to the client of a segment, which answers it at once with an
    /// ACK. A live connection is not affected. The ACK of a lost one is answered with a reset.
    ///
    /// # Errors
    /// When the interface is down or gone, or its queue is full.
    pub fn probe(&self, segment: &Segment) -> Result<(), KernelError> {
        let Some(frame) = keep_alive(segment) else { return Ok(()) };
        send_frame(self.0.get_ref(), segment.interface, &frame).map_err(KernelError::Socket)
    }
}

/// Passes the TCP packets for this host whose destination ends like one of the addresses.
fn filter(addresses: &BTreeSet<IpAddr>) -> Vec<SockFilter> {
    /// `SKF_AD_OFF + SKF_AD_PKTTYPE`
    const PACKET_TYPE: u32 = 0xffff_f004;
    let mut program = vec![
        SockFilter::new(0x20, 0, 0, PACKET_TYPE),               // ld pkttype
        SockFilter::new(0x15, 0, 11, libc::PACKET_HOST.into()), // jne reject
        SockFilter::new(0x28, 0, 0, 12),                        // ldh ether_type
        SockFilter::new(0x15, 0, 4, IPV4.into()),               // jne ipv6
        SockFilter::new(0x30, 0, 0, 14 + 9),                    // ldb protocol
        SockFilter::new(0x15, 0, 7, TCP.into()),                // jne reject
        SockFilter::new(0x20, 0, 0, 14 + 16),                   // ld destination
        SockFilter::new(0x05, 0, 0, 6),                         // ja addresses
        SockFilter::new(0x15, 0, 4, IPV6.into()),               // ipv6: jne reject
        SockFilter::new(0x30, 0, 0, 14 + 6),                    // ldb next_header
        SockFilter::new(0x15, 0, 2, TCP.into()),                // jne reject
        SockFilter::new(0x20, 0, 0, 14 + 36),                   // ld the end of the destination
        SockFilter::new(0x05, 0, 0, 1),                         // ja addresses
        SockFilter::new(0x06, 0, 0, 0),                         // reject: ret #0
    ];
    for address in addresses.iter().take(MAX_ADDRESSES) {
        let end = octets(*address).last_chunk().copied().map_or(0, u32::from_be_bytes);
        program.extend([SockFilter::new(0x15, 0, 1, end), SockFilter::new(0x06, 0, 0, COPIED.into())]);
    }
    program.push(SockFilter::new(0x06, 0, 0, 0));
    program
}

fn read(socket: &OwnedFd) -> nix::Result<Option<Segment>> {
    let mut frame = [0; COPIED as usize];
    let (length, from) = recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut frame)?;
    Ok(from.and_then(|from| parse(u32::try_from(from.ifindex()).ok()?, frame.get(..length)?)))
}

/// `None` for a frame that is cut short, a later fragment, and a segment that neither opens nor acknowledges anything.
fn parse(interface: u32, frame: &[u8]) -> Option<Segment> {
    let word = |bytes: &[u8], offset| bytes_at(bytes, offset).map(u16::from_be_bytes);
    let ip = frame.get(14..)?;
    let (client, service, header, length) = match word(frame, 12)? {
        IPV4 if *ip.get(9)? == TCP && word(ip, 6)? & 0x1fff == 0 => {
            let header = usize::from(ip.first()? & 0x0f) * 4;
            let length = usize::from(word(ip, 2)?).checked_sub(header)?;
            (IpAddr::from(bytes_at::<4>(ip, 12)?), IpAddr::from(bytes_at::<4>(ip, 16)?), header, length)
        }
        IPV6 if *ip.get(6)? == TCP => {
            let length = usize::from(word(ip, 4)?);
            (IpAddr::from(bytes_at::<16>(ip, 8)?), IpAddr::from(bytes_at::<16>(ip, 24)?), 40, length)
        }
        _ => return None,
    };
    let tcp = ip.get(header..)?;
    let [offset, flags] = bytes_at(tcp, 12)?;
    let acknowledged = match flags & (SYN | ACK) {
        SYN => None,
        ACK => Some(u32::from_be_bytes(bytes_at(tcp, 8)?)),
        _ => return None,
    };
    let (client, service) = (SocketAddr::new(client, word(tcp, 0)?), SocketAddr::new(service, word(tcp, 2)?));
    Some(Segment {
        interface,
        connection: InboundConnection::new(client, service),
        acknowledged,
        has_data: length > usize::from(offset >> 4) * 4,
        sequence: u32::from_be_bytes(bytes_at(tcp, 4)?),
        own: bytes_at(frame, 0)?,
        neighbour: bytes_at(frame, 6)?,
    })
}

/// The probe for a segment's client. Its numbers are within the connection's window, so NAT routers and stateful
/// firewalls let it pass.
fn keep_alive(segment: &Segment) -> Option<Vec<u8>> {
    const HOP_LIMIT: u8 = 64;
    /// The length of a TCP header without options.
    const LENGTH: u8 = 20;
    const WINDOW: u16 = 1024;
    let InboundConnection { client, service } = segment.connection;
    let addresses = [octets(service.ip()), octets(client.ip())].concat();
    let before_checksum = [
        &service.port().to_be_bytes()[..],
        &client.port().to_be_bytes(),
        &segment.acknowledged?.wrapping_sub(1).to_be_bytes(),
        &segment.sequence.to_be_bytes(),
        &[(LENGTH / 4) << 4, ACK],
        &WINDOW.to_be_bytes(),
    ]
    .concat();
    // The pseudo-headers of both families have the same sum.
    let sum = checksum(&[&addresses, &[0, TCP, 0, LENGTH], &before_checksum]);
    let (ether_type, ip) = if client.is_ipv4() {
        let start = [0x45, 0, 0, 20 + LENGTH, 0, 0, 0x40, 0, HOP_LIMIT, TCP];
        (IPV4, [&start[..], &checksum(&[&start, &addresses]).to_be_bytes()].concat())
    } else {
        (IPV6, vec![0x60, 0, 0, 0, 0, LENGTH, TCP, HOP_LIMIT])
    };
    let link = [&segment.neighbour[..], &segment.own, &ether_type.to_be_bytes()].concat();
    Some([&link[..], &ip, &addresses, &before_checksum, &sum.to_be_bytes(), &[0, 0]].concat())
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_repeats_the_last_byte_that_the_client_has_and_a_cut_frame_is_ignored() {
        for ends in [["198.51.100.1:4000", "203.0.113.10:80"], ["[2001:db8::1]:4000", "[2001:db8::10]:80"]] {
            let [client, service] = ends.map(|end| end.parse().unwrap());
            let segment = Segment {
                interface: 2,
                connection: InboundConnection::new(client, service),
                acknowledged: Some(0),
                has_data: true,
                sequence: 77,
                neighbour: [2, 0, 0, 0, 0, 1],
                own: [2, 0, 0, 0, 0, 2],
            };
            let frame = keep_alive(&segment).unwrap();
            let probe = Segment {
                connection: InboundConnection::new(service, client),
                acknowledged: Some(77),
                has_data: false,
                sequence: u32::MAX,
                neighbour: segment.own,
                own: segment.neighbour,
                ..segment
            };
            assert_eq!(parse(2, &frame), Some(probe));
            // The window, the checksum and the urgent pointer are not read.
            assert!((0..frame.len() - 6).all(|length| parse(2, &frame[..length]).is_none()));
            assert_eq!(keep_alive(&Segment { acknowledged: None, ..segment }), None);
        }
    }
}
