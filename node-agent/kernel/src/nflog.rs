//! Receives the packets that nftables rules log to a group of `nfnetlink_log`. Unlike the kernel's own log, this works
//! in every network namespace.

mod packet;

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use netlink_sys::Socket;
use tokio::io::unix::AsyncFd;

use crate::nft::register_readable;
use crate::wire::{Answer, NLM_F_ACK, NLM_F_REQUEST, Received, Writer, messages};
use crate::{KernelError, Netns};
pub use packet::LoggedPacket;

/// `NFULNL_MSG_PACKET` and `NFULNL_MSG_CONFIG` of `NFNL_SUBSYS_ULOG`.
const PACKET: u16 = 4 << 8;
const CONFIG: u16 = 4 << 8 | 1;
/// `NFULA_PAYLOAD`, `NFULA_PREFIX`
const PAYLOAD: u16 = 9;
const PREFIX: u16 = 10;
/// How many bytes of a packet are copied: the longest IPv4 header, and the ports.
const COPIED: u8 = 64;

/// The listener of one group. While there is none, the kernel discards what is logged.
#[derive(Debug)]
pub struct PacketLog {
    socket: Socket,
    readable: AsyncFd<OwnedFd>,
}

impl PacketLog {
    /// Binds `group` inside `namespace`. Needs a tokio runtime.
    ///
    /// # Errors
    /// When the kernel lacks `nfnetlink_log`, or another program has the group.
    pub fn open(namespace: &Netns, group: u16) -> Result<Self, KernelError> {
        let refused = |source| KernelError::Refused { what: format!("bind nflog group {group}"), source };
        let socket = namespace.run(|| bind(group))?.map_err(refused)?;
        let readable =
            socket.as_fd().try_clone_to_owned().and_then(register_readable).map_err(KernelError::Socket)?;
        Ok(Self { socket, readable })
    }

    /// Waits for the next packets. Those that came while the socket was full are lost. It is cancel safe.
    ///
    /// # Errors
    /// When the socket fails.
    pub async fn next(&self) -> Result<Vec<LoggedPacket>, KernelError> {
        loop {
            let mut ready = self.readable.readable().await.map_err(KernelError::Socket)?;
            let mut datagram = vec![0; 8 << 10];
            match self.socket.recv(&mut datagram, libc::MSG_DONTWAIT) {
                Ok(length) => {
                    return Ok(messages(&datagram[..length]).filter_map(|message| read(&message)).collect());
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => ready.clear_ready(),
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {}
                Err(error) => return Err(KernelError::Socket(error)),
            }
        }
    }
}

fn bind(group: u16) -> io::Result<Socket> {
    let socket = Socket::new(libc::NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    let mut request = Writer::default();
    request.message(CONFIG, NLM_F_REQUEST | NLM_F_ACK, 1, (0, group), |writer| {
        // `NFULA_CFG_CMD`: bind. `NFULA_CFG_MODE`: copy the packet. `NFULA_CFG_QTHRESH`: send each at once.
        writer.put(1, &[1]);
        writer.put(2, &[0, 0, 0, COPIED, 2, 0]);
        writer.be32(5, 1);
    });
    socket.send_to(&request.bytes, &netlink_sys::SocketAddr::new(0, 0), 0)?;
    // The kernel answers within `send`. Packets may be queued before its answer.
    loop {
        let mut datagram = vec![0; 8 << 10];
        let length = socket.recv(&mut datagram, libc::MSG_DONTWAIT)?;
        if let Some(answer) = messages(&datagram[..length]).find_map(|message| Answer::of(&message)) {
            return if answer.errno == 0 { Ok(socket) } else { Err(answer.error()) };
        }
    }
}

fn read(message: &Received<'_>) -> Option<LoggedPacket> {
    let attributes = (message.kind == PACKET).then(|| message.attributes())?;
    packet::parse(attributes.string(PREFIX)?, attributes.get(PAYLOAD)?)
}
