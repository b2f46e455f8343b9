//! Chooses ports on the user's machine. It never takes a port away from another program.

use std::io;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use tokio::net::{TcpListener, TcpSocket};

/// The ports for containers. They lie below the ephemeral ports, so that no client takes one while its engine is down.
const FOR_CONTAINERS: RangeInclusive<u16> = 26443..=26999;
/// Users who are not root cannot listen below this port.
const FIRST_UNPRIVILEGED: u16 = 1024;
/// What is added to such a port, so that 80 becomes 8080 and 443 becomes 8443.
const SHIFT: u16 = 8000;

/// Listens on a port, unless another program has it.
pub(crate) async fn listen(address: Ipv4Addr, port: u16) -> io::Result<TcpListener> {
    // macOS and Windows would let us listen on loopback while another program listens on all addresses, and we would
    // then get its connections. A socket that is only bound detects that, and raises no firewall prompt.
    let probe = TcpSocket::new_v4()?;
    // On Unix this ignores closed connections. On Windows it would also ignore the other program.
    probe.set_reuseaddr(!cfg!(windows))?;
    probe.bind((Ipv4Addr::UNSPECIFIED, port).into())?;
    drop(probe);
    TcpListener::bind((address, port)).await
}

/// Listens for a Service: on its own port if possible, and otherwise on one that is easy to guess or that it had before.
pub(crate) async fn listen_near(
    address: Ipv4Addr,
    port: u16,
    earlier: Option<u16>,
) -> io::Result<TcpListener> {
    let shifted = (port < FIRST_UNPRIVILEGED).then(|| port + SHIFT);
    for candidate in earlier.into_iter().chain([port]).chain(shifted) {
        if let Ok(listener) = listen(address, candidate).await {
            return Ok(listener);
        }
    }
    TcpListener::bind((address, 0)).await
}

/// A port that a container can publish: the `earlier` one if it is still free, and never one that is `reserved`.
pub(crate) async fn choose(address: Ipv4Addr, earlier: Option<u16>, reserved: &[u16]) -> Result<u16> {
    let mut last_error = None;
    for port in earlier.into_iter().chain(FOR_CONTAINERS).filter(|port| !reserved.contains(port)) {
        match listen(address, port).await {
            Ok(_) => return Ok(port),
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error.unwrap_or_else(|| io::ErrorKind::AddrInUse.into())).with_context(|| {
        format!("no port from {} to {} is free", FOR_CONTAINERS.start(), FOR_CONTAINERS.end())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;

    #[tokio::test]
    async fn a_taken_port_is_left_to_its_owner() {
        let owner = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
        let taken = owner.local_addr().unwrap().port();
        assert_eq!(listen(LOOPBACK, taken).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
        let other = listen_near(LOOPBACK, taken, Some(taken)).await.unwrap();
        assert_ne!(other.local_addr().unwrap().port(), taken);
    }

    #[tokio::test]
    async fn a_reserved_port_is_not_chosen() {
        let reserved: Vec<u16> = FOR_CONTAINERS.collect();
        let error = choose(LOOPBACK, Some(reserved[0]), &reserved).await.unwrap_err();
        assert_eq!(error.to_string(), "no port from 26443 to 26999 is free");
    }
}
