//! Carries WireGuard's datagrams on an upgraded connection to the API server, for a node whose network blocks UDP.
//!
//! ```text
//! node's WireGuard ◄─ UDP on loopback ─► agent ◄─ TLS ─► API server ◄─ UDP on loopback ─► server's WireGuard
//! ```
//!
//! The agent upgrades the [path of its streams](super::path) to [`PROTOCOL`], on a connection of its own. Both ends then
//! send frames: the size of each datagram and the size of all, as 16-bit numbers, followed by the datagrams. The last
//! datagram of a frame may be shorter. This is the form in which Linux passes batches (`UDP_GRO` and `UDP_SEGMENT`).
//!
//! The only queue is the UDP socket's receive buffer. When the connection is slower than the sender, the kernel drops
//! datagrams there, as a router would.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::sys::socket::sockopt::UdpGroSegment;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg, setsockopt};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, Interest};
use tokio::net::UdpSocket;
use tokio::time::Instant;

/// The protocol to which the connection is upgraded.
pub const PROTOCOL: &str = "litek8s-wireguard.v1";
/// The response header with the name of the Node whose WireGuard device is at the server's end.
pub const NODE_HEADER: &str = "litek8s-node";

const HEADER: usize = 4;
const MAX_PAYLOAD: usize = u16::MAX as usize;
/// Waiting datagrams are added to a write until it has this many bytes.
const BATCH: usize = 64 * 1024;
/// The requested size of the socket's receive buffer. The kernel limits it to `net.core.rmem_max`.
const QUEUE: usize = 1 << 20;
/// The datagrams that have queued up behind a write that took this long are dropped, so that a slow connection does not
/// add seconds of delay to every packet.
const MAX_DELAY: Duration = Duration::from_millis(500);
/// Bounds the dropping, for a sender that is as fast.
const MAX_DROPPED: usize = 4096;

/// A loopback socket that stands for the remote peer towards the local WireGuard device.
#[derive(Debug)]
pub struct LoopbackPeer(UdpSocket);

impl LoopbackPeer {
    /// Opens a socket that exchanges datagrams only with this port of the machine.
    ///
    /// # Errors
    /// When the process cannot open a socket.
    pub async fn open(wireguard_port: u16) -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        socket.connect((Ipv4Addr::LOCALHOST, wireguard_port)).await?;
        SockRef::from(&socket).set_recv_buffer_size(QUEUE)?;
        // Without it, datagrams arrive one by one.
        let _ = setsockopt(&socket, UdpGroSegment, &true);
        Ok(Self(socket))
    }

    /// The endpoint at which WireGuard reaches the remote peer.
    ///
    /// # Errors
    /// When the kernel does not tell.
    pub fn endpoint(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Passes datagrams in both directions, and returns the error that has ended the connection.
    pub async fn carry(&self, connection: impl AsyncRead + AsyncWrite) -> io::Error {
        let (reader, writer) = tokio::io::split(connection);
        let Err(error) = tokio::select! {
            ended = self.deliver(BufReader::with_capacity(BATCH, reader)) => ended,
            ended = self.forward(writer) => ended,
        };
        error
    }

    async fn deliver(&self, mut reader: impl AsyncRead + Unpin) -> io::Result<std::convert::Infallible> {
        let mut buffer = vec![0; MAX_PAYLOAD];
        loop {
            let (size, length) = (reader.read_u16().await?, reader.read_u16().await?);
            let datagrams = &mut buffer[..length.into()];
            reader.read_exact(datagrams).await?;
            if size == 0 || !datagrams.chunks(size.into()).all(is_wireguard) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame does not contain WireGuard"));
            }
            // A datagram that cannot be sent is lost, as on any other path.
            if length <= size || self.send_batch(datagrams, size).is_err() {
                for datagram in datagrams.chunks(size.into()) {
                    let _ = self.0.send(datagram).await;
                }
            }
        }
    }

    fn send_batch(&self, datagrams: &[u8], size: u16) -> nix::Result<usize> {
        let (data, control) = ([IoSlice::new(datagrams)], [ControlMessage::UdpGsoSegments(&size)]);
        sendmsg::<()>(self.0.as_raw_fd(), &data, &control, MsgFlags::MSG_DONTWAIT, None)
    }

    async fn forward(&self, mut writer: impl AsyncWrite + Unpin) -> io::Result<std::convert::Infallible> {
        let mut buffer = vec![0; BATCH + HEADER + MAX_PAYLOAD];
        // Datagrams from before this connection are outdated.
        self.drop_queued(&mut buffer);
        loop {
            self.0.readable().await?;
            let mut length = 0;
            while length < BATCH
                && let Ok(added) = self.receive_frame(&mut buffer[length..])
            {
                length += added;
            }
            let begun = Instant::now();
            writer.write_all(&buffer[..length]).await?;
            writer.flush().await?;
            if begun.elapsed() > MAX_DELAY {
                self.drop_queued(&mut buffer);
            }
        }
    }

    fn drop_queued(&self, buffer: &mut [u8]) {
        for _ in 0..MAX_DROPPED {
            if self.receive_frame(buffer).is_err() {
                break;
            }
        }
    }

    /// Writes one frame with waiting datagrams, and returns its length. Does not wait.
    fn receive_frame(&self, frame: &mut [u8]) -> io::Result<usize> {
        let (header, payload) = frame.split_at_mut(HEADER);
        let (length, size) = self.0.try_io(Interest::READABLE, || {
            let (mut data, mut control) =
                ([IoSliceMut::new(&mut payload[..MAX_PAYLOAD])], nix::cmsg_space!(i32));
            let message =
                recvmsg::<()>(self.0.as_raw_fd(), &mut data, Some(&mut control), MsgFlags::MSG_DONTWAIT)?;
            let size = message.cmsgs()?.find_map(|message| {
                if let ControlMessageOwned::UdpGroSegments(size) = message {
                    u16::try_from(size).ok()
                } else {
                    None
                }
            });
            Ok((message.bytes, size))
        })?;
        // The agent's NAT discovery also sends from WireGuard's port.
        if !is_wireguard(&payload[..length]) {
            return Ok(0);
        }
        let total = u16::try_from(length).map_err(io::Error::other)?;
        header[..2].copy_from_slice(&size.unwrap_or(total).to_be_bytes());
        header[2..].copy_from_slice(&total.to_be_bytes());
        Ok(HEADER + length)
    }
}

/// Whether a datagram begins with one of WireGuard's four message types.
fn is_wireguard(datagram: &[u8]) -> bool {
    matches!(datagram, [1..=4, 0, 0, 0, ..])
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::timeout;

    use super::*;

    const GUARD: Duration = Duration::from_secs(60);

    /// A socket in the place of a WireGuard device, and the peer that it talks to.
    async fn device() -> (UdpSocket, LoopbackPeer) {
        let device = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let peer = LoopbackPeer::open(device.local_addr().unwrap().port()).await.unwrap();
        device.connect(peer.endpoint().unwrap()).await.unwrap();
        (device, peer)
    }

    fn datagram(size: usize, fill: u8) -> Vec<u8> {
        [vec![4, 0, 0, 0], vec![fill; size - 4]].concat()
    }

    #[tokio::test]
    async fn single_datagrams_and_batches_keep_their_boundaries() {
        let ((sender, near), (receiver, far)) = (device().await, device().await);
        let (one, other) = duplex(1000);
        let exchange = async {
            let batch = [datagram(1400, 1), datagram(1400, 2), datagram(100, 3)];
            let (bytes, control) = (batch.concat(), [ControlMessage::UdpGsoSegments(&1400)]);
            sendmsg::<()>(sender.as_raw_fd(), &[IoSlice::new(&bytes)], &control, MsgFlags::empty(), None)
                .unwrap();
            sender.send(b"lk8s is not passed on").await.unwrap();
            sender.send(&datagram(32, 4)).await.unwrap();
            let mut buffer = [0; 4000];
            for expected in batch.into_iter().chain([datagram(32, 4)]) {
                let length = receiver.recv(&mut buffer).await.unwrap();
                assert_eq!(buffer[..length], expected);
            }
        };
        tokio::select! {
            biased;
            error = near.carry(one) => panic!("{error}"),
            error = far.carry(other) => panic!("{error}"),
            done = timeout(GUARD, async { tokio::task::yield_now().await; exchange.await }) => done.unwrap(),
        }
    }

    #[tokio::test]
    async fn a_frame_with_anything_else_ends_the_connection() {
        for frame in [&b"\0\x04\0\x08\x04\0\0\0ping"[..], b"\0\0\0\x04\x04\0\0\0"] {
            let ((device, peer), (mut remote, local)) = (device().await, duplex(1000));
            remote.write_all(frame).await.unwrap();
            assert_eq!(timeout(GUARD, peer.carry(local)).await.unwrap().kind(), io::ErrorKind::InvalidData);
            assert!(device.try_recv(&mut [0; 100]).is_err());
        }
    }

    #[tokio::test]
    async fn datagrams_for_a_peer_that_does_not_read_are_dropped() {
        const SENT: usize = 20_000;
        let ((device, peer), (mut remote, local)) = (device().await, duplex(1000));
        let exchange = async {
            for _ in 0..SENT {
                device.send(&datagram(1400, 0)).await.unwrap();
                tokio::task::yield_now().await;
            }
            let (mut received, mut buffer) = (0, [0; 1000]);
            while let Ok(length) = timeout(MAX_DELAY, remote.read(&mut buffer)).await {
                received += length.unwrap();
            }
            received
        };
        tokio::select! {
            error = peer.carry(local) => panic!("{error}"),
            received = exchange => assert!((1..3 * QUEUE).contains(&received), "{received} bytes were kept"),
        }
    }
}
