//! The HTTPS server: listeners, TLS, HTTP/1.1 and HTTP/2, and the orderly end of connections. A [`Handler`] answers the
//! requests.

mod budget;
mod connection;
mod guesses;
mod metered;
mod plain_http;
mod socket;
mod tls;

use std::io;
use std::sync::Arc;

use hyper::body::Incoming;
use litek8s_daemon::connections::{Limiter, Limits};
use litek8s_daemon::metrics::Metrics;
use litek8s_daemon::{accept, open_files};
use litek8s_raft::Signal;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use budget::Account;
pub use litek8s_daemon::socket::bind;
pub use litek8s_daemon::tls::{ServingCertificate, TlsError};
pub(crate) use tls::server_config;

use crate::authentication::PeerCertificate;
use crate::response::Response;
use budget::{Budgets, Connection};

/// The most connections open at a time, if the limit of open files allows.
const MAX_CONNECTIONS: usize = 16_384;

/// Answers requests.
pub trait Handler: Send + Sync + 'static {
    /// Answers one request of a connection.
    fn handle(
        self: Arc<Self>,
        peer: Option<Arc<PeerCertificate>>,
        request: http::Request<Incoming>,
    ) -> impl Future<Output = Response> + Send;
}

/// The two steps in which connections end at a shutdown.
#[derive(Debug, Clone, Default)]
pub struct Drain {
    /// Connections end after the requests that they are serving.
    pub begin: Signal,
    /// Ends all remaining connections at once.
    pub end: Signal,
}

/// The limits on connections and clients, which all listeners of a server share.
#[derive(Debug, Clone)]
pub(crate) struct Capacity {
    limiter: Limiter,
    budgets: Arc<Budgets>,
}

impl Capacity {
    /// Clients get half of the open files. The rest is for the log, the other servers, webhooks and the node's agent.
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let files = open_files::limit();
        let connections = (files / 2).min(MAX_CONNECTIONS);
        if connections < MAX_CONNECTIONS {
            tracing::info!(
                files,
                connections,
                "the limit of open files (LimitNOFILE) bounds the connections"
            );
        }
        let budgets = Arc::new(Budgets::default());
        budgets.register(metrics);
        Self { limiter: Limiter::new("api", Limits::of(connections)), budgets }
    }
}

/// Accepts connections until `stop`, and serves them until `drain` ends them. `tasks` has their tasks.
pub async fn serve<H: Handler>(
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    handler: Arc<H>,
    stop: CancellationToken,
    drain: Drain,
    tasks: TaskTracker,
) {
    serve_within(Capacity::new(&Metrics::default()), listener, tls, handler, stop, drain, tasks).await;
}

/// Like [`serve`], with limits that other listeners share.
pub(crate) async fn serve_within<H: Handler>(
    capacity: Capacity,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    handler: Arc<H>,
    stop: CancellationToken,
    drain: Drain,
    tasks: TaskTracker,
) {
    let acceptor = TlsAcceptor::from(tls);
    accept::limited(listener, &capacity.limiter, &stop, |stream, from, slot| {
        let shared = Arc::new(Connection::new(slot, capacity.budgets.clone()));
        let (acceptor, handler, drain) = (acceptor.clone(), handler.clone(), drain.clone());
        tasks.spawn(async move {
            tokio::select! {
                () = drain.end.raised() => {}
                () = shared.slot.closed() => {}
                () = connection::connection(stream, from, shared.clone(), acceptor, handler, drain.clone()) => {}
            }
        });
    })
    .await;
}

/// The sockets that the parent process opened for this one, by the protocol of `sd_listen_fds(3)`.
pub fn inherited() -> io::Result<Vec<TcpListener>> {
    let mut given = listenfd::ListenFd::from_env();
    let mut listeners = Vec::new();
    for index in 0..given.len() {
        if let Some(listener) = given.take_tcp_listener(index)? {
            listener.set_nonblocking(true)?;
            listeners.push(TcpListener::from_std(listener)?);
        }
    }
    Ok(listeners)
}
