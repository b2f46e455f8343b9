//! The program at the other end of a connection on loopback: whose it is, and where it wants to go by SOCKS 5 (RFC 1928).

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The kernel's list is not read at one moment, and can skip a socket when others close.
const READS: usize = 3;
/// The state of a socket that a process still holds. The list gives a closed one to root.
const ESTABLISHED: &str = "01";

const VERSION: u8 = 5;
const NO_AUTHENTICATION: u8 = 0;
const CONNECT: u8 = 1;
const IPV4: u8 = 1;
const NAME: u8 = 3;
const IPV6: u8 = 4;
const SUCCEEDED: u8 = 0;
const HOST_UNREACHABLE: u8 = 4;

/// Fails unless the client runs as this process's user. ssh can send no password to a proxy.
pub(super) async fn check_user(stream: &TcpStream) -> io::Result<()> {
    let (client, server, own) =
        (stream.peer_addr()?, stream.local_addr()?, rustix::process::geteuid().as_raw());
    for _ in 0..READS {
        if owner(&tokio::fs::read_to_string("/proc/thread-self/net/tcp").await?, client, server) == Some(own)
        {
            return Ok(());
        }
    }
    Err(io::Error::new(ErrorKind::PermissionDenied, "the connection is from another user"))
}

/// The user of a socket in `table`, which has the format of `tcp4_seq_show`.
fn owner(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    let listed = |address| match address {
        SocketAddr::V4(it) => Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(it.ip().octets()), it.port())),
        SocketAddr::V6(_) => None,
    };
    let socket = format!(" {} {} {ESTABLISHED} ", listed(local)?, listed(remote)?);
    table.lines().find(|line| line.contains(&socket))?.split_whitespace().nth(7)?.parse().ok()
}

/// Reads the host and the port that a client asks for. [`reply`] must follow.
pub(super) async fn destination(stream: &mut TcpStream) -> io::Result<(String, u16)> {
    let unsupported =
        || io::Error::new(ErrorKind::InvalidData, "the client does not ask for a connection by SOCKS 5");
    if read(stream).await? != [VERSION] || !read_counted(stream).await?.contains(&NO_AUTHENTICATION) {
        return Err(unsupported());
    }
    stream.write_all(&[VERSION, NO_AUTHENTICATION]).await?;
    let host = match read(stream).await? {
        [VERSION, CONNECT, _, IPV4] => Ipv4Addr::from(read::<4>(stream).await?).to_string(),
        [VERSION, CONNECT, _, IPV6] => Ipv6Addr::from(read::<16>(stream).await?).to_string(),
        [VERSION, CONNECT, _, NAME] => String::from_utf8_lossy(&read_counted(stream).await?).into_owned(),
        _ => return Err(unsupported()),
    };
    Ok((host, stream.read_u16().await?))
}

pub(super) async fn reply(stream: &mut TcpStream, is_connected: bool) -> io::Result<()> {
    let result = if is_connected { SUCCEEDED } else { HOST_UNREACHABLE };
    stream.write_all(&[VERSION, result, 0, IPV4, 0, 0, 0, 0, 0, 0]).await
}

async fn read<const LENGTH: usize>(stream: &mut TcpStream) -> io::Result<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    stream.read_exact(&mut bytes).await.map(|_| bytes)
}

/// Reads a byte with a length, and then so many bytes.
async fn read_counted(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut bytes).await.map(|_| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_is_that_of_the_clients_open_socket() {
        // This address is the same in either byte order.
        let address = |port| SocketAddr::from(([127, 0, 0, 127], port));
        let table = "0: 7F00007F:0009 7F00007F:000A 01 00000000:00000000 00:00000000 00000000     0 0 71\n\
                     1: 7F00007F:000A 7F00007F:0009 01 00000000:00000000 00:00000000 00000000  1000 0 72\n\
                     2: 7F00007F:000B 7F00007F:0009 05 00000000:00000000 03:00000100 00000000     0 0 0";
        assert_eq!(
            [10, 11, 12].map(|port| owner(table, address(port), address(9))),
            [Some(1000), None, None]
        );
    }
}
