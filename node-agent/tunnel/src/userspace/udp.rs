//! The WireGuard library's UDP socket, with segmentation offload: datagrams of one size to one peer are one `sendmsg`.
//! Replies leave from the address that the peer has written to.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;

use gotatun::packet::{Packet, PacketBufPool};
use gotatun::udp::socket::{UdpSocket, UdpSocketFactory};
use gotatun::udp::{UdpRecv, UdpSend, UdpTransportFactory, UdpTransportFactoryParams};
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
};
use tokio::io::Interest;

use super::sources::Sources;

/// The size of the socket's buffers in bytes. The kernel limits it to `net.core.rmem_max`.
const BUFFER: usize = 4 << 20;
/// How many queued datagrams are taken at once.
const BATCH: usize = 256;
/// Fewer datagrams are no bulk transfer, and are sent one by one.
const MIN_SEGMENTS: usize = 4;
/// The kernel's `UDP_MAX_SEGMENTS` before Linux 6.9.
const MAX_SEGMENTS: usize = 64;
/// The largest UDP payload in an IPv4 packet.
const MAX_PAYLOAD: usize = 65_507;
/// The size of the buffer for what the kernel has coalesced (UDP GRO).
const MAX_RECEIVED: usize = 1 << 16;
/// The first bytes of a handshake initiation.
const INITIATION: [u8; 4] = [1, 0, 0, 0];

type Datagram = (Packet, SocketAddr);

/// Binds [`GsoSocket`]s.
pub(super) struct GsoSocketFactory;

impl UdpTransportFactory for GsoSocketFactory {
    type Send = GsoSocket;
    type Recv = GroSocket;

    async fn bind(&mut self, params: &UdpTransportFactoryParams) -> io::Result<(GsoSocket, GroSocket)> {
        let mut factory = UdpSocketFactory { recv_buffer_size: Some(BUFFER), send_buffer_size: Some(BUFFER) };
        let (socket, _) = factory.bind(params).await?;
        // A socket for both families reports IPv4 addresses as mapped ones.
        if socket.local_addr()?.is_ipv6() {
            setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
        } else {
            setsockopt(&socket, Ipv4PacketInfo, &true)?;
        }
        let sender = GsoSocket(socket, Sources::default());
        Ok((sender.clone(), GroSocket { shared: sender, buffer: vec![0; MAX_RECEIVED], waiting: Vec::new() }))
    }
}

/// The receiving side of the socket.
pub(super) struct GroSocket {
    shared: GsoSocket,
    buffer: Vec<u8>,
    /// What [`UdpRecv::recv_from`] has received and not returned yet, the oldest last.
    waiting: Vec<Datagram>,
}

impl UdpRecv for GroSocket {
    type RecvManyBuf = ();

    async fn recv_from(&mut self, pool: &mut PacketBufPool) -> io::Result<Datagram> {
        loop {
            if let Some(datagram) = self.waiting.pop() {
                return Ok(datagram);
            }
            let mut received = Vec::new();
            self.recv_many_from(&mut (), pool, &mut received).await?;
            self.waiting.extend(received.into_iter().rev());
        }
    }

    async fn recv_many_from(
        &mut self,
        (): &mut (),
        pool: &mut PacketBufPool,
        all: &mut Vec<Datagram>,
    ) -> io::Result<()> {
        let (GsoSocket(socket, sources), buffer) = (&self.shared, &mut self.buffer);
        let socket = socket.socket();
        socket.async_io(Interest::READABLE, || receive(socket, sources, buffer, pool, all)).await?;
        for _ in 1..BATCH {
            let is_full = all.len() >= BATCH;
            if is_full
                || socket.try_io(Interest::READABLE, || receive(socket, sources, buffer, pool, all)).is_err()
            {
                break;
            }
        }
        Ok(())
    }
}

/// Adds the datagrams of one `recvmsg` to `all`. Does not wait.
fn receive(
    socket: &impl AsRawFd,
    sources: &Sources,
    buffer: &mut [u8],
    pool: &PacketBufPool,
    all: &mut Vec<Datagram>,
) -> io::Result<()> {
    let (mut data, mut control) = ([IoSliceMut::new(buffer)], nix::cmsg_space!(i32, in6_pktinfo));
    let message = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut data,
        Some(&mut control),
        MsgFlags::MSG_DONTWAIT,
    )?;
    let (length, mut size, mut local) = (message.bytes, message.bytes, None);
    for control in message.cmsgs()? {
        if let ControlMessageOwned::UdpGroSegments(segment) = control {
            size = usize::try_from(segment).unwrap_or(length);
        } else if let ControlMessageOwned::Ipv6PacketInfo(info) = control {
            local = Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).to_canonical());
        } else if let ControlMessageOwned::Ipv4PacketInfo(info) = control {
            local = Some(Ipv4Addr::from_bits(u32::from_be(info.ipi_addr.s_addr)).into());
        }
    }
    let peer = message.address.and_then(|address| {
        let six = address.as_sockaddr_in6().map(|six| SocketAddr::from(*six));
        six.or_else(|| address.as_sockaddr_in().map(|four| SocketAddr::from(*four)))
    });
    let Some(mut peer) = peer else { return Ok(()) };
    peer.set_ip(peer.ip().to_canonical());
    local.into_iter().for_each(|local| sources.record(peer, local));
    for segment in buffer[..length].chunks(size.max(1)) {
        let mut packet = pool.get();
        packet.buf_mut().clear();
        packet.buf_mut().extend_from_slice(segment);
        all.push((packet, peer));
    }
    Ok(())
}

/// The sending side of the socket.
#[derive(Clone)]
pub(super) struct GsoSocket(UdpSocket, Sources);

impl UdpSend for GsoSocket {
    type SendManyBuf = ();

    async fn send_to(&self, packet: Packet, destination: SocketAddr) -> io::Result<()> {
        self.send_one(&packet, destination).await
    }

    fn max_number_of_packets_to_send(&self) -> usize {
        BATCH
    }

    async fn send_many_to(&self, (): &mut (), datagrams: &mut Vec<Datagram>) -> io::Result<()> {
        let mut result = Ok(());
        let mut rest = datagrams.as_slice();
        while !rest.is_empty() {
            let (run, following) = rest.split_at(run_len(rest));
            // The kernel refuses to segment for a path with a smaller MTU, and old kernels for a device without checksum
            // offload. Single datagrams get through there. A peer without a route does not hold up the others.
            if run.len() < MIN_SEGMENTS || self.send_segments(run).await.is_err() {
                for (packet, destination) in run {
                    result = result.and(self.send_one(packet, *destination).await);
                }
            }
            rest = following;
        }
        datagrams.clear();
        result
    }

    fn local_addr(&self) -> io::Result<Option<SocketAddr>> {
        self.0.local_addr().map(Some)
    }

    fn set_fwmark(&self, mark: u32) -> io::Result<()> {
        self.0.set_fwmark(mark)
    }
}

impl GsoSocket {
    async fn send_segments(&self, run: &[Datagram]) -> io::Result<()> {
        let Some((first, destination)) = run.first() else { return Ok(()) };
        let size = u16::try_from(first.len()).map_err(io::Error::other)?;
        let slices: Vec<_> = run.iter().map(|(packet, _)| IoSlice::new(packet)).collect();
        self.send(&slices, Some(size), *destination).await
    }

    async fn send_one(&self, packet: &[u8], destination: SocketAddr) -> io::Result<()> {
        // The path of the remembered address may have failed, so a new session starts with the routing table's.
        if packet.starts_with(&INITIATION) {
            self.1.forget(destination);
        }
        let data = [IoSlice::new(packet)];
        match self.send(&data, None, destination).await {
            // The machine may have lost that address.
            Err(_) if self.1.get(destination).is_some() => {
                self.1.forget(destination);
                self.send(&data, None, destination).await
            }
            result => result,
        }
    }

    async fn send(
        &self,
        data: &[IoSlice<'_>],
        segment: Option<u16>,
        destination: SocketAddr,
    ) -> io::Result<()> {
        let (four, six) = match self.1.get(destination) {
            Some(IpAddr::V4(source)) => {
                let source = in_addr { s_addr: source.to_bits().to_be() };
                (Some(in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: source }), None)
            }
            Some(IpAddr::V6(source)) => (
                None,
                Some(in6_pktinfo { ipi6_addr: in6_addr { s6_addr: source.octets() }, ipi6_ifindex: 0 }),
            ),
            None => (None, None),
        };
        let (socket, destination) = (self.0.socket(), SockaddrStorage::from(destination));
        let send = || {
            let source = four
                .iter()
                .map(ControlMessage::Ipv4PacketInfo)
                .chain(six.iter().map(ControlMessage::Ipv6PacketInfo));
            let control: Vec<_> = source.chain(segment.iter().map(ControlMessage::UdpGsoSegments)).collect();
            sendmsg(socket.as_raw_fd(), data, &control, MsgFlags::MSG_DONTWAIT, Some(&destination))?;
            Ok(())
        };
        socket.async_io(Interest::WRITABLE, send).await
    }
}

/// How many datagrams at the start can be sent as one: they have one destination and one size.
///
/// The kernel would take a shorter one at the end. But virtual links carry a run unsegmented, and drop all of it if its
/// first datagram is too large, so the mesh's smaller MTU probe would be lost with the larger one.
fn run_len(datagrams: &[Datagram]) -> usize {
    let Some((first, destination)) = datagrams.first() else { return 0 };
    let limit = (MAX_PAYLOAD / first.len().max(1)).clamp(1, MAX_SEGMENTS);
    let is_like_first = |(packet, to): &&Datagram| packet.len() == first.len() && to == destination;
    datagrams.iter().take(limit).take_while(is_like_first).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(datagrams: &[(usize, u16)]) -> usize {
        let datagram = |&(size, port): &(usize, u16)| {
            (Packet::copy_from(vec![0_u8; size].as_slice()), SocketAddr::from(([192, 0, 2, 1], port)))
        };
        run_len(&datagrams.iter().map(datagram).collect::<Vec<_>>())
    }

    #[tokio::test]
    async fn a_reply_leaves_from_the_address_that_was_written_to() {
        let params = UdpTransportFactoryParams { addr: None, port: 0, fwmark: None };
        let (sender, mut receiver) = GsoSocketFactory.bind(&params).await.unwrap();
        let port = sender.local_addr().unwrap().unwrap().port();
        let (phone, mut pool) =
            (tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap(), PacketBufPool::new(4));
        for address in [[127, 0, 0, 77], [127, 0, 0, 1]] {
            let written_to = SocketAddr::from((address, port));
            phone.send_to(b"ping", written_to).await.unwrap();
            let (packet, peer) = receiver.recv_from(&mut pool).await.unwrap();
            assert_eq!((&packet[..], peer), (&b"ping"[..], phone.local_addr().unwrap()));
            sender.send_to(packet, peer).await.unwrap();
            assert_eq!(phone.recv_from(&mut [0; 8]).await.unwrap(), (4, written_to));
        }
    }

    #[test]
    fn a_run_ends_at_another_peer_or_size() {
        assert_eq!(run(&[(1400, 1), (1400, 1), (1400, 2)]), 2);
        assert_eq!(run(&[(96, 1), (1400, 1)]), 1);
        assert_eq!(run(&[(1400, 1), (96, 1), (96, 1)]), 1);
    }

    #[test]
    fn a_run_keeps_to_the_limits_of_the_kernel() {
        assert_eq!(run(&[(96, 1); 100]), MAX_SEGMENTS);
        assert_eq!(run(&[(1452, 1); 100]), 45);
    }
}
