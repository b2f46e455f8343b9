//! Sends a TCP client a segment in the name of its server: a probe that makes the client answer, or a reset.
//!
//! The segments are routed like any other packet of the node. Their source is the address that the client has dialled,
//! so conntrack neither translates them nor creates an entry for them.

use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};

use litek8s_nft::protocol::TCP;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage, sendto, socket,
};

use super::{ACK, RST, SYN, Segment, octets};
use crate::ndp::checksum;
use crate::{InboundConnection, KernelError, Netns};

/// A raw socket for each address family. They receive nothing.
#[derive(Debug)]
pub struct SegmentSender {
    ipv4: OwnedFd,
    /// `None` on a kernel without IPv6.
    ipv6: Option<OwnedFd>,
}

impl SegmentSender {
    /// Opens the sockets inside `namespace`.
    ///
    /// # Errors
    /// When raw sockets are not allowed.
    pub fn open(namespace: &Netns) -> Result<Self, KernelError> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let open = |family| socket(family, SockType::Raw, flags, SockProtocol::Raw);
        let (ipv4, ipv6) = namespace.run(|| (open(AddressFamily::Inet), open(AddressFamily::Inet6)))?;
        Ok(Self { ipv4: ipv4.map_err(|errno| KernelError::Socket(errno.into()))?, ipv6: ipv6.ok() })
    }

    /// Makes the client send an ACK at once. That does not affect a live connection.
    ///
    /// The probe looks like a late retransmission of the server's SYN-ACK. A client answers that whatever its numbers
    /// are (RFC 5961, section 4.2), and a Linux router's conntrack lets it pass. With the client's `last` segment, the numbers
    /// also satisfy a firewall that checks the window.
    ///
    /// # Errors
    /// When there is no route to the client, a rule drops the packet, or the queue is full.
    pub fn probe(&self, connection: InboundConnection, last: Option<&Segment>) -> Result<(), KernelError> {
        let numbers = last.and_then(|last| Some((last.acknowledged?.wrapping_sub(1), last.sequence)));
        self.send(connection, SYN | ACK, numbers.unwrap_or_default())
    }

    /// Resets the connection of a client that has `acknowledged` this number, which is the only one that it accepts
    /// (RFC 5961, section 3.2).
    ///
    /// # Errors
    /// As for [`probe`](Self::probe).
    pub fn reset(&self, connection: InboundConnection, acknowledged: u32) -> Result<(), KernelError> {
        self.send(connection, RST, (acknowledged, 0))
    }

    fn send(&self, connection: InboundConnection, flags: u8, numbers: (u32, u32)) -> Result<(), KernelError> {
        let socket = if connection.client.is_ipv4() { Some(&self.ipv4) } else { self.ipv6.as_ref() };
        // A raw socket of IPv6 takes the port for a protocol.
        let client = SockaddrStorage::from(SocketAddr::new(connection.client.ip(), 0));
        let packet = packet(connection, flags, numbers);
        let sent = socket
            .ok_or(Errno::EAFNOSUPPORT)
            .and_then(|socket| sendto(socket.as_raw_fd(), &packet, &client, MsgFlags::empty()));
        sent.map(drop).map_err(|errno| KernelError::Socket(errno.into()))
    }
}

/// An IP packet for the client, with a segment without data. The kernel fills in the checksum of an IPv4 header.
fn packet(connection: InboundConnection, flags: u8, (sequence, acknowledged): (u32, u32)) -> Vec<u8> {
    const HOP_LIMIT: u8 = 64;
    /// The length of a TCP header without options.
    const LENGTH: u8 = 20;
    const WINDOW: u16 = 1024;
    let InboundConnection { client, service } = connection;
    let addresses = [octets(service.ip()), octets(client.ip())].concat();
    let before_checksum = [
        &service.port().to_be_bytes()[..],
        &client.port().to_be_bytes(),
        &sequence.to_be_bytes(),
        &acknowledged.to_be_bytes(),
        &[(LENGTH / 4) << 4, flags],
        &WINDOW.to_be_bytes(),
    ]
    .concat();
    // The pseudo-headers of both families have the same sum.
    let sum = checksum(&[&addresses, &[0, TCP, 0, LENGTH], &before_checksum]);
    let ip: &[u8] = if client.is_ipv4() {
        &[0x45, 0, 0, 20 + LENGTH, 0, 0, 0x40, 0, HOP_LIMIT, TCP, 0, 0]
    } else {
        &[0x60, 0, 0, 0, 0, LENGTH, TCP, HOP_LIMIT]
    };
    [ip, &addresses, &before_checksum, &sum.to_be_bytes(), &[0, 0]].concat()
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    #[test]
    fn a_segment_is_read_as_it_was_written_unless_it_is_cut_or_ends_its_connection() {
        for ends in [["198.51.100.1:4000", "203.0.113.10:80"], ["[2001:db8::1]:4000", "[2001:db8::10]:80"]] {
            let [client, service] = ends.map(|end| end.parse().unwrap());
            let with = |flags| packet(InboundConnection::new(client, service), flags, (u32::MAX, 77));
            let segment = Segment {
                interface: 2,
                connection: InboundConnection::new(service, client),
                acknowledged: Some(77),
                has_data: false,
                sequence: u32::MAX,
            };
            let ack = with(ACK);
            assert_eq!(parse(2, &ack), Some(segment));
            assert_eq!(parse(2, &with(SYN)), Some(Segment { acknowledged: None, ..segment }));
            // The window, the checksum and the urgent pointer are not read.
            assert!((0..ack.len() - 6).all(|length| parse(2, &ack[..length]).is_none()));
            assert!([SYN | ACK, RST, RST | ACK].iter().all(|flags| parse(2, &with(*flags)).is_none()));
        }
    }
}
