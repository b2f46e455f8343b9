//! gRPC calls over a Unix socket. Each call has its own connection, so an idle plugin costs nothing and a restarted
//! one needs no reconnection. No request is logged: many hold secrets.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::uri::{PathAndQuery, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::UnixStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::{Code, Status, Streaming};
use tonic_prost::ProstCodec;

/// The largest response in bytes: gRPC's default.
const MAX_RESPONSE: usize = 4 << 20;
/// The bytes of a plugin's error message that are kept.
const MAX_ERROR: usize = 4096;
/// With these, a plugin says that the operation may still be going on.
const IN_PROGRESS: [Code; 5] =
    [Code::Cancelled, Code::DeadlineExceeded, Code::Unavailable, Code::ResourceExhausted, Code::Aborted];
/// The client itself makes these of a broken connection, or of a response that is malformed or too long.
const ALSO_LOCAL: [Code; 3] = [Code::Unknown, Code::Internal, Code::OutOfRange];

/// A failed call. It reads as in Go, which is what users search for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rpc error: code = {code:?} desc = {message}")]
pub struct CallError {
    /// The gRPC status code.
    pub code: Code,
    /// The plugin's message, or what became of the connection.
    pub message: String,
    /// Whether the plugin may have done what it was asked, or may still do it.
    pub uncertain: bool,
}

impl CallError {
    fn from_status(status: &Status, from_plugin: bool) -> Self {
        let (code, message) = (status.code(), status.message());
        Self {
            code,
            message: message[..message.floor_char_boundary(MAX_ERROR)].to_owned(),
            uncertain: IN_PROGRESS.contains(&code) || (!from_plugin && ALSO_LOCAL.contains(&code)),
        }
    }
}

/// The socket of a gRPC server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint(PathBuf);

impl Endpoint {
    /// The server at `path`, which need not run yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Where the socket is.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Calls `method`, such as `/csi.v1.Node/NodeGetInfo`. The server is told the `timeout`. `()` is the empty message.
    pub async fn call<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: Q,
        timeout: Duration,
    ) -> Result<R, CallError> {
        let mut request = tonic::Request::new(request);
        request.set_timeout(timeout);
        let call = async {
            let (mut client, has_status) = self.client().await?;
            match client.unary(request, PathAndQuery::from_static(method), ProstCodec::<Q, R>::new()).await {
                Ok(response) => Ok(response.into_inner()),
                Err(status) => Err(CallError::from_status(&status, has_status.load(Ordering::Relaxed))),
            }
        };
        tokio::time::timeout(timeout, Box::pin(call)).await.unwrap_or_else(|_| {
            Err(CallError::from_status(&Status::deadline_exceeded("context deadline exceeded"), false))
        })
    }

    /// Calls a method that answers with a stream. There is no time limit.
    pub async fn stream<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: Q,
    ) -> Result<Responses<R>, CallError> {
        let (mut client, has_status) = self.client().await?;
        let (request, path) = (tonic::Request::new(request), PathAndQuery::from_static(method));
        let response = client.server_streaming(request, path, ProstCodec::<Q, R>::new()).await;
        let response =
            response.map_err(|status| CallError::from_status(&status, has_status.load(Ordering::Relaxed)))?;
        Ok(Responses { stream: response.into_inner(), _client: client })
    }

    /// With its connection's `has_status`.
    async fn client(&self) -> Result<(Grpc<Connection>, Arc<AtomicBool>), CallError> {
        let connection = self.connect().await.map_err(|error| CallError {
            code: Code::Unavailable,
            message: format!("failed to connect to {}: {error}", self.0.display()),
            uncertain: false,
        })?;
        let has_status = connection.has_status.clone();
        // Servers in Rust and Node.js refuse a socket's path as the authority.
        let client = Grpc::with_origin(connection, Uri::from_static("http://localhost"));
        Ok((client.max_decoding_message_size(MAX_RESPONSE), has_status))
    }

    async fn connect(&self) -> std::io::Result<Connection> {
        let stream = TokioIo::new(UnixStream::connect(&self.0).await?);
        let (sender, driver) =
            handshake::<_, _, Body>(TokioExecutor::new(), stream).await.map_err(std::io::Error::other)?;
        Ok(Connection {
            sender,
            has_status: Arc::default(),
            _driver: AbortOnDropHandle::new(tokio::spawn(driver)),
        })
    }
}

/// The answer to [`Endpoint::stream`]. Dropping it ends the call.
pub struct Responses<R> {
    stream: Streaming<R>,
    _client: Grpc<Connection>,
}

impl<R> Responses<R> {
    /// The next one; `None` once the server has ended the call without an error.
    pub async fn message(&mut self) -> Result<Option<R>, CallError> {
        self.stream.message().await.map_err(|status| CallError::from_status(&status, false))
    }
}

struct Connection {
    sender: SendRequest<Body>,
    /// Whether the response was "Trailers-Only", which is how servers send an error.
    has_status: Arc<AtomicBool>,
    _driver: AbortOnDropHandle<hyper::Result<()>>,
}

impl tower::Service<http::Request<Body>> for Connection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<http::Response<Incoming>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.sender.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (mut sender, has_status) = (self.sender.clone(), self.has_status.clone());
        Box::pin(async move {
            let response = sender.send_request(request).await?;
            let is_error = response.headers().get("grpc-status").is_some_and(|code| code != "0");
            has_status.store(is_error, Ordering::Relaxed);
            Ok(response)
        })
    }
}
