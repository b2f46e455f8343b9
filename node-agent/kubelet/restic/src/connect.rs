//! Connects to the server of a repository. The kernel's errors tell a refusal, which is reported at once, from a silence, which
//! is waited for because a NAS may be asleep. restic would retry both for minutes, and for S3 without printing anything.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use litek8s_http::Proxies;
use litek8s_protocol::backup::{Endpoint, Failure, Reason, Scheme};
use tokio_util::sync::CancellationToken;

/// How long a machine may need to wake up and start its services.
pub const WAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// The kernel sends three SYNs in this time, and gives up on a neighbour that does not answer ARP.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The head start of an address over the next one (RFC 8305 §5).
const ADDRESS_DELAY: Duration = Duration::from_millis(250);
const ADDRESSES_PER_FAMILY: usize = 2;

/// Why there is no connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The name has no address, or this machine has no route there.
    NoWay,
    /// Nothing has answered.
    Silence,
    /// The port is closed.
    Refusal,
}

/// A failure to connect.
#[derive(Debug, thiserror::Error)]
#[error("failed to connect to {endpoint}: {cause}. {}", self.advice())]
pub struct ConnectError {
    /// What the kernel's error means.
    pub obstacle: Obstacle,
    endpoint: String,
    cause: io::Error,
}

impl ConnectError {
    fn advice(&self) -> &'static str {
        match self.obstacle {
            Obstacle::NoWay => "Check the host in the repository's location",
            Obstacle::Silence => "Check that the storage is switched on, and that no firewall blocks it",
            Obstacle::Refusal => "Check the port, and that the service is running",
        }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        Self::new(Reason::Unreachable, error.to_string())
    }
}

/// An open connection.
pub struct Connection {
    /// It blocks.
    pub stream: TcpStream,
    /// How long its handshake took.
    pub round_trip: Duration,
}

/// Whether restic would use this machine's HTTP proxy. A connection of our own then shows nothing.
#[must_use]
pub fn is_proxied(endpoint: &Endpoint) -> bool {
    let scheme = match endpoint.scheme {
        Scheme::Ssh => return false,
        Scheme::Http => "http",
        Scheme::Https => "https",
    };
    Proxies::read(|name| std::env::var(name).ok())
        .select(scheme, &endpoint.host, Some(endpoint.port))
        .is_some()
}

/// Tries again for up to `patience` if the server is silent at first. `cancel` ends that after the current attempt.
pub fn connect(
    endpoint: &Endpoint,
    patience: Duration,
    cancel: &CancellationToken,
) -> Result<Connection, ConnectError> {
    let deadline = Instant::now() + patience;
    persist(
        || attempt(endpoint),
        || {
            thread::sleep(RETRY_INTERVAL);
            Instant::now() < deadline && !cancel.is_cancelled()
        },
    )
    .map_err(|(obstacle, cause)| ConnectError { obstacle, endpoint: endpoint.to_string(), cause })
}

type Attempt<T> = Result<T, (Obstacle, io::Error)>;

/// After a silence even a refusal is retried, because a machine that wakes up answers before its services run.
fn persist<T>(mut attempt: impl FnMut() -> Attempt<T>, mut wait: impl FnMut() -> bool) -> Attempt<T> {
    let mut result = attempt();
    if matches!(result, Err((Obstacle::Silence, _))) {
        while result.is_err() && wait() {
            result = attempt();
        }
    }
    result
}

/// Returns the first connection to any address, or else the failure that got furthest.
fn attempt(endpoint: &Endpoint) -> Attempt<Connection> {
    // A machine that is asleep does not answer multicast DNS either.
    let unresolved = if endpoint.host.ends_with(".local") { Obstacle::Silence } else { Obstacle::NoWay };
    let addresses = resolve(endpoint).map_err(|error| (unresolved, error))?;
    let ((sender, results), is_decided) = (mpsc::channel(), Arc::new(AtomicBool::new(false)));
    for (turn, address) in (0..).zip(addresses) {
        let (sender, is_decided) = (sender.clone(), is_decided.clone());
        let work = move || {
            thread::sleep(ADDRESS_DELAY * turn);
            if !is_decided.load(Ordering::Relaxed) {
                sender.send(handshake(address)).ok();
            }
        };
        thread::Builder::new().name("connect".to_owned()).spawn(work).map_err(|it| (Obstacle::NoWay, it))?;
    }
    drop(sender);
    let mut failures = Vec::new();
    for result in results {
        match result {
            Ok(connection) => {
                is_decided.store(true, Ordering::Relaxed);
                return Ok(connection);
            }
            Err(failure) => failures.push(failure),
        }
    }
    let furthest = failures.into_iter().max_by_key(|(obstacle, _)| *obstacle);
    Err(furthest.unwrap_or_else(|| (unresolved, io::Error::other("the name has no address"))))
}

fn handshake(address: SocketAddr) -> Attempt<Connection> {
    // TCP reports "No route to host" also for a neighbour that is asleep. Connecting UDP only looks the route up.
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    UdpSocket::bind((any, 0)).and_then(|it| it.connect(address)).map_err(|error| (Obstacle::NoWay, error))?;
    let began = Instant::now();
    match TcpStream::connect_timeout(&address, ATTEMPT_TIMEOUT) {
        Ok(stream) => Ok(Connection { stream, round_trip: began.elapsed() }),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Err((Obstacle::Refusal, error)),
        Err(error) => Err((Obstacle::Silence, error)),
    }
}

/// A few addresses, with those of the preferred family first.
fn resolve(endpoint: &Endpoint) -> io::Result<Vec<SocketAddr>> {
    let Endpoint { host, port, .. } = endpoint;
    let found = (host.as_str(), *port).to_socket_addrs().map(Vec::from_iter).or_else(|error| {
        let found = Vec::from_iter(ask_getent(host).into_iter().map(|address| (address, *port).into()));
        if found.is_empty() { Err(error) } else { Ok(found) }
    })?;
    let mut chosen = Vec::<SocketAddr>::new();
    for address in found {
        let of_family = chosen.iter().filter(|it| it.is_ipv4() == address.is_ipv4()).count();
        if of_family < ADDRESSES_PER_FAMILY && !chosen.contains(&address) {
            chosen.push(address);
        }
    }
    Ok(chosen)
}

/// A static binary lacks the modules of the machine's name service, such as multicast DNS, which ssh has.
fn ask_getent(host: &str) -> Vec<IpAddr> {
    let output = Command::new("getent").args(["ahosts", host]).stdin(Stdio::null()).output();
    let text = output.map(|it| String::from_utf8_lossy(&it.stdout).into_owned()).unwrap_or_default();
    text.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::Obstacle::{NoWay, Refusal, Silence};
    use super::*;

    #[test]
    fn only_a_server_that_is_silent_at_first_is_waited_for() {
        // The server accepts after these obstacles, and the patience lasts for three further attempts.
        for (obstacles, expected) in [
            (&[][..], Ok(())),
            (&[Refusal], Err(Refusal)),
            (&[NoWay], Err(NoWay)),
            (&[Silence, Silence, Refusal], Ok(())),
            (&[Silence, Refusal, Refusal, Refusal], Err(Refusal)),
            (&[Silence; 4], Err(Silence)),
        ] {
            let (mut left, mut waits) = (obstacles.iter(), 0..3);
            let attempt = || left.next().map_or(Ok(()), |it| Err((*it, ErrorKind::Other.into())));
            let result = persist(attempt, || waits.next().is_some());
            assert_eq!(result.map_err(|(obstacle, _)| obstacle), expected, "{obstacles:?}");
        }
    }
}
