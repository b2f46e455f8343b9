//! The connections of node agents. An agent dials a server, which then uses the connection as an HTTP/2 client to
//! send requests to the agent.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use litek8s_daemon::streams;
use litek8s_daemon::streams::credit::{self, Credit, Receiving};
use litek8s_machinery::status::Status;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::response::{Body, BoxError, Failure};

/// The interval of HTTP/2 keep-alive pings, and the timeout for their answers.
const PING: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(10));
/// How long an agent may take to begin a response.
const PATIENCE: Duration = Duration::from_secs(30);
/// The most nodes that can be connected at a time.
const MAX_NODES: usize = 4096;
/// How long after a server's start its agents are expected. They pause for up to 4 s between attempts.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(6);

/// The connections of node agents, and the tasks that serve upgraded connections.
#[derive(Debug, Default)]
pub struct Streams {
    pub(crate) nodes: Nodes,
    pub(crate) relay: Relay,
    pub(crate) tasks: TaskTracker,
    /// By node: ends the connection that carries its WireGuard datagrams.
    wireguard: Mutex<BTreeMap<String, CancellationToken>>,
}

impl Streams {
    /// Ends the previous WireGuard connection of a node, so that each node has at most one. `ended` ends the new one.
    pub(crate) fn replace_wireguard_connection(&self, node: &str, ended: CancellationToken) {
        let mut all = self.wireguard.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, ended| !ended.is_cancelled());
        if let Some(previous) = all.insert(node.to_owned(), ended) {
            previous.cancel();
        }
    }

    /// Enables relaying: nodes that are connected to other servers are reached through these from now on.
    pub(crate) fn ask_others(&self, connector: TlsConnector) {
        self.relay.open(connector);
    }

    /// Waits until all streams have ended. They are cancelled when the server drains.
    pub(crate) async fn ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// The TLS client for connections to the other servers; unset if there are none.
#[derive(Default)]
pub(crate) struct Relay(pub(crate) OnceLock<TlsConnector>);

impl std::fmt::Debug for Relay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Relay").finish_non_exhaustive()
    }
}

impl Relay {
    /// Enables relaying.
    fn open(&self, connector: TlsConnector) {
        // Called only once, so this cannot fail.
        let _ = self.0.set(connector);
    }
}

/// The connected nodes by name.
#[derive(Debug)]
pub(crate) struct Nodes {
    connected: Mutex<BTreeMap<String, Connected>>,
    /// Numbers connections and requests.
    next: AtomicU64,
    entered: Notify,
    reconnect_deadline: Instant,
}

impl Default for Nodes {
    fn default() -> Self {
        Self {
            connected: Mutex::default(),
            next: AtomicU64::default(),
            entered: Notify::new(),
            reconnect_deadline: Instant::now() + RECONNECT_TIMEOUT,
        }
    }
}

#[derive(Debug, Clone)]
struct Connected {
    id: u64,
    sender: SendRequest<Body>,
    credit: Credit,
    room: Arc<Semaphore>,
    replaced: CancellationToken,
}

/// The response body of an agent. Holds a permit for one of the node's streams.
#[derive(Debug)]
pub(crate) struct NodeStream {
    pub(crate) incoming: Receiving,
    _place: Option<OwnedSemaphorePermit>,
}

impl NodeStream {
    /// A response through another server, which holds the permit.
    pub(crate) fn relayed(incoming: Incoming) -> Self {
        Self { incoming: Credit::default().receiving(0, incoming), _place: None }
    }

    /// The next data; `None` at the end.
    pub(crate) async fn next(&mut self) -> Option<Result<Bytes, hyper::Error>> {
        loop {
            match self.incoming.frame().await? {
                Ok(frame) => match frame.into_data() {
                    Ok(data) if data.is_empty() => {}
                    Ok(data) => return Some(Ok(data)),
                    // Ignore trailers; agents send none.
                    Err(_) => {}
                },
                Err(error) => return Some(Err(error)),
            }
        }
    }

    /// Converts the stream to the body of a response to the client.
    pub(crate) fn into_body(self) -> Body {
        let frames = futures::stream::unfold(self, |mut stream| async move {
            let frame = stream.next().await?.map_err(|error| Box::new(error) as BoxError);
            Some((frame, stream))
        });
        crate::response::streamed(frames)
    }
}

/// Keeps the connection until it ends or the node opens a new one.
pub(crate) async fn keep(nodes: &Nodes, node: &str, upgrade: OnUpgrade, credit: Credit) {
    let upgraded = match upgrade.await {
        Ok(upgraded) => upgraded,
        Err(error) => return tracing::debug!(node, %error, "a node's connection was not upgraded"),
    };
    let handshake = client(&credit).handshake::<Upgraded, Body>(upgraded);
    let (sender, connection) = match tokio::time::timeout(PATIENCE, handshake).await {
        Ok(Ok(made)) => made,
        Ok(Err(error)) => return tracing::info!(node, %error, "a node's connection failed"),
        Err(_) => return tracing::info!(node, "a node's connection took too long"),
    };
    let Some(connected) = nodes.enter(node, sender, credit) else {
        return tracing::warn!(
            node,
            limit = MAX_NODES,
            "too many nodes are connected to this server; kubectl logs and exec will fail for this node"
        );
    };
    tracing::info!(node, "the node is connected for streams");
    let ended = tokio::select! {
        ended = connection => ended,
        ended = exchange_grants(connected.clone()), if connected.credit.is_used() => ended,
        () = connected.replaced.cancelled() => Ok(()),
    };
    nodes.leave(node, connected.id);
    match ended {
        Ok(()) => tracing::info!(node, "the node's connection ended"),
        Err(error) => tracing::info!(node, %error, "the node's connection broke"),
    }
}

/// Returns only if the request fails. Its bodies end with the connection, which has the reason.
async fn exchange_grants(Connected { mut sender, credit, .. }: Connected) -> hyper::Result<()> {
    let (grants, reader) = credit.grants();
    let mut request = http::Request::new(grants.map_err(BoxError::from).boxed_unsync());
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = http::Uri::from_static(credit::URI);
    sender.ready().await?;
    reader.read(sender.send_request(request).await?.into_body()).await;
    std::future::pending().await
}

fn client(credit: &Credit) -> Builder<TokioExecutor> {
    let (stream_window, connection_window) = credit.http2_windows();
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING.0)
        .keep_alive_timeout(PING.1)
        .keep_alive_while_idle(true)
        .max_frame_size(streams::MAX_CHUNK)
        .max_send_buf_size(streams::MAX_CHUNK as usize)
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window);
    builder
}

impl Nodes {
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Connected>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a connection and closes the node's previous one; `None` if too many nodes are connected.
    fn enter(&self, node: &str, sender: SendRequest<Body>, credit: Credit) -> Option<Connected> {
        let connected = Connected {
            id: self.next.fetch_add(1, Ordering::Relaxed),
            sender,
            credit,
            room: Arc::new(Semaphore::new(streams::MAX_STREAMS as usize)),
            replaced: CancellationToken::new(),
        };
        let mut all = self.all();
        if all.len() >= MAX_NODES && !all.contains_key(node) {
            return None;
        }
        if let Some(former) = all.insert(node.to_owned(), connected.clone()) {
            former.replaced.cancel();
        }
        self.entered.notify_waiters();
        Some(connected)
    }

    /// Whether the node is not connected, and its agent may not have noticed this server's start yet.
    pub(crate) fn is_expected(&self, node: &str) -> bool {
        Instant::now() < self.reconnect_deadline && !self.has(node)
    }

    /// Returns when the node [is not expected](Self::is_expected) any more.
    pub(crate) async fn await_expected(&self, node: &str) {
        loop {
            let entered = self.entered.notified();
            if !self.is_expected(node) {
                return;
            }
            let _ = tokio::time::timeout_at(self.reconnect_deadline, entered).await;
        }
    }

    fn leave(&self, node: &str, id: u64) {
        let mut all = self.all();
        if all.get(node).is_some_and(|connected| connected.id == id) {
            all.remove(node);
        }
    }

    /// Checks that the node is connected to this server.
    ///
    /// # Errors
    /// 503 if it is not.
    pub(crate) fn check(&self, node: &str) -> Result<(), Failure> {
        self.find(node).map(drop)
    }

    fn find(&self, node: &str) -> Result<Connected, Failure> {
        self.all().get(node).cloned().ok_or_else(|| {
            Status::service_unavailable(format!(
                "node {node:?} is not connected to this server: its agent is down or cannot reach the server"
            ))
        })
    }

    /// Whether the node is connected to this server.
    pub(crate) fn has(&self, node: &str) -> bool {
        self.all().contains_key(node)
    }

    /// Sends a request to the agent of a node that is connected to this server, and returns its response of any
    /// status.
    ///
    /// # Errors
    /// 503 if the node is not connected, or has too many open streams.
    pub(crate) async fn ask(
        &self,
        node: &str,
        request: http::Request<Body>,
    ) -> Result<http::Response<NodeStream>, Failure> {
        let Connected { mut sender, credit, room, .. } = self.find(node)?;
        let Ok(place) = room.try_acquire_owned() else {
            return Err(Status::service_unavailable(format!(
                "node {node:?} has {} streams open already",
                streams::MAX_STREAMS
            )));
        };
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let mut request = request.map(|body| credit.sending(number, body).boxed_unsync());
        request.headers_mut().insert(credit::HEADER, number.into());
        let answering = async {
            sender.ready().await?;
            sender.send_request(request).await
        };
        let broken = |why: String| Status::service_unavailable(format!("the stream to node {node:?} {why}"));
        let response = tokio::time::timeout(PATIENCE, answering)
            .await
            .map_err(|_| broken(format!("did not begin within {} s", PATIENCE.as_secs())))?
            .map_err(|error| broken(format!("broke: {error}")))?;
        Ok(response.map(|body| NodeStream { incoming: credit.receiving(number, body), _place: Some(place) }))
    }
}

#[cfg(test)]
mod tests {
    use hyper_util::rt::TokioIo;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_is_awaited_until_it_connects_and_only_just_after_the_start() {
        let (nodes, start) = (Nodes::default(), Instant::now());
        let connect = async |node, seconds| {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let (near, _far) = tokio::io::duplex(4096);
            let (sender, _) = client(&Credit::default()).handshake(TokioIo::new(near)).await.unwrap();
            nodes.enter(node, sender, Credit::default());
        };
        let wait = async |node| {
            nodes.await_expected(node).await;
            start.elapsed().as_secs()
        };
        let (late, dead, (), ()) =
            tokio::join!(wait("late"), wait("dead"), connect("early", 1), connect("late", 4));
        assert_eq!((late, dead, wait("dead").await), (4, 6, 6));
    }
}
