//! The sockets of multicast DNS on one link.
//!
//! They are bound to the group's address, so they never take a unicast packet that is meant for Avahi on the node.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::task::Poll;

use socket2::{Domain, InterfaceIndexOrAddress, Socket, Type};
use tokio::io::ReadBuf;
use tokio::net::UdpSocket;

use super::responder::PORT;

const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
/// RFC 6762, section 11.
const HOP_LIMIT: u32 = 255;

/// A socket for each address family that works on the link, with the address of its group.
pub(super) struct Sockets(Vec<(UdpSocket, SocketAddr)>);

impl Sockets {
    /// Fails if IPv4 cannot be used. IPv6 may be turned off.
    pub(super) fn open(interface: &str, index: u32) -> io::Result<Self> {
        let ipv4 = join(interface, index, (GROUP_V4, PORT).into())?;
        let ipv6 = join(interface, index, SocketAddrV6::new(GROUP_V6, PORT, 0, index).into());
        let ipv6 = ipv6.inspect_err(|error| tracing::debug!(interface, %error, "no multicast DNS over IPv6"));
        Ok(Self(std::iter::once(ipv4).chain(ipv6).collect()))
    }

    /// Waits for a packet, and returns its length and its sender. Cancel-safe.
    pub(super) async fn receive(&mut self, packet: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        // A flood in one family must not starve the other.
        self.0.reverse();
        std::future::poll_fn(|context| {
            for (socket, _) in &self.0 {
                let mut buffer = ReadBuf::new(packet);
                if let Poll::Ready(sender) = socket.poll_recv_from(context, &mut buffer) {
                    return Poll::Ready(sender.map(|sender| (buffer.filled().len(), sender)));
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Sends a packet to `receiver`, or else to both groups. A packet that cannot be sent counts as lost: its receivers ask
    /// again.
    pub(super) async fn send(&self, packet: &[u8], receiver: Option<SocketAddr>) {
        for (socket, group) in &self.0 {
            let destination = receiver.unwrap_or(*group);
            if destination.is_ipv4() == group.is_ipv4()
                && let Err(error) = socket.send_to(packet, destination).await
            {
                tracing::debug!(%destination, %error, "a packet of multicast DNS was not sent");
            }
        }
    }
}

fn join(interface: &str, index: u32, group: SocketAddr) -> io::Result<(UdpSocket, SocketAddr)> {
    let socket = Socket::new(Domain::for_address(group), Type::DGRAM, None)?;
    socket.set_nonblocking(true)?;
    socket.set_reuse_address(true)?;
    socket.bind_device(Some(interface.as_bytes()))?;
    socket.bind(&group.into())?;
    match group.ip() {
        IpAddr::V4(group) => {
            socket.set_ttl_v4(HOP_LIMIT)?;
            socket.set_multicast_ttl_v4(HOP_LIMIT)?;
            socket.join_multicast_v4_n(&group, &InterfaceIndexOrAddress::Index(index))?;
        }
        IpAddr::V6(group) => {
            socket.set_unicast_hops_v6(HOP_LIMIT)?;
            socket.set_multicast_hops_v6(HOP_LIMIT)?;
            socket.join_multicast_v6(&group, index)?;
        }
    }
    Ok((UdpSocket::from_std(socket.into())?, group))
}
