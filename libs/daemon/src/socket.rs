//! Listening sockets, and the TCP options of connections.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

use crate::platform::tcp;

/// The length of the accept queue of the kernel.
const BACKLOG: i32 = 1024;
/// TCP keepalive: the idle time before the first probe, the interval of probes, and how many may stay unanswered.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(30), Duration::from_secs(10), 3);
/// `TCP_USER_TIMEOUT`: how long sent data may stay unacknowledged. The connection of a client that vanished ends within
/// this time.
const USER_TIMEOUT: Duration = Duration::from_secs(30);
/// `TCP_NOTSENT_LOWAT`: the bytes that the kernel queues beyond those in flight.
const MAX_UNSENT: u32 = 256 << 10;

/// Listens on `address`, even while connections of a previous process linger (`SO_REUSEADDR`).
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    listen(Socket::new(Domain::for_address(address), Type::STREAM, None)?, address)
}

/// Like [`bind`], for an address that the machine has only at times (`IP_FREEBIND`).
#[cfg(target_os = "linux")]
pub fn bind_nonlocal(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    match address {
        SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) => socket.set_freebind_v6(true)?,
    }
    listen(socket, address)
}

fn listen(socket: Socket, address: SocketAddr) -> io::Result<TcpListener> {
    tcp::allow_rebinding(&socket)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    TcpListener::from_std(socket.into())
}

/// TCP keepalive between servers, where a dead peer must be noticed before its leases expire.
const PEER_KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(2), Duration::from_secs(1), 3);
const PEER_USER_TIMEOUT: Duration = Duration::from_secs(5);

/// Sets the options of a connection to a client or backend: small writes leave at once, and dead peers are noticed.
pub fn tune(stream: &TcpStream) -> io::Result<()> {
    set(stream, KEEPALIVE, USER_TIMEOUT)
}

/// Like [`tune`], and keeps a client that does not read from filling the kernel's send buffer of several MiB.
pub fn tune_client(stream: &TcpStream) -> io::Result<()> {
    tune(stream)?;
    limit_unsent(stream)
}

/// Keeps the kernel's queue short, in which a small message waits behind a long one.
pub fn limit_unsent(stream: &TcpStream) -> io::Result<()> {
    tcp::limit_unsent(stream, MAX_UNSENT)
}

/// Sets the same options for a connection between two servers, with shorter times.
pub fn tune_peer(stream: &TcpStream) -> io::Result<()> {
    set(stream, PEER_KEEPALIVE, PEER_USER_TIMEOUT)
}

fn set(stream: &TcpStream, keepalive: (Duration, Duration, u32), user_timeout: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (idle, interval, retries) = keepalive;
    tcp::set_keepalive(stream, idle, interval, retries)?;
    tcp::set_user_timeout(stream, user_timeout)
}
