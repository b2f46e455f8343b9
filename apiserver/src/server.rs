//! The HTTPS server: listeners, TLS, HTTP/1.1 and HTTP/2, and the orderly end of connections. A [`Handler`] answers the
//! requests.

mod connection;
mod listeners;
mod tls;

use std::sync::Arc;

use hyper::body::Incoming;
use litek8s_daemon::accept::{self, Accepted};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use listeners::tune_peer;
pub use listeners::{bind, inherited};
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

/// The two steps of a shutdown.
#[derive(Debug, Clone, Default)]
pub struct Drain {
    /// Accepts no new connections. Open ones end after the requests that they are serving.
    pub begin: CancellationToken,
    /// Ends all remaining connections at once.
    pub end: CancellationToken,
}

impl Drain {
    /// The same steps for one connection. Each poll of a token takes its lock, which connections should not share.
    fn child(&self) -> Self {
        Self { begin: self.begin.child_token(), end: self.end.child_token() }
    }
}

/// Serves connections of a listener until `drain` begins. `tasks` has the tasks of the connections.
pub async fn serve<H: Handler>(
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    handler: Arc<H>,
    drain: Drain,
    tasks: TaskTracker,
) {
    let acceptor = TlsAcceptor::from(tls);
    accept::each(listener, MAX_CONNECTIONS, &drain.begin, |Accepted { stream, from, permit }| {
        let (acceptor, handler, drain) = (acceptor.clone(), handler.clone(), drain.child());
        tasks.spawn(async move {
            let _permit = permit;
            let end = drain.end.clone();
            end.run_until_cancelled(connection::connection(stream, from, acceptor, handler, drain)).await;
        });
    })
    .await;
}
