//! Opens the TCP connection to a router. It never falls back to a connection without the password.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::time::Duration;

use socket2::{Domain, SockAddr, SockAddrStorage, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpSocket, TcpStream};

use crate::config::{Password, Peer};
use crate::failure::Failure;

/// Longer than the kernel's search for a neighbour, so that an absent router is not taken for a wrong password.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Ends a connection whose router does not read (RFC 9687), or is gone and has turned the hold timer off.
const MIN_SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// A router can then demand that we are its neighbour on the link (RFC 5082).
const HOP_LIMIT: u32 = 255;

pub(crate) async fn connect(peer: &Peer) -> Result<TcpStream, Failure> {
    let socket = if peer.address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    configure(&socket, peer)?;
    if let Some(source) = peer.source {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    if let Some(password) = &peer.password {
        sign(&socket, peer.address, password)
            .map_err(|error| Failure::PasswordUnsupported(error.to_string()))?;
    }
    Ok(tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(peer.address))
        .await
        .map_err(|_| Failure::NoAnswer)??)
}

/// The address from which [`connect`] would connect now. Connecting a UDP socket sends nothing.
pub(crate) fn source(peer: &Peer) -> Option<IpAddr> {
    peer.source.or_else(|| {
        let socket = Socket::new(Domain::for_address(peer.address), Type::DGRAM, None).ok()?;
        socket.connect(&peer.address.into()).ok()?;
        Some(socket.local_addr().ok()?.as_socket()?.ip())
    })
}

fn configure(socket: &TcpSocket, peer: &Peer) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let timeout = MIN_SEND_TIMEOUT.max(Duration::from_secs(peer.hold_time.into()));
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_user_timeout(Some(timeout))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(MIN_SEND_TIMEOUT))?;
    if peer.address.is_ipv4() { socket.set_ttl_v4(HOP_LIMIT) } else { socket.set_unicast_hops_v6(HOP_LIMIT) }
}

/// `struct tcp_md5sig` of `linux/tcp.h`.
#[repr(C)]
struct Md5Signature {
    address: SockAddrStorage,
    flags: u8,
    prefix_length: u8,
    key_length: u16,
    interface: libc::c_int,
    key: [u8; Password::MAX_LENGTH],
}

#[allow(unsafe_code, reason = "no safe wrapper sets TCP_MD5SIG")]
fn sign(socket: &TcpSocket, router: SocketAddr, Password(password): &Password) -> io::Result<()> {
    let mut key = [0; Password::MAX_LENGTH];
    key.get_mut(..password.len()).ok_or(io::ErrorKind::InvalidInput)?.copy_from_slice(password);
    let signature = Md5Signature {
        address: SockAddr::from(router).as_storage(),
        flags: 0,
        prefix_length: 0,
        key_length: u16::try_from(password.len()).map_err(io::Error::other)?,
        interface: 0,
        key,
    };
    let length = libc::socklen_t::try_from(size_of_val(&signature)).map_err(io::Error::other)?;
    let value = std::ptr::from_ref(&signature).cast();
    // SAFETY: the value lives until the call returns, and the length is its own.
    let result =
        unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_MD5SIG, value, length) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
