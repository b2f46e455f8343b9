//! Accepts a limited number of connections and passes each to the first server that accepts it. When one side ends, the
//! other side is ended too.

use std::time::Duration;

use litek8s_daemon::accept::{self, Accepted};
use litek8s_daemon::servers::ServerUrl;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics::LbMetrics;
use crate::watch::{Backend, Order};

/// The most connections at a time. Further ones wait in the accept queue of the kernel.
const CONNECTIONS: usize = 4096;
/// How long a server may take to accept a connection.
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
    accept::each(listener, CONNECTIONS, &shutdown, |Accepted { stream, permit, .. }| {
        let (passing, stop) = (passing.clone(), stop.clone());
        tasks.spawn(async move {
            let _permit = permit;
            passing.pass(stream, stop).await;
        });
    })
    .await;
    tasks.close();
    if tokio::time::timeout(DRAIN, tasks.wait()).await.is_err() {
        stop.cancel();
        tasks.wait().await;
    }
}

impl Passing {
    async fn pass(&self, mut client: TcpStream, stop: CancellationToken) {
        let metrics = &self.metrics;
        let Some((mut server, backend)) = self.connect().await else {
            metrics.refused.inc();
            return reset(&client);
        };
        metrics.connections.inc();
        metrics.open.inc();
        for stream in [&client, &server] {
            if let Err(error) = watch_over(stream) {
                tracing::warn!(%error, "the kernel does not watch over a connection");
            }
        }
        let ended = tokio::select! {
            ended = tokio::io::copy_bidirectional(&mut client, &mut server) => ended,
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
        for backend in order.iter() {
            if let Ok(Ok(stream)) = tokio::time::timeout(CONNECT, dial(&backend.server)).await {
                return Some((stream, backend.clone()));
            }
            // If the channel is full, other connections have reported failures already, or the next check finds this
            // one.
            let _ = self.failed.try_send(backend.server.clone());
        }
        None
    }
}

async fn dial(server: &ServerUrl) -> std::io::Result<TcpStream> {
    TcpStream::connect((server.host(), server.port())).await
}

fn watch_over(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 10))?;
    socket.set_tcp_user_timeout(Some(USER_TIMEOUT))
}

/// Makes the socket send RST instead of FIN when it is closed.
fn reset(stream: &TcpStream) {
    if let Err(error) = SockRef::from(stream).set_linger(Some(Duration::ZERO)) {
        tracing::debug!(%error, "a connection ends as if regularly");
    }
}
