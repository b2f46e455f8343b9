//! Answers another agent's requests. What a request reaches follows from its ticket alone.

use std::convert::Infallible;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::{AUTHORIZATION, CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use litek8s_daemon::connections::Slot;
use litek8s_protocol::peer::Purpose;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::{StartHandshake, TlsStream};

use super::link::{self, Link};
use super::tickets::{Issued, Membership};
use super::{Peers, STATUS_PATH, dial, rest, tunnel};
use crate::streams::{Body, Refusal};

/// Longer than Go's clients keep an idle connection, so that no request meets its end.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_BUFFER: usize = 128 << 10;
/// How often an open connection checks whether its client has left the cluster.
const DEPARTURE_INTERVAL: Duration = Duration::from_secs(1);

/// One connection. A move or a tunnel keeps it after the upgrade.
struct Connection {
    slot: Arc<Slot>,
    /// A second descriptor, by which it is shut down whoever is reading or writing.
    socket: std::net::TcpStream,
    /// That of its last request.
    ticket: Mutex<Option<Arc<Issued>>>,
}

/// What the serving end needs of its node.
pub(crate) trait Backend: Send + Sync {
    fn membership(&self, node: &str) -> Membership;

    /// Is the source of a move until `link` ends. Blocks.
    fn send_volume(&self, path: &str, claim: &str, target: &str, link: &Link);
}

impl Peers {
    /// Serves a connection until it ends.
    pub(crate) async fn serve(
        &self,
        handshake: StartHandshake<TcpStream>,
        slot: Arc<Slot>,
        backend: Arc<dyn Backend>,
    ) -> anyhow::Result<()> {
        let stream = TlsStream::from(handshake.into_stream(self.tls().await?.config.clone()).await?);
        dial::tune(stream.get_ref().0)?;
        let socket = stream.get_ref().0.as_fd().try_clone_to_owned()?.into();
        let connection = Arc::new(Connection { slot, socket, ticket: Mutex::default() });
        tokio::spawn(close_at_departure(Arc::downgrade(&connection), backend.clone()));
        let (connection, backend) = (&connection, &backend);
        serve_requests(stream, move |request| self.answer(request, connection, backend)).await
    }

    async fn answer(
        &self,
        request: Request<Incoming>,
        connection: &Arc<Connection>,
        backend: &Arc<dyn Backend>,
    ) -> Result<Response<Body>, Refusal> {
        let ticket = self.admit(request.headers(), &connection.slot, &**backend)?;
        *connection.ticket.lock().unwrap_or_else(PoisonError::into_inner) = Some(ticket.clone());
        let purpose = &ticket.grant.purpose;
        if request.uri() == STATUS_PATH {
            match ticket.failure.get() {
                Some(refusal) => Err(refusal.clone()),
                None => Ok(Response::default()),
            }
        } else if let Purpose::ReadRepository { path } | Purpose::AppendRepository { path } = purpose {
            let may_append = matches!(purpose, Purpose::AppendRepository { .. });
            rest::answer(path.into(), may_append, request).await.inspect_err(|refusal| {
                if refusal.code.is_server_error() && ticket.failure.set(refusal.clone()).is_ok() {
                    let (node, error) = (&ticket.grant.holder, &refusal.message);
                    tracing::warn!(node, error, "failed to serve the repository, refusing the request");
                }
            })
        } else if let Purpose::ReachRepository { location } = purpose {
            tunnel::accept(location, request, connection.clone()).map(|()| switching_to(tunnel::PROTOCOL))
        } else if let Purpose::ReadVolume { path, claim } = purpose.clone()
            && let Some(protocol) = request.headers().get(UPGRADE)
        {
            if protocol != link::PROTOCOL {
                return Err(Refusal::new(StatusCode::FORBIDDEN, link::OTHER_PROTOCOL));
            }
            let (connection, backend) = (connection.clone(), backend.clone());
            Ok(upgrade(request, link::PROTOCOL, move |link| {
                // The agent's exit would wait for one of the runtime's threads.
                let thread = std::thread::Builder::new().name("volume-move".to_owned());
                let send = move || {
                    backend.send_volume(&path, &claim, &ticket.grant.holder, &link);
                    drop(connection);
                };
                Ok(thread.spawn(send).map(drop)?)
            }))
        } else {
            Err(Refusal::new(StatusCode::FORBIDDEN, "the ticket is for something else"))
        }
    }

    fn admit(&self, headers: &HeaderMap, slot: &Slot, backend: &dyn Backend) -> Result<Arc<Issued>, Refusal> {
        let ticket = password(headers).and_then(|token| self.tickets.redeem(&token, Instant::now()));
        match ticket.filter(|ticket| !ticket.is_revoked(backend.membership(&ticket.grant.holder))) {
            Some(ticket) if slot.authenticate(Some(&ticket.digest)) => Ok(ticket),
            Some(_) => {
                Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, "the ticket has too many connections"))
            }
            None => {
                let reason = "the ticket is unknown, or has expired";
                slot.report_refusal(reason);
                Err(Refusal::new(StatusCode::UNAUTHORIZED, reason))
            }
        }
    }
}

/// Answers the requests of a connection until it ends, or is upgraded.
pub(crate) async fn serve_requests<F: Future<Output = Result<Response<Body>, Refusal>>>(
    stream: TlsStream<TcpStream>,
    answer: impl Fn(Request<Incoming>) -> F,
) -> anyhow::Result<()> {
    let service = service_fn(move |request| {
        let answered = answer(request);
        async move { Ok::<_, Infallible>(answered.await.unwrap_or_else(Response::from)) }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(MAX_BUFFER)
        .serve_connection(TokioIo::new(stream), service);
    Ok(connection.with_upgrades().await?)
}

/// Closes a connection when the holder of its ticket leaves the cluster.
async fn close_at_departure(connection: Weak<Connection>, backend: Arc<dyn Backend>) {
    loop {
        tokio::time::sleep(DEPARTURE_INTERVAL).await;
        let Some(connection) = connection.upgrade() else { return };
        let ticket = connection.ticket.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if ticket.is_some_and(|ticket| ticket.is_revoked(backend.membership(&ticket.grant.holder))) {
            // An error means that it is closed already.
            let _ = connection.socket.shutdown(Shutdown::Both);
            return;
        }
    }
}

/// That of RFC 7617, which is all that restic can send.
fn password(headers: &HeaderMap) -> Option<String> {
    let encoded = headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Basic ")?;
    let text = String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()?;
    Some(text.split_once(':')?.1.to_owned())
}

/// Switches to `protocol`. Once this answer is sent, `take` gets the connection.
pub(crate) fn upgrade(
    request: Request<Incoming>,
    protocol: &'static str,
    take: impl FnOnce(Link) -> anyhow::Result<()> + Send + 'static,
) -> Response<Body> {
    let start = async move {
        let upgraded = hyper::upgrade::on(request).await?;
        take(Link::accept(upgraded)?)
    };
    tokio::spawn(async move {
        if let Err(error) = start.await {
            tracing::warn!(%error, "failed to send a volume, keeping it");
        }
    });
    switching_to(protocol)
}

fn switching_to(protocol: &'static str) -> Response<Body> {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static(protocol));
    response
}
