//! Broadcasts and receives the Ethernet frames of one EtherType. It needs no address on the link, and no IP firewall
//! sees its frames.

use std::os::fd::{AsRawFd, OwnedFd};

use litek8s_plan::Mac;
use nix::sys::socket::{AddressFamily, LinkAddr, SockFlag, SockType, recvfrom, socket};
use tokio::io::unix::AsyncFd;

use crate::packet::send_frame;
use crate::prober::{bind_to, hear, registered};
use crate::{KernelError, Netns};

/// In bytes: an Ethernet header, and the longest frame that is read.
const HEADER: usize = 14;
const MAX_FRAME: usize = HEADER + 1500;

/// A packet socket on all interfaces.
#[derive(Debug)]
pub struct BroadcastSocket {
    socket: AsyncFd<OwnedFd>,
    ether_type: u16,
}

/// A received frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broadcast {
    /// The index of the interface that it arrived on.
    pub interface: u32,
    /// Its source address.
    pub sender: Mac,
    /// What follows the header, with any padding.
    pub payload: Vec<u8>,
}

impl BroadcastSocket {
    /// Opens the socket inside `namespace`. Needs a tokio runtime.
    ///
    /// # Errors
    /// When raw sockets are not allowed.
    pub fn open(namespace: &Netns, ether_type: u16) -> Result<Self, KernelError> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let opened = namespace.run(|| {
            let socket = socket(AddressFamily::Packet, SockType::Raw, flags, None)?;
            bind_to(&socket, ether_type).map(|()| socket)
        })?;
        let socket = opened.map_err(|errno| KernelError::Socket(errno.into()))?;
        Ok(Self { socket: registered(socket)?, ether_type })
    }

    /// Sends one frame from `sender`, the address of the interface with this index.
    ///
    /// # Errors
    /// When the interface is down or gone, or its queue is full.
    pub fn send(&self, interface: u32, sender: Mac, payload: &[u8]) -> Result<(), KernelError> {
        let frame = [&[0xff; 6][..], &sender, &self.ether_type.to_be_bytes(), payload].concat();
        send_frame(self.socket.get_ref(), interface, &frame).map_err(KernelError::Socket)
    }

    /// Waits for the next frame. It is cancel safe.
    ///
    /// # Errors
    /// When the socket can no longer be used.
    pub async fn receive(&self) -> Result<Broadcast, KernelError> {
        hear(&self.socket, read).await
    }
}

fn read(socket: &OwnedFd) -> nix::Result<Option<Broadcast>> {
    let mut frame = [0; MAX_FRAME];
    let (length, from) = recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut frame)?;
    // A frame of a VLAN that this node is not in arrives as `PACKET_OTHERHOST`.
    Ok(from.filter(|from| from.pkttype() == libc::PACKET_BROADCAST).and_then(|from| {
        Some(Broadcast {
            interface: u32::try_from(from.ifindex()).ok()?,
            sender: from.addr()?,
            payload: frame.get(HEADER..length)?.to_vec(),
        })
    }))
}
