//! The two sockets and their network namespace. They listen on all addresses there, so they outlast a change of the
//! Service's address, and another process can hold them while no agent runs.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};

use anyhow::Context;
use litek8s_kernel::Netns;
use nix::errno::Errno;
use socket2::{Domain, Socket, Type};

use crate::queues;

pub(crate) const PORT: u16 = 53;
/// In bytes. The kernel doubles it, and has room for about 2,500 queries that wait for the next agent.
const RECEIVE_BUFFER: usize = 1 << 20;
const BACKLOG: i32 = 1024;

#[derive(Debug)]
pub(crate) struct Sockets {
    pub(crate) namespace: Netns,
    pub(crate) udp: UdpSocket,
    pub(crate) tcp: TcpListener,
}

impl Sockets {
    /// Takes over the [`descriptors`](Self::descriptors) of an earlier agent, or makes new sockets.
    pub(crate) fn open(inherited: Vec<OwnedFd>) -> anyhow::Result<Self> {
        if let Ok([namespace, udp, tcp]) = <[OwnedFd; 3]>::try_from(inherited) {
            return Ok(Self { namespace: Netns::from(namespace), udp: udp.into(), tcp: tcp.into() });
        }
        let namespace =
            Netns::unnamed().context("failed to create a network namespace (CAP_SYS_ADMIN is needed)")?;
        let (udp, tcp) = namespace.run(listen)?.context("failed to open the DNS sockets")?;
        Ok(Self { namespace, udp, tcp })
    }

    pub(crate) fn descriptors(&self) -> io::Result<Vec<OwnedFd>> {
        [self.namespace.as_fd(), self.udp.as_fd(), self.tcp.as_fd()]
            .iter()
            .map(|fd| fd.try_clone_to_owned())
            .collect()
    }
}

fn listen() -> io::Result<(UdpSocket, TcpListener)> {
    let (udp, tcp) = (bind(Type::DGRAM)?, bind(Type::STREAM)?);
    queues::set_receive_buffer(&udp, RECEIVE_BUFFER)?;
    tcp.listen(BACKLOG)?;
    Ok((udp.into(), tcp.into()))
}

/// For both families, if the kernel has IPv6.
fn bind(type_: Type) -> io::Result<Socket> {
    let (socket, address) = match Socket::new(Domain::IPV6, type_, None) {
        Ok(socket) => {
            socket.set_only_v6(false)?;
            (socket, SocketAddr::from((Ipv6Addr::UNSPECIFIED, PORT)))
        }
        Err(error) if error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32) => {
            (Socket::new(Domain::IPV4, type_, None)?, SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)))
        }
        Err(error) => return Err(error),
    };
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}
