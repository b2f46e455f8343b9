//! Accepts a limited number of connections and passes each to the first server that accepts it. When one side ends, the
//! other side is ended too.
//!
//! Credentials are inside TLS, where only the servers see them, and the servers close connections that have none. Here a
//! connection counts as authenticated from its first byte, and its source address is its client.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use litek8s_daemon::connections::{Limiter, Limits, Reason, Slot, source_of};
use litek8s_daemon::servers::ServerUrl;
use litek8s_daemon::{accept, open_files, platform};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics::LbMetrics;
use crate::path::MAX_TIMEOUT;
use crate::watch::{Backend, Order};

/// The most connections at a time, if the limit of open files allows.
const CONNECTIONS: usize = 8192;
/// How long a client may take to send its first byte.
const FIRST_BYTE: Duration = Duration::from_secs(10);
/// How long a client may keep its half of a connection open after the server has closed the other.
const HALF_CLOSED: Duration = Duration::from_secs(2);
/// How long a server may take to accept a connection, on a fast path and if another is left to try.
const CONNECT: Duration = Duration::from_secs(1);
/// How long sent bytes may stay unacknowledged, and a silent peer may leave keepalive probes unanswered, before the
/// kernel closes a connection.
const USER_TIMEOUT: Duration = Duration::from_secs(10);
/// The idle time after which the kernel sends keepalive probes.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// How long connections may continue after a shutdown was requested.
const DRAIN: Duration = Duration::from_secs(5);

/// What every connection shares.
#[derive(Clone)]
pub(crate) struct Passing {
    pub(crate) order: watch::Receiver<Order>,
    /// Receives the servers that did not accept a connection.
    pub(crate) failed: mpsc::Sender<ServerUrl>,
    pub(crate) metrics: LbMetrics,
}

/// Accepts and passes connections until `shutdown` is cancelled. After that, open connections have a few seconds to end
/// by themselves.
pub(crate) async fn serve(listener: TcpListener, passing: Passing, shutdown: CancellationToken) {
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    // Each connection takes two files, and a third of the limit is left for the checks and the metrics.
    let total = (open_files::limit() / 3).min(CONNECTIONS);
    let limiter = Limiter::new("lb", Limits { per_client: total / 2, ..Limits::of(total) });
    accept::limited(listener, &limiter, &shutdown, |stream, from, slot| {
        let (passing, stop) = (passing.clone(), stop.clone());
        tasks.spawn(async move { passing.pass(stream, from.ip(), &slot, stop).await });
    })
    .await;
    tasks.close();
    if tokio::time::timeout(DRAIN, tasks.wait()).await.is_err() {
        stop.cancel();
        tasks.wait().await;
    }
}

impl Passing {
    async fn pass(&self, mut client: TcpStream, from: IpAddr, slot: &Slot, stop: CancellationToken) {
        let metrics = &self.metrics;
        let connected = tokio::select! {
            connected = self.connect() => connected,
            () = slot.closed() => return reset(&client),
        };
        let Some((mut server, backend)) = connected else {
            metrics.refused.inc();
            return reset(&client);
        };
        metrics.connections.inc();
        metrics.open.inc();
        for stream in [&client, &server] {
            if let Err(error) = watch_over(stream) {
                tracing::warn!(%error, "failed to enable TCP keepalive on a connection, continuing");
            }
        }
        let passing = async {
            let first = tokio::time::timeout(FIRST_BYTE, client.peek(&mut [0])).await;
            first.inspect_err(|_| slot.close(Reason::Timeout))??;
            // Beyond the share of its source a connection is passed too, but may be evicted.
            slot.authenticate(Some(&source_of(from).to_string()));
            copy(&mut client, &mut server).await
        };
        let ended = tokio::select! {
            ended = passing => ended,
            () = slot.closed() => Err(std::io::ErrorKind::ConnectionReset.into()),
            () = backend.end.cancelled() => {
                metrics.dropped.inc();
                Err(std::io::ErrorKind::ConnectionReset.into())
            }
            () = stop.cancelled() => Err(std::io::ErrorKind::ConnectionReset.into()),
        };
        metrics.open.dec();
        match ended {
            Ok((received, sent)) => {
                metrics.received.inc_by(received);
                metrics.sent.inc_by(sent);
            }
            // One side was lost. Reset both, so that the other side does not take this for a regular end.
            Err(_) => {
                reset(&client);
                reset(&server);
            }
        }
    }

    /// Connects to the first server that accepts a connection.
    async fn connect(&self) -> Option<(TcpStream, Backend)> {
        let order = self.order.borrow().clone();
        for (tried, backend) in (1..).zip(order.iter()) {
            let limit = if tried == order.len() { MAX_TIMEOUT } else { backend.path.timeout().max(CONNECT) };
            if let Ok(Ok(stream)) = tokio::time::timeout(limit, dial(&backend.server)).await {
                return Some((stream, backend.clone()));
            }
            // If the channel is full, other connections have reported failures already, or the next check finds this
            // one.
            let _ = self.failed.try_send(backend.server.clone());
        }
        None
    }
}

/// Copies both ways, and returns the bytes from and to the client. Unlike `copy_bidirectional`, it does not wait for ever
/// for a client that the server has sent away.
async fn copy(client: &mut TcpStream, server: &mut TcpStream) -> io::Result<(u64, u64)> {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let mut requests = pin!(async {
        let copied = tokio::io::copy(&mut from_client, &mut to_server).await?;
        to_server.shutdown().await.map(|()| copied)
    });
    let mut responses = pin!(async {
        let copied = tokio::io::copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await.map(|()| copied)
    });
    tokio::select! {
        received = &mut requests => match received {
            // The server has closed the connection, but its last response may still be waiting to be read.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                let sent = tokio::time::timeout(HALF_CLOSED, responses).await.map_err(|_| error)??;
                Ok((0, sent))
            }
            received => Ok((received?, responses.await?)),
        },
        sent = &mut responses => {
            let sent = sent?;
            // No error and so no reset, which would discard what a slow client has not received yet.
            let received = tokio::time::timeout(HALF_CLOSED, requests).await.unwrap_or(Ok(0))?;
            Ok((received, sent))
        }
    }
}

async fn dial(server: &ServerUrl) -> std::io::Result<TcpStream> {
    TcpStream::connect((server.host(), server.port())).await
}

fn watch_over(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 10))?;
    platform::tcp::set_user_timeout(stream, USER_TIMEOUT)
}

/// Makes the socket send RST instead of FIN when it is closed.
fn reset(stream: &TcpStream) {
    if let Err(error) = SockRef::from(stream).set_linger(Some(Duration::ZERO)) {
        tracing::debug!(%error, "a connection ends as if regularly");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn a_connection_that_the_server_closed_ends_although_the_client_keeps_it() {
        let ((mut client, mut front), (mut back, mut server)) = (pair().await, pair().await);
        server.write_all(b"bye").await.unwrap();
        drop(server);
        let copied = tokio::time::timeout(Duration::from_secs(60), copy(&mut front, &mut back)).await;
        assert_eq!(copied.unwrap().unwrap(), (0, 3));
        drop(front);
        let mut received = String::new();
        client.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "bye");
    }

    #[tokio::test]
    async fn the_last_response_arrives_although_the_client_still_writes() {
        // `select!` picks at random which direction it copies first.
        for _ in 0..32 {
            let ((mut client, mut front), (mut back, mut server)) = (pair().await, pair().await);
            server.write_all(b"bye").await.unwrap();
            drop(server);
            let refused = async { while back.write_all(b"late").await.is_ok() {} };
            tokio::time::timeout(Duration::from_secs(60), refused).await.unwrap();
            client.write_all(b"later").await.unwrap();
            client.shutdown().await.unwrap();
            front.readable().await.unwrap();
            assert_eq!(copy(&mut front, &mut back).await.unwrap().1, 3);
            let mut received = String::new();
            client.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, "bye");
        }
    }
}
