//! The HTTPS server: listeners, TLS, HTTP/1.1 and HTTP/2, and the orderly end of connections. A [`Handler`] answers the
//! requests.

mod connection;
mod listeners;
mod tls;

use std::sync::Arc;

use hyper::body::Incoming;
use litek8s_daemon::accept::{self, Accepted};
use litek8s_raft::Signal;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use listeners::{bind, inherited};
pub(crate) use listeners::{tune, tune_peer};
pub(crate) use tls::certified_key;
pub use tls::{ServingCertificate, TlsError, server_config};

use crate::authentication::PeerCertificate;
use crate::response::Response;

/// The most connections open at a time. Further ones wait in the accept queue of the kernel.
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

/// Accepts connections until `stop`, and serves them until `drain` ends them. `tasks` has their tasks.
pub async fn serve<H: Handler>(
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    handler: Arc<H>,
    stop: CancellationToken,
    drain: Drain,
    tasks: TaskTracker,
) {
    let acceptor = TlsAcceptor::from(tls);
    accept::each(listener, MAX_CONNECTIONS, &stop, |Accepted { stream, from, permit }| {
        let (acceptor, handler, drain) = (acceptor.clone(), handler.clone(), drain.clone());
        tasks.spawn(async move {
            let _permit = permit;
            tokio::select! {
                () = drain.end.raised() => {}
                () = connection::connection(stream, from, acceptor, handler, drain.clone()) => {}
            }
        });
    })
    .await;
}
