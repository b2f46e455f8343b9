//! The interface between the streams and the container runtime.

use std::net::SocketAddr;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::{Response, StatusCode, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use k8s_openapi::jiff::Timestamp;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::sync::watch;

/// A stream of bytes.
pub type ByteStream = BoxStream<'static, std::io::Result<Bytes>>;

/// The body of a response.
pub type Body = UnsyncBoxBody<Bytes, std::io::Error>;

/// A container of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerName {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod.
    pub pod: String,
    /// The container in it.
    pub container: String,
}

/// Selects the lines of a log, with the options of `kubectl logs`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// Whether to continue with lines that are written later.
    pub follow: bool,
    /// Whether to read the log of the container's previous instance.
    pub previous: bool,
    /// Whether each line begins with its time (RFC 3339 with nanoseconds) and a space.
    pub timestamps: bool,
    /// At most this many of the existing lines, counted from the end.
    pub tail_lines: Option<u64>,
    /// Only lines written at or after this time.
    pub since: Option<Timestamp>,
    /// Which output streams to include.
    pub stream: LogStream,
}

/// The output stream that a line was written to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogStream {
    /// Both.
    #[default]
    All,
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// The reason why a stream cannot start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The HTTP status code for the client.
    pub code: StatusCode,
    /// The message for the user.
    pub message: String,
}

impl Refusal {
    /// A refusal with this code and message.
    pub fn new(code: StatusCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// 404: there is no such path.
    pub fn no_such_path(path: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("the agent has no {path}"))
    }

    /// 404: there is no such container.
    pub fn no_such_container(name: &ContainerName) -> Self {
        let ContainerName { namespace, pod, container } = name;
        Self::new(
            StatusCode::NOT_FOUND,
            format!("container {container:?} of pod \"{namespace}/{pod}\" is not here"),
        )
    }
}

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TerminalSize {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// The streams of a command. Those that the client did not request are `None`.
#[derive(Debug)]
pub struct CommandIo {
    /// The command's input. It ends when the client closes it.
    pub stdin: Option<DuplexStream>,
    /// The command's output.
    pub stdout: Option<DuplexStream>,
    /// The command's error output. With a terminal it is `None`, and everything goes to `stdout`.
    pub stderr: Option<DuplexStream>,
    /// The size of the terminal, once the client has sent it; `None` without a terminal.
    pub terminal: Option<watch::Receiver<Option<TerminalSize>>>,
}

/// How a command ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exit {
    /// It exited with this code.
    Code(i32),
    /// It could not be started or was interrupted, for this reason.
    Failed(String),
}

/// A running command. The future completes when the command ends. Dropping it kills the command, or detaches from the
/// container.
pub type Running = BoxFuture<'static, Exit>;

/// A connection to a pod.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// The answer to a request such as `GET /stats/summary`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// The value of `Content-Type`.
    pub content_type: &'static str,
    /// The content.
    pub body: Bytes,
}

/// A connection of another node's agent to the kubelet's port, of which only the ClientHello has been read.
pub struct PeerConnection {
    pub(crate) handshake: tokio_rustls::StartHandshake<tokio::net::TcpStream>,
    pub(crate) slot: std::sync::Arc<litek8s_daemon::connections::Slot>,
}

/// The containers of a node.
pub trait Containers: Send + Sync + 'static {
    /// Reads the log of a container. With `follow`, the stream continues until the container ends.
    fn logs<'a>(
        &'a self,
        of: &'a ContainerName,
        options: &'a LogOptions,
    ) -> BoxFuture<'a, Result<ByteStream, Refusal>>;

    /// Starts a command in a container.
    fn exec<'a>(
        &'a self,
        of: &'a ContainerName,
        command: Vec<String>,
        io: CommandIo,
    ) -> BoxFuture<'a, Result<Running, Refusal>>;

    /// Attaches to the streams of a container's main process.
    fn attach<'a>(&'a self, to: &'a ContainerName, io: CommandIo) -> BoxFuture<'a, Result<Running, Refusal>>;

    /// Connects to a port of a pod.
    fn connect<'a>(
        &'a self,
        namespace: &'a str,
        pod: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Box<dyn Connection>, Refusal>>;

    /// Connects to an address of one of the node's pods, or of the node itself.
    fn dial<'a>(&'a self, to: SocketAddr) -> BoxFuture<'a, Result<Box<dyn Connection>, Refusal>> {
        Box::pin(super::dial::tcp(to))
    }

    /// Answers a kubelet's other `GET` requests: `/pods`, `/stats/summary`, `/metrics/resource`, `/metrics/cadvisor`.
    /// The path has no query and no trailing slash.
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Document, Refusal>> {
        Box::pin(async { Err(Refusal::no_such_path(path)) })
    }

    /// The same for an implementation that reads the query or streams its answer.
    fn respond<'a>(&'a self, uri: &'a Uri) -> BoxFuture<'a, Result<Response<Body>, Refusal>> {
        Box::pin(async move { self.get(uri.path().trim_end_matches('/')).await.map(Response::from) })
    }

    /// Answers a `POST` below `nodes/NAME/proxy`, which takes the right to `create` that.
    fn post<'a>(&'a self, uri: &'a Uri, _body: ByteStream) -> BoxFuture<'a, Result<ByteStream, Refusal>> {
        Box::pin(async { Err(Refusal::no_such_path(uri.path())) })
    }

    /// Serves the agent of another node until it disconnects.
    fn serve_peer(&self, _connection: PeerConnection) -> BoxFuture<'_, std::io::Result<()>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }
}

/// A node that runs no containers.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoContainers;

fn none<T>() -> Result<T, Refusal> {
    Err(Refusal::new(StatusCode::NOT_IMPLEMENTED, "this node runs no containers"))
}

impl Containers for NoContainers {
    fn logs<'a>(
        &'a self,
        _: &'a ContainerName,
        _: &'a LogOptions,
    ) -> BoxFuture<'a, Result<ByteStream, Refusal>> {
        Box::pin(async { none() })
    }

    fn exec<'a>(
        &'a self,
        _: &'a ContainerName,
        _: Vec<String>,
        _: CommandIo,
    ) -> BoxFuture<'a, Result<Running, Refusal>> {
        Box::pin(async { none() })
    }

    fn attach<'a>(&'a self, _: &'a ContainerName, _: CommandIo) -> BoxFuture<'a, Result<Running, Refusal>> {
        Box::pin(async { none() })
    }

    fn connect<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        _: u16,
    ) -> BoxFuture<'a, Result<Box<dyn Connection>, Refusal>> {
        Box::pin(async { none() })
    }
}
