//! Gives each pod a receive queue of its own, so that a pod that floods the server loses only its own queries.
//!
//! The kernel drops a datagram when its socket is full, before the server could choose. So 256 sockets share the port
//! (`SO_REUSEPORT`), and a filter selects one by the last byte of the source address. That byte differs between the pods
//! of a node's /24, and they cannot forge it.
//!
//! Only the first socket outlasts the agent. When the others are closed, the kernel leads all queries to it.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;

use nix::libc::{SKF_NET_OFF, sock_filter, sock_fprog};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Socket, Type};

/// In bytes. The kernel doubles it, and has room for about 600 queries then.
const RECEIVE_BUFFER: usize = 1 << 18;

/// A program of classic BPF that returns the last byte of the source address, which is the socket's index.
const BY_SOURCE: [sock_filter; 6] = [
    load_header_byte(0),
    instruction(0x35, 2, 0x60), // jge #0x60, which is the version 6
    load_header_byte(15),
    instruction(0x16, 0, 0), // ret a
    load_header_byte(23),
    instruction(0x16, 0, 0), // ret a
];
const TO_FIRST: [sock_filter; 1] = [instruction(0x06, 0, 0)]; // ret #0

/// Opens the other sockets at the address of `first`. The calling thread must be in its network namespace.
pub(crate) fn split(first: &UdpSocket) -> io::Result<Vec<UdpSocket>> {
    setsockopt(first, sockopt::ReusePort, &true)?;
    let address = first.local_addr()?;
    let others = (1..=u8::MAX).map(|_| bind(address)).collect::<io::Result<_>>()?;
    attach(first, BY_SOURCE)?;
    Ok(others)
}

/// Leads all further queries to `first`, so that the other sockets can be emptied and closed.
pub(crate) fn merge(first: &impl AsFd) -> io::Result<()> {
    attach(first, TO_FIRST)
}

/// Only `SO_RCVBUFFORCE` may exceed `net.core.rmem_max`, and it is not allowed in a user namespace.
pub(crate) fn set_receive_buffer(socket: &Socket, bytes: usize) -> io::Result<()> {
    setsockopt(socket, sockopt::RcvBufForce, &bytes).or_else(|_| socket.set_recv_buffer_size(bytes))
}

fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM.nonblocking(), None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_port(true)?;
    set_receive_buffer(&socket, RECEIVE_BUFFER)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn attach<const N: usize>(socket: &impl AsFd, mut program: [sock_filter; N]) -> io::Result<()> {
    let program = sock_fprog { len: N.try_into().map_err(io::Error::other)?, filter: program.as_mut_ptr() };
    Ok(setsockopt(socket, sockopt::AttachReusePortCbpf, &program)?)
}

/// `ldb`, at an offset in the IP header.
const fn load_header_byte(offset: i32) -> sock_filter {
    instruction(0x30, 0, (SKF_NET_OFF + offset).cast_unsigned())
}

const fn instruction(code: u16, skip_if_true: u8, operand: u32) -> sock_filter {
    sock_filter { code, jt: skip_if_true, jf: 0, k: operand }
}
