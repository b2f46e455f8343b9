//! A UDP socket, which is read and written in batches. Under load, one system call serves many queries, and a client is
//! woken once for all of its responses. A single query never waits for others.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use litek8s_kernel::register_readable;
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg, sendto};
use tokio::io::unix::{AsyncFd, AsyncFdReadyGuard};

use crate::message::MAX_DATAGRAM;

/// The most datagrams of one system call.
const BATCH: usize = 32;
/// One byte more shows that a query is too long.
const BUFFER: usize = MAX_DATAGRAM as usize + 1;

/// The buffers, which are used again for each batch.
#[derive(Debug)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    /// The sender and length of each query.
    received: Vec<(SockaddrStorage, usize)>,
    responses: [Vec<u8>; BATCH],
}

impl Batch {
    pub(crate) fn new() -> Self {
        Self { bytes: vec![0; BATCH * BUFFER], received: Vec::new(), responses: Default::default() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.received.len() == BATCH
    }

    /// Each query with its sender, and the buffer for its response. Nothing is sent for a buffer that stays empty.
    pub(crate) fn queries(&mut self) -> impl Iterator<Item = (&SockaddrStorage, &[u8], &mut Vec<u8>)> {
        let all = self.received.iter().zip(self.bytes.chunks(BUFFER)).zip(&mut self.responses);
        all.map(|(((client, length), packet), response)| {
            response.clear();
            (client, &packet[..*length], response)
        })
    }
}

/// Sending never waits: a datagram may get lost, and the client then asks again.
#[derive(Debug)]
pub(crate) struct Datagrams(AsyncFd<OwnedFd>);

impl Datagrams {
    /// The socket must be non-blocking. Needs a tokio runtime.
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        // With an interest in writing, each response that leaves the socket would wake the thread.
        register_readable(socket.into()).map(Self)
    }

    /// Waits until a query may have arrived. Cancel-safe.
    pub(crate) async fn readable(&self) -> io::Result<AsyncFdReadyGuard<'_, OwnedFd>> {
        self.0.readable().await
    }

    /// Replaces the queries of `batch` with those that have arrived. Unless it is full then, the socket is empty.
    pub(crate) fn receive(&self, batch: &mut Batch) -> io::Result<()> {
        let mut headers = MultiHeaders::<SockaddrStorage>::preallocate(BATCH, None);
        let mut buffers =
            Vec::from_iter(batch.bytes.chunks_mut(BUFFER).map(|buffer| [IoSliceMut::new(buffer)]));
        batch.received.clear();
        let messages = match recvmmsg(self.0.as_raw_fd(), &mut headers, &mut buffers, MsgFlags::empty(), None)
        {
            Err(Errno::EAGAIN) => return Ok(()),
            received => received?,
        };
        batch.received.extend(messages.map_while(|message| Some((message.address?, message.bytes))));
        Ok(())
    }

    /// Sends the responses of a batch. One that fails does not hold up the others.
    pub(crate) fn respond(&self, batch: &Batch) {
        let answered =
            batch.received.iter().zip(&batch.responses).filter(|(_, response)| !response.is_empty());
        let (clients, responses): (Vec<_>, Vec<_>) =
            answered.map(|((client, _), response)| (Some(*client), [IoSlice::new(response)])).unzip();
        let mut next = 0;
        while next < clients.len() {
            let mut headers = MultiHeaders::preallocate(clients.len() - next, None);
            let (socket, flags) = (self.0.as_raw_fd(), MsgFlags::empty());
            let sent = sendmmsg(socket, &mut headers, &responses[next..], &clients[next..], [], flags);
            next += sent.map_or(0, Iterator::count).max(1);
        }
    }

    pub(crate) fn send(&self, client: &SockaddrStorage, response: &[u8]) {
        let _ = sendto(self.0.as_raw_fd(), response, client, MsgFlags::empty());
    }
}

impl AsFd for Datagrams {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The IP address of a sender.
pub(crate) fn ip(client: &SockaddrStorage) -> Option<IpAddr> {
    let six = client.as_sockaddr_in6().map(|client| client.ip().into());
    six.or_else(|| Some(client.as_sockaddr_in()?.ip().into()))
}
