//! How this server connects to webhooks and aggregated servers: to a pod through the agent of its node, because the
//! server need not have a route to it, and to everything else directly. TLS is left to the callers, so agents see
//! only ciphertext. Nothing here writes an object or waits for a write, which might need the very webhook.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::client::legacy::connect::{Connected, Connection};
use litek8s_daemon::socket::tune;
use litek8s_daemon::streams::MAX_STREAMS;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::egress::ServicePort;

/// How long an agent is waited for before a direct connection is tried as well (RFC 8305 recommends this delay). An
/// agent or another server that has silently died must not hold up calls to a pod to which there is a route.
const HEAD_START: Duration = Duration::from_millis(250);
/// The most connections through one node that all pools of this server may keep. Those of seven servers together
/// still leave the node free streams.
const MAX_REUSABLE: usize = MAX_STREAMS as usize / 8;

/// A byte stream in both directions.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection to a target.
pub(crate) type Stream = Box<dyn Io>;

/// Reaches pods through the agents of their nodes.
pub(crate) trait PodNetwork: Send + Sync {
    /// The node of the pod that is the ready endpoint `to` of a Service; `None` if that is no pod.
    fn node_of(&self, service: &ServicePort, to: SocketAddr) -> Option<String>;

    /// Has the agent of `node` connect to `to`.
    fn open<'a>(&'a self, node: &'a str, to: SocketAddr) -> BoxFuture<'a, Result<Stream, OpenError>>;
}

/// Why there is no connection through an agent, with the message for the client.
#[derive(Debug)]
pub(crate) enum OpenError {
    /// The agent was reached, and failed to connect to the address.
    Dial(String),
    /// The agent was not reached, or did not try to connect.
    Agent(String),
}

impl OpenError {
    /// Classifies the error response to a request for an agent's `/dial`.
    pub(crate) fn from_response(code: u16, message: String) -> Self {
        if code == http::StatusCode::BAD_GATEWAY.as_u16() {
            Self::Dial(message)
        } else {
            Self::Agent(message)
        }
    }

    /// The message for the client.
    pub(crate) fn into_message(self) -> String {
        match self {
            Self::Dial(message) | Self::Agent(message) => message,
        }
    }
}

/// Opens connections for the HTTPS clients of this server.
#[derive(Clone)]
pub(crate) struct Dialer {
    /// Weak, because it is the server, which owns those clients.
    pods: Weak<dyn PodNetwork>,
    /// By node; each reusable connection holds one strong reference.
    reusable: Arc<Mutex<BTreeMap<String, Weak<()>>>>,
}

impl Dialer {
    pub(crate) fn new(pods: Weak<impl PodNetwork + 'static>) -> Self {
        Self { pods, reusable: Arc::default() }
    }

    /// Connects to `address` (`host:port`), which is an endpoint of `service` if there is one. The caller sets the time
    /// limit. The future is large and seldom needed, so it is boxed.
    pub(crate) fn connect<'a>(
        &'a self,
        service: Option<&'a ServicePort>,
        address: &'a str,
    ) -> BoxFuture<'a, Result<Link, String>> {
        Box::pin(async move {
            let Some((pods, node, to)) = self.pod(service, address) else { return direct(address).await };
            let late = async {
                tokio::time::sleep(HEAD_START).await;
                direct(address).await
            };
            let opened = tokio::select! {
                opened = pods.open(&node, to) => opened,
                Ok(link) = late => return Ok(link),
            };
            match opened {
                Ok(stream) => Ok(Link { stream, place: self.place(node) }),
                // Trying without a route would only delay the error.
                Err(OpenError::Dial(why)) => Err(why),
                Err(OpenError::Agent(why)) => {
                    direct(address).await.map_err(|error| format!("{error} ({why})"))
                }
            }
        })
    }

    /// The node and address of an endpoint, if it is a pod.
    fn pod(
        &self,
        service: Option<&ServicePort>,
        address: &str,
    ) -> Option<(Arc<dyn PodNetwork>, String, SocketAddr)> {
        let (pods, to) = (self.pods.upgrade()?, address.parse().ok()?);
        let node = pods.node_of(service?, to)?;
        Some((pods, node, to))
    }

    /// One of a node's places for reusable connections, until it is dropped; `None` if all are taken.
    fn place(&self, node: String) -> Option<Arc<()>> {
        let mut reusable = self.reusable.lock().unwrap_or_else(PoisonError::into_inner);
        reusable.retain(|_, places| places.strong_count() > 0);
        let place = reusable.get(&node).and_then(Weak::upgrade).unwrap_or_default();
        reusable.insert(node, Arc::downgrade(&place));
        (Arc::strong_count(&place) <= MAX_REUSABLE).then_some(place)
    }
}

async fn direct(address: &str) -> Result<Link, String> {
    let stream = TcpStream::connect(address).await;
    let stream = stream.map_err(|error| format!("dial tcp {address}: connect: {}", plain(&error)))?;
    tune(&stream).map_err(|error| error.to_string())?;
    // It takes no stream of any node, so it can always be kept.
    Ok(Link { stream: Box::new(stream), place: Some(Arc::default()) })
}

/// The text of an I/O error as Go clients know it, without the errno.
fn plain(error: &io::Error) -> String {
    let known = [
        (ErrorKind::ConnectionRefused, "connection refused"),
        (ErrorKind::HostUnreachable, "no route to host"),
        (ErrorKind::NetworkUnreachable, "network is unreachable"),
    ];
    let found = known.iter().find(|(kind, _)| *kind == error.kind());
    found.map_or_else(|| error.to_string(), |(_, text)| (*text).to_owned())
}

/// An open connection.
pub(crate) struct Link {
    stream: Stream,
    place: Option<Arc<()>>,
}

impl Link {
    /// Whether a pool may keep the connection after its first request.
    pub(crate) fn is_reusable(&self) -> bool {
        self.place.is_some()
    }
}

impl Connection for Link {
    fn connected(&self) -> Connected {
        let connected = Connected::new();
        if !self.is_reusable() {
            connected.poison();
        }
        connected
    }
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Link {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_dial_is_known_by_its_code() {
        let of = |code, message: &str| OpenError::from_response(code, message.to_owned());
        assert!(matches!(of(502, "any words"), OpenError::Dial(_)));
        assert!(matches!(of(503, "any words"), OpenError::Agent(_)));
    }

    #[test]
    fn pools_keep_only_a_share_of_each_nodes_streams() {
        let dialer = Dialer::new(Weak::<crate::api::Api>::new());
        let place = |node: &str| dialer.place(node.to_owned());
        let mut taken: Vec<_> = (0..MAX_STREAMS).filter_map(|_| place("n1")).collect();
        assert_eq!(taken.len(), MAX_REUSABLE);
        assert!(place("n2").is_some());
        taken.pop();
        assert!(place("n1").is_some());
    }
}
