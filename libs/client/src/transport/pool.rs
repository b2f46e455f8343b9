//! The connections to one server. Watches and lists have their own, so that a long list delays no Lease renewal.
//!
//! hyper-util's pool does not do here: it keeps a single HTTP/2 connection, on which requests wait for ever once
//! watches have taken all streams.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{HOST, UPGRADE};
use http::{HeaderValue, Request, Response};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::client::conn::TrySendError;
use kube::client::Body as RequestBody;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep};
use tower::BoxError;

use super::dial::{Dialer, Purpose, Sender};

/// The requests on one HTTP/2 connection: the fewest that a server should allow (RFC 9113, 6.5.2).
const MAX_STREAMS: usize = 100;
/// The unused connections that a pool keeps.
const MAX_IDLE: usize = 2;
/// How many connections a request is offered to. One that was closing hands it back unsent.
const ATTEMPTS: usize = 3;

type Sent = BoxFuture<'static, Result<Response<Incoming>, TrySendError<Request<RequestBody>>>>;

/// Sends requests to one server; clones share the connections.
#[derive(Clone)]
pub(super) struct Pools(Arc<Inner>);

struct Inner {
    dialer: Arc<Dialer>,
    purpose: Purpose,
    read_timeout: Duration,
    watches: Mutex<Pool>,
    requests: Mutex<Pool>,
    /// Whether the server has ever responded, and so accepts the client's certificate.
    has_responded: AtomicBool,
}

#[derive(Default)]
struct Pool {
    connections: Vec<Connection>,
    /// The connection that is being opened. It outlives its request: on a slow path, a caller whose time limit suffices
    /// for a request but not for the handshakes would otherwise never get one.
    dialing: Option<JoinHandle<anyhow::Result<Sender>>>,
    /// The last failure to connect. It is the result of every request that was waiting for that connection.
    failure: Option<(Instant, String)>,
}

struct Connection {
    sender: Sender,
    /// Each request holds a clone until its response has been read.
    streams: Arc<()>,
}

impl Pools {
    pub(super) fn new(dialer: Dialer, purpose: Purpose, read_timeout: Duration) -> Self {
        Self(Arc::new(Inner {
            dialer: Arc::new(dialer),
            purpose,
            read_timeout,
            watches: Mutex::default(),
            requests: Mutex::default(),
            has_responded: AtomicBool::new(false),
        }))
    }
}

impl tower::Service<Request<RequestBody>> for Pools {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<RequestBody>) -> Self::Future {
        let inner = self.0.clone();
        Box::pin(async move {
            match tokio::time::timeout(inner.read_timeout, inner.send(request)).await {
                Ok(Ok(response)) => {
                    inner.has_responded.store(true, Ordering::Relaxed);
                    Ok(response)
                }
                Ok(Err(error)) => Err(inner.describe(error).await.into()),
                Err(_) => Err(format!("no response within {:?}", inner.read_timeout).into()),
            }
        })
    }
}

impl Inner {
    /// kube shows only the outermost error, so the causes go into its text.
    async fn describe(&self, error: anyhow::Error) -> String {
        let text = format!("{error:#}");
        if self.has_responded.load(Ordering::Relaxed) || text.contains("fatal alert") {
            return text;
        }
        Box::pin(self.dialer.refusal()).await.unwrap_or(text)
    }

    async fn send(&self, mut request: Request<RequestBody>) -> anyhow::Result<Response<Body>> {
        let uri = request.uri().clone();
        let mut attempt = 1;
        loop {
            let (sent, stream) = self.start(request).await?;
            let mut error = match sent.await {
                Ok(response) => return Ok(response.map(|body| Body::new(body, stream, self.read_timeout))),
                Err(error) => error,
            };
            match error.take_message() {
                Some(unsent) if attempt < ATTEMPTS => request = unsent,
                Some(_) | None => return Err(error.into_error().into()),
            }
            *request.uri_mut() = uri.clone();
            attempt += 1;
        }
    }

    /// Hands the request to a connection that has room for it.
    async fn start(&self, request: Request<RequestBody>) -> anyhow::Result<(Sent, Arc<()>)> {
        if request.headers().contains_key(UPGRADE) {
            return Connection::new(self.dialer.dial(Purpose::Upgrade).await?).start(request);
        }
        let query = request.uri().query().unwrap_or_default();
        let is_bulk = query.split('&').any(|pair| pair == "watch=true" || pair.starts_with("limit="));
        let queued = Instant::now();
        let mut pool = if is_bulk { &self.watches } else { &self.requests }.lock().await;
        if let Some(finished) = pool.dialing.take_if(|dialing| dialing.is_finished())
            && let Ok(Ok(sender)) = finished.await
        {
            pool.connections.push(Connection::new(sender));
        }
        pool.prune();
        if let Some(connection) = pool.connections.iter_mut().find(|connection| connection.has_room()) {
            return connection.start(request);
        }
        if let Some((_, error)) = pool.failure.as_ref().filter(|(failed, _)| *failed > queued) {
            anyhow::bail!("{error}");
        }
        let (dialer, purpose) = (self.dialer.clone(), self.purpose);
        let dial = || tokio::spawn(async move { dialer.dial(purpose).await });
        let dialed = pool.dialing.get_or_insert_with(dial).await.unwrap_or_else(|error| Err(error.into()));
        pool.dialing = None;
        pool.failure = dialed.as_ref().err().map(|error| (Instant::now(), format!("{error:#}")));
        let mut connection = Connection::new(dialed?);
        let started = connection.start(request);
        pool.connections.push(connection);
        started
    }
}

impl Pool {
    fn prune(&mut self) {
        self.connections.retain(|connection| match &connection.sender {
            Sender::Http1(sender) => !sender.is_closed(),
            Sender::Http2(sender) => !sender.is_closed(),
        });
        let mut idle = 0;
        self.connections.retain(|connection| {
            let is_idle = connection.open_streams() == 0;
            idle += usize::from(is_idle);
            !is_idle || idle <= MAX_IDLE
        });
    }
}

impl Connection {
    fn new(sender: Sender) -> Self {
        Self { sender, streams: Arc::default() }
    }

    fn open_streams(&self) -> usize {
        Arc::strong_count(&self.streams) - 1
    }

    fn has_room(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => self.open_streams() == 0 && sender.is_ready(),
            Sender::Http2(_) => self.open_streams() < MAX_STREAMS,
        }
    }

    fn start(&mut self, mut request: Request<RequestBody>) -> anyhow::Result<(Sent, Arc<()>)> {
        let sent = match &mut self.sender {
            Sender::Http2(sender) => sender.try_send_request(request).boxed(),
            Sender::Http1(sender) => {
                // The origin form of RFC 9112, 3.2.1.
                let uri = std::mem::take(request.uri_mut()).into_parts();
                if let Some(authority) = uri.authority {
                    request.headers_mut().insert(HOST, HeaderValue::from_str(authority.as_str())?);
                }
                if let Some(path) = uri.path_and_query {
                    *request.uri_mut() = path.into();
                }
                sender.try_send_request(request).boxed()
            }
        };
        Ok((sent, self.streams.clone()))
    }
}

/// The body of a response. It fails when nothing arrives within the read timeout.
pub(super) struct Body {
    incoming: Incoming,
    _stream: Arc<()>,
    read_timeout: Duration,
    deadline: Pin<Box<Sleep>>,
}

impl Body {
    fn new(incoming: Incoming, stream: Arc<()>, read_timeout: Duration) -> Self {
        Self { incoming, _stream: stream, read_timeout, deadline: Box::pin(tokio::time::sleep(read_timeout)) }
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let body = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut body.incoming).poll_frame(context) {
            body.deadline.as_mut().reset(Instant::now() + body.read_timeout);
            let with_causes = |error| format!("{:#}", anyhow::Error::new(error)).into();
            return Poll::Ready(frame.map(|frame| frame.map_err(with_causes)));
        }
        let expired = body.deadline.as_mut().poll(context);
        expired.map(|()| Some(Err(format!("no data within {:?}", body.read_timeout).into())))
    }
}
