//! Sends and receives UDP datagrams on any port of the node, also on a port that another socket is bound to, such as
//! the listen port of the kernel's WireGuard.
//!
//! A raw socket receives a copy of every UDP datagram. A BPF filter makes the kernel copy only those that begin with
//! our mark, so that the packets of a busy tunnel cost nothing here.

use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::{AsRawFd, OwnedFd};

use litek8s_plan::mesh::SCOUT_MARK;
use nix::sys::socket::{
    AddressFamily, ControlMessage, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, SockaddrIn6,
    recvfrom, sendmsg, sendto, socket,
};
use tokio::io::unix::AsyncFd;

use crate::echo::set;
use crate::prober::registered;
use crate::{KernelError, Netns};

/// The first four bytes of every datagram of ours, by which the socket filter recognises it.
pub type Mark = [u8; 4];

/// The length of a UDP header in bytes: source port, destination port, length, checksum.
const HEADER: usize = 8;
/// The size of the receive buffer in bytes: more than any of our datagrams together with its headers.
const MOST: usize = 512;
/// The IP TTL of a datagram when the caller names none: the default of most systems.
const USUAL_HOPS: u8 = 64;

/// A pair of raw sockets, one for each address family.
#[derive(Debug)]
pub struct Datagrams {
    four: AsyncFd<OwnedFd>,
    /// `None` in a kernel without IPv6.
    six: Option<AsyncFd<OwnedFd>>,
}

/// A received datagram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Datagram {
    /// The sender's address as seen from here, that is, after any NAT on the path.
    pub from: SocketAddr,
    /// The local port that the datagram was sent to.
    pub port: u16,
    /// How many routers forwarded the datagram, where that can be derived from its TTL.
    pub hops: Option<u8>,
    /// The UDP payload, including the mark.
    pub payload: Vec<u8>,
}

impl Datagrams {
    /// Opens the sockets inside `namespace`, for datagrams that begin with `mark`. Needs a tokio runtime.
    ///
    /// # Errors
    /// When the process may not open raw sockets.
    pub fn open(namespace: &Netns, mark: Mark) -> Result<Self, KernelError> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let opened = namespace.run(|| -> nix::Result<(OwnedFd, Option<OwnedFd>)> {
            let four = socket(AddressFamily::Inet, SockType::Raw, flags, SockProtocol::Udp)?;
            only_marked(&four, true, mark)?;
            let six = match socket(AddressFamily::Inet6, SockType::Raw, flags, SockProtocol::Udp) {
                Ok(socket) => {
                    only_marked(&socket, false, mark)?;
                    // The offset of the checksum in the UDP header, which the kernel has to fill in.
                    set(&socket, libc::IPPROTO_IPV6, libc::IPV6_CHECKSUM, &6)?;
                    Some(socket)
                }
                Err(nix::errno::Errno::EAFNOSUPPORT) => None,
                Err(errno) => return Err(errno),
            };
            // Routing rules do not see the ports of a raw socket.
            for socket in six.iter().chain([&four]) {
                set(socket, libc::SOL_SOCKET, libc::SO_MARK, &SCOUT_MARK)?;
            }
            Ok((four, six))
        });
        let (four, six) = opened?.map_err(|errno| KernelError::Socket(errno.into()))?;
        Ok(Self { four: registered(four)?, six: six.map(registered).transpose()? })
    }

    /// Sends a datagram from `port` of this node. With `hops`, at most that many routers forward it.
    ///
    /// # Errors
    /// When the kernel already knows that the destination is unreachable.
    pub fn send(&self, port: u16, to: SocketAddr, hops: Option<u8>, payload: &[u8]) -> io::Result<()> {
        self.send_from(None, port, to, hops, payload)
    }

    /// As [`send`](Self::send). An IPv4 datagram gets the `source` address, if there is one.
    ///
    /// # Errors
    /// Also when the source is not an address of this node.
    pub fn send_from(
        &self,
        source: Option<Ipv4Addr>,
        port: u16,
        to: SocketAddr,
        hops: Option<u8>,
        payload: &[u8],
    ) -> io::Result<()> {
        let length = u16::try_from(HEADER + payload.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        // A UDP checksum of 0 means "none", which IPv4 allows.
        let header = [port, to.port(), length, 0].map(u16::to_be_bytes).concat();
        let datagram = [header.as_slice(), payload].concat();
        let hops = i32::from(hops.unwrap_or(USUAL_HOPS));
        let flags = MsgFlags::MSG_DONTWAIT;
        match to {
            SocketAddr::V4(to) => {
                let socket = self.four.get_ref();
                set(socket, libc::IPPROTO_IP, libc::IP_TTL, &hops)?;
                let to = SockaddrIn::from(SocketAddrV4::new(*to.ip(), 0));
                let address = |ip: Ipv4Addr| libc::in_addr { s_addr: ip.to_bits().to_be() };
                let source = address(source.unwrap_or(Ipv4Addr::UNSPECIFIED));
                let info = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: source };
                let control = [ControlMessage::Ipv4PacketInfo(&info)];
                sendmsg(socket.as_raw_fd(), &[IoSlice::new(&datagram)], &control, flags, Some(&to))?;
            }
            SocketAddr::V6(to) => {
                let socket = self.six.as_ref().ok_or(io::ErrorKind::Unsupported)?.get_ref();
                set(socket, libc::IPPROTO_IPV6, libc::IPV6_UNICAST_HOPS, &hops)?;
                let to = SockaddrIn6::from(SocketAddrV6::new(*to.ip(), 0, 0, 0));
                sendto(socket.as_raw_fd(), &datagram, &to, flags)?;
            }
        }
        Ok(())
    }

    /// Waits for the next datagram that begins with the mark.
    ///
    /// # Errors
    /// When a socket can no longer be used.
    pub async fn receive(&self) -> Result<Datagram, KernelError> {
        Ok(self.receive_with_destination().await?.0)
    }

    /// As [`receive`](Self::receive), with the address of this node that an IPv4 datagram was sent to.
    ///
    /// # Errors
    /// When a socket can no longer be used.
    pub async fn receive_with_destination(&self) -> Result<(Datagram, Option<Ipv4Addr>), KernelError> {
        let four = hear(&self.four, read_v4);
        let Some(six) = &self.six else { return four.await };
        tokio::select! {
            datagram = four => datagram,
            datagram = hear(six, read_v6) => datagram,
        }
    }
}

type Received = (Datagram, Option<Ipv4Addr>);

async fn hear(
    socket: &AsyncFd<OwnedFd>,
    read: fn(&OwnedFd) -> nix::Result<Option<Received>>,
) -> Result<Received, KernelError> {
    loop {
        let mut ready = socket.readable().await.map_err(KernelError::Socket)?;
        match ready.try_io(|socket| read(socket.get_ref()).map_err(Into::into)) {
            Ok(Ok(Some(datagram))) => return Ok(datagram),
            Ok(Ok(None)) | Err(_) => {}
            Ok(Err(error)) => return Err(KernelError::Socket(error)),
        }
    }
}

fn read_v4(socket: &OwnedFd) -> nix::Result<Option<Received>> {
    let mut buffer = [0; MOST];
    let (length, from) = recvfrom::<SockaddrIn>(socket.as_raw_fd(), &mut buffer)?;
    // Raw sockets deliver the IP header for IPv4 only.
    let outer = usize::from(buffer[0] & 0x0f) * 4;
    let from = from.map(|from| IpAddr::from(from.ip()));
    let mut found = from.and_then(|from| datagram(from, buffer.get(outer..length)?));
    if let Some(found) = &mut found {
        found.hops = Some(hops(buffer[8]));
    }
    let destination = Ipv4Addr::new(buffer[16], buffer[17], buffer[18], buffer[19]);
    Ok(found.map(|found| (found, Some(destination))))
}

/// Estimates the number of hops from the remaining TTL: systems start with one of a few well-known values.
fn hops(left: u8) -> u8 {
    [64, 128, 255].into_iter().find(|given| *given >= left).unwrap_or(u8::MAX) - left
}

fn read_v6(socket: &OwnedFd) -> nix::Result<Option<Received>> {
    let mut buffer = [0; MOST];
    let (length, from) = recvfrom::<SockaddrIn6>(socket.as_raw_fd(), &mut buffer)?;
    let from = from.map(|from| IpAddr::from(from.ip()));
    Ok(from.and_then(|from| Some((datagram(from, buffer.get(..length)?)?, None))))
}

fn datagram(from: IpAddr, bytes: &[u8]) -> Option<Datagram> {
    let port = |at: usize| Some(u16::from_be_bytes(bytes.get(at..at + 2)?.try_into().ok()?));
    let payload = bytes.get(HEADER..)?.to_vec();
    Some(Datagram { from: SocketAddr::new(from, port(0)?), port: port(2)?, hops: None, payload })
}

/// Attaches a classic BPF program (`linux/filter.h`) that drops every datagram without the mark.
#[allow(unsafe_code, reason = "no safe wrapper attaches a filter")]
fn only_marked(socket: &OwnedFd, shows_header: bool, mark: Mark) -> nix::Result<()> {
    let step = |code, jf, k| libc::sock_filter { code, jt: 0, jf, k };
    // Loads the first word behind the UDP header: x = 4 * ([0] & 0xf), a = [x + 8] with an IP header, else a = [8].
    let load = if shows_header { vec![step(0xb1, 0, 0), step(0x40, 0, 8)] } else { vec![step(0x20, 0, 8)] };
    // If a = mark, accept the whole datagram; else jump to the last step, which drops it.
    let rest = [step(0x15, 1, u32::from_be_bytes(mark)), step(0x06, 0, u32::MAX), step(0x06, 0, 0)];
    let mut program = [load, rest.to_vec()].concat();
    let filter = libc::sock_fprog {
        len: u16::try_from(program.len()).unwrap_or_default(),
        filter: program.as_mut_ptr(),
    };
    let length = libc::socklen_t::try_from(size_of_val(&filter)).unwrap_or_default();
    // SAFETY: the program and the structure that leads to it live until the call returns, which copies both.
    let attached = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_ATTACH_FILTER,
            std::ptr::from_ref(&filter).cast(),
            length,
        )
    };
    nix::errno::Errno::result(attached).map(drop)
}
