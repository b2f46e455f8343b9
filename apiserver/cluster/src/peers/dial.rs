//! Opens one connection to a member: by TCP, by asking it to dial back, or through a third member.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use litek8s_daemon::socket::tune_peer;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::link::{Stream, within};
use super::message::{self, Call, Greeting, Opening};
use super::remote::Entry;
use super::{Credential, Peers, lock};
use crate::tls::HOST;
use crate::wire;

/// The time limit for TCP's handshake, and the least for TLS and the greeting.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit for a member to dial back, on a fast path.
const DIAL_BACK_TIMEOUT: Duration = Duration::from_secs(6);
/// The time limit for a greeting through a relay: up to eight round trips, most on a path that only the relay measures.
/// It closes the connection sooner if the member is down.
const RELAYED_TIMEOUT: Duration = Duration::from_secs(15);

/// An authenticated connection that is not used for anything yet.
pub(super) struct Greeted {
    pub(super) stream: Stream,
    /// Who answered; `None` for a member of another cluster. Calls are sent to those all the same: each names
    /// its receiver, and their answers tell a server that its cluster was recovered without it.
    pub(super) member: Option<u64>,
    is_removed: bool,
}

impl Greeted {
    fn unless_removed(self) -> io::Result<Self> {
        if self.is_removed { Err(io::Error::other("it was removed from the cluster")) } else { Ok(self) }
    }

    fn verify(self, member: u64) -> io::Result<Self> {
        match self.member {
            Some(other) if other != member => Err(io::Error::other("another server has that address here")),
            Some(_) | None => Ok(self),
        }
    }
}

impl Peers {
    /// Connects to whoever is at `address`, unless it is a former member.
    pub(super) async fn dial_address(&self, address: &str) -> io::Result<Greeted> {
        self.connect(address).await?.unless_removed()
    }

    /// Checks that a server which joins is at `address`. If its certificate has no ID, it may look like that of a former
    /// member until the join is recorded.
    pub(super) async fn probe(&self, candidate: u64, address: &str) -> io::Result<()> {
        self.connect(address).await?.verify(candidate).map(drop)
    }

    async fn connect(&self, address: &str) -> io::Result<Greeted> {
        if address == *lock(&self.local.advertised) {
            return Err(io::Error::other("the server that dials has the same address"));
        }
        let begun = Instant::now();
        let stream = within(DIAL_TIMEOUT, TcpStream::connect(address)).await?;
        tune_peer(&stream)?;
        // That was one round trip. Two follow, and get twice the time.
        within(DIAL_TIMEOUT.max(begun.elapsed() * 4), self.greet(Box::new(stream))).await
    }

    pub(super) async fn dial(&self, member: u64, address: &str) -> io::Result<Greeted> {
        let greeted = self.dial_address(address).await?;
        // After a power cut, members may have traded their addresses.
        if let Some(other) = greeted.member.filter(|other| *other != member)
            && let Some(remote) = lock(&self.remotes).get(&other)
        {
            remote.found_at(address);
        }
        greeted.verify(member)
    }

    /// Connects through `relay`, which sees only the TLS records of the two ends.
    pub(super) async fn dial_via(&self, member: u64, relay: u64) -> io::Result<Greeted> {
        let mut stream = self.open_adjacent(relay).await?;
        within(RELAYED_TIMEOUT, async {
            message::send(&mut stream, &Opening::Forward(member)).await?;
            self.greet(stream).await?.unless_removed()?.verify(member)
        })
        .await
    }

    /// Opens a further connection on the path of a link.
    pub(super) async fn open(&self, member: u64, like: &Entry) -> io::Result<Stream> {
        match like.path.relay() {
            Some(relay) => Ok(self.dial_via(member, relay).await?.stream),
            None => self.open_adjacent(member).await,
        }
    }

    /// Like [`open`](Self::open), but never through a third member, so that forwarding cannot loop.
    pub(super) async fn open_adjacent(&self, member: u64) -> io::Result<Stream> {
        let current = self.current(member)?;
        if let Some(address) = &current.dialled {
            return Ok(self.dial(member, address).await?.stream);
        }
        if current.path.relay().is_some() {
            return Err(io::Error::other("it is reached only through another server"));
        }
        let (request, (sender, stream)) = (self.serial.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        lock(&self.callbacks).retain(|_, waiting| !waiting.is_closed());
        lock(&self.callbacks).insert(request, sender);
        let answer =
            current.link.call(message::encode(&Call::DialBack { to: self.identity.member, request }));
        within(self.timeout(member, 4, DIAL_BACK_TIMEOUT), async {
            let answer: Result<(), String> =
                message::decode(&answer.await?).ok_or(io::ErrorKind::InvalidData)?;
            answer.map_err(|why| io::Error::other(format!("it failed to dial back: {why}")))?;
            stream.await.map_err(io::Error::other)
        })
        .await
    }

    /// Sends one call to `address`, on a connection of its own.
    pub(crate) async fn call_at_address(&self, address: &str, request: Bytes) -> io::Result<Bytes> {
        exchange(&mut self.dial_address(address).await?.stream, &request).await
    }

    async fn greet(&self, stream: Stream) -> io::Result<Greeted> {
        let host = HOST.try_into().map_err(io::Error::other)?;
        let stream = self.tls.connector.connect(host, stream).await?;
        let credential = Credential::of(stream.get_ref().1.peer_certificates())?;
        let is_removed = self.is_removed(&credential.subject);
        let mut stream: Stream =
            if is_removed { Box::new(stream) } else { self.revocable(stream, credential) };
        let answer = exchange(&mut stream, &message::encode(&Opening::Hello)).await?;
        let other =
            message::decode::<Greeting>(&answer).filter(|other| other.cluster == self.identity.cluster);
        Ok(Greeted { stream, member: other.map(|other| other.member), is_removed })
    }
}

async fn exchange(stream: &mut Stream, request: &[u8]) -> io::Result<Bytes> {
    wire::write(stream, 0, request).await?;
    Ok(wire::read(stream).await?.ok_or(io::ErrorKind::UnexpectedEof)?.1)
}
