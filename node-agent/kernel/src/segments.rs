//! Observes the TCP segments that clients send to some addresses. It sees them before any firewall does, and never
//! changes or drops one.

mod sender;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use litek8s_nft::protocol::TCP;
use nix::sys::socket::{AddressFamily, LinkAddr, SockFlag, SockType, recvfrom, socket};
use socket2::{SockFilter, SockRef};
use tokio::io::unix::AsyncFd;

use crate::prober::{bind_to, hear, registered};
use crate::{InboundConnection, KernelError, Netns, socket_buffer};
pub use sender::SegmentSender;

const ETH_P_ALL: u16 = 3;
const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;
/// How many bytes of a packet are copied: enough for the longest IPv4 header and TCP's fixed one.
const COPIED: u8 = 60 + 20;
/// The receive buffer in bytes. A queued packet counts with its full size, which is up to 64 KiB with offloading.
const BUFFER: usize = 4 << 20;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// The headers of a client's segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// The index of the interface on which it was seen.
    pub interface: u32,
    /// The connection that it belongs to.
    pub connection: InboundConnection,
    /// The next byte that the client expects; `None` in the SYN that opens a connection.
    pub acknowledged: Option<u32>,
    /// Whether it carries data.
    pub has_data: bool,
    sequence: u32,
}

/// Which packets a [`SegmentTap`] looks at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tapped {
    /// The frames that are addressed to the interface on which they arrive.
    Arriving,
    /// All packets, including the node's own and those on the ports of a bridge. One packet may be seen several times.
    All,
}

/// A packet socket on all interfaces. While it is open, its filter runs for every packet of the node. Dropping it blocks
/// for some milliseconds.
#[derive(Debug)]
pub struct SegmentTap(AsyncFd<OwnedFd>, Tapped);

impl SegmentTap {
    /// How many addresses it can observe. A filter has at most 4,096 instructions, and each address takes two.
    pub const MAX_ADDRESSES: usize = 1024;

    /// Opens the socket inside `namespace`. It receives nothing until [`observe`](Self::observe) is called. Needs a tokio
    /// runtime.
    ///
    /// # Errors
    /// When raw sockets are not allowed.
    pub fn open(namespace: &Netns, tapped: Tapped) -> Result<Self, KernelError> {
        let open = || -> io::Result<OwnedFd> {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            // Without the link's header, which a WireGuard device does not have.
            let socket = socket(AddressFamily::Packet, SockType::Datagram, flags, None)?;
            SockRef::from(&socket).attach_filter(&filter(tapped, &BTreeSet::new()))?;
            socket_buffer::set_receive_size(&socket, BUFFER)?;
            bind_to(&socket, ETH_P_ALL)?;
            Ok(socket)
        };
        Ok(Self(registered(namespace.run(open)?.map_err(KernelError::Socket)?)?, tapped))
    }

    /// Receives the segments to these addresses from now on. The kernel compares only the last four bytes of an address,
    /// so the caller has to check each segment's destination.
    ///
    /// # Errors
    /// When the kernel refuses the filter.
    pub fn observe(&self, addresses: &BTreeSet<IpAddr>) -> Result<(), KernelError> {
        SockRef::from(self.0.get_ref()).attach_filter(&filter(self.1, addresses)).map_err(KernelError::Socket)
    }

    /// Waits for the next segment. Those that came while the socket was full are lost. It is cancel safe.
    ///
    /// # Errors
    /// When the socket can no longer be used.
    pub async fn receive(&self) -> Result<Segment, KernelError> {
        hear(&self.0, read).await
    }
}

/// Passes the TCP packets whose destination ends like one of the addresses.
fn filter(tapped: Tapped, addresses: &BTreeSet<IpAddr>) -> Vec<SockFilter> {
    /// `SKF_AD_OFF` plus `SKF_AD_PROTOCOL`, and plus `SKF_AD_PKTTYPE`
    const ETHER_TYPE: u32 = 0xffff_f000;
    const PACKET_TYPE: u32 = 0xffff_f004;
    let mut program = Vec::new();
    if tapped == Tapped::Arriving {
        program.extend([
            SockFilter::new(0x20, 0, 0, PACKET_TYPE),               // ld pkttype
            SockFilter::new(0x15, 0, 11, libc::PACKET_HOST.into()), // jne reject
        ]);
    }
    program.extend([
        SockFilter::new(0x20, 0, 0, ETHER_TYPE),  // ld proto
        SockFilter::new(0x15, 0, 4, IPV4.into()), // jne ipv6
        SockFilter::new(0x30, 0, 0, 9),           // ldb protocol
        SockFilter::new(0x15, 0, 7, TCP.into()),  // jne reject
        SockFilter::new(0x20, 0, 0, 16),          // ld destination
        SockFilter::new(0x05, 0, 0, 6),           // ja addresses
        SockFilter::new(0x15, 0, 4, IPV6.into()), // ipv6: jne reject
        SockFilter::new(0x30, 0, 0, 6),           // ldb next_header
        SockFilter::new(0x15, 0, 2, TCP.into()),  // jne reject
        SockFilter::new(0x20, 0, 0, 36),          // ld the end of the destination
        SockFilter::new(0x05, 0, 0, 1),           // ja addresses
        SockFilter::new(0x06, 0, 0, 0),           // reject: ret #0
    ]);
    for address in addresses.iter().take(SegmentTap::MAX_ADDRESSES) {
        let end = octets(*address).last_chunk().copied().map_or(0, u32::from_be_bytes);
        program.extend([SockFilter::new(0x15, 0, 1, end), SockFilter::new(0x06, 0, 0, COPIED.into())]);
    }
    program.push(SockFilter::new(0x06, 0, 0, 0));
    program
}

fn read(socket: &OwnedFd) -> nix::Result<Option<Segment>> {
    let mut packet = [0; COPIED as usize];
    let (length, from) = recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut packet)?;
    Ok(from.and_then(|from| parse(u32::try_from(from.ifindex()).ok()?, packet.get(..length)?)))
}

/// `None` for a packet that is cut short, a later fragment, and a segment that neither opens nor continues a connection.
fn parse(interface: u32, ip: &[u8]) -> Option<Segment> {
    let word = |bytes: &[u8], offset| bytes_at(bytes, offset).map(u16::from_be_bytes);
    let (client, service, header, length) = match ip.first()? >> 4 {
        4 if *ip.get(9)? == TCP && word(ip, 6)? & 0x1fff == 0 => {
            let header = usize::from(ip.first()? & 0x0f) * 4;
            let length = usize::from(word(ip, 2)?).checked_sub(header)?;
            (IpAddr::from(bytes_at::<4>(ip, 12)?), IpAddr::from(bytes_at::<4>(ip, 16)?), header, length)
        }
        6 if *ip.get(6)? == TCP => {
            let length = usize::from(word(ip, 4)?);
            (IpAddr::from(bytes_at::<16>(ip, 8)?), IpAddr::from(bytes_at::<16>(ip, 24)?), 40, length)
        }
        _ => return None,
    };
    let tcp = ip.get(header..)?;
    let [offset, flags] = bytes_at(tcp, 12)?;
    let acknowledged = match flags & (SYN | RST | ACK) {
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
    })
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
