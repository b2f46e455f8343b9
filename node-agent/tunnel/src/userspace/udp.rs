//! The WireGuard library's UDP socket, with segmentation offload: datagrams of one size to one peer are one `sendmsg`.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use gotatun::packet::Packet;
use gotatun::udp::socket::{UdpSocket, UdpSocketFactory};
use gotatun::udp::{UdpSend, UdpTransportFactory, UdpTransportFactoryParams};
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrStorage, sendmsg};
use tokio::io::Interest;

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

type Datagram = (Packet, SocketAddr);

/// Binds [`GsoSocket`]s. The library's socket receives, with UDP GRO.
pub(super) struct GsoSocketFactory;

impl UdpTransportFactory for GsoSocketFactory {
    type Send = GsoSocket;
    type Recv = UdpSocket;

    async fn bind(&mut self, params: &UdpTransportFactoryParams) -> io::Result<(GsoSocket, UdpSocket)> {
        let mut factory = UdpSocketFactory { recv_buffer_size: Some(BUFFER), send_buffer_size: Some(BUFFER) };
        let (send, receive) = factory.bind(params).await?;
        Ok((GsoSocket(send), receive))
    }
}

/// The sending side of the socket.
#[derive(Clone)]
pub(super) struct GsoSocket(UdpSocket);

impl UdpSend for GsoSocket {
    type SendManyBuf = ();

    async fn send_to(&self, packet: Packet, destination: SocketAddr) -> io::Result<()> {
        self.0.send_to(packet, destination).await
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
                    result = result.and(self.0.socket().send_to(packet, *destination).await.map(drop));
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
        let (socket, destination) = (self.0.socket(), SockaddrStorage::from(*destination));
        let send = || {
            let segment = [ControlMessage::UdpGsoSegments(&size)];
            sendmsg(socket.as_raw_fd(), &slices, &segment, MsgFlags::MSG_DONTWAIT, Some(&destination))?;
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
