//! The streams of the pods that this node runs itself. It finds containers by name through [`PodLookup`], and knows nothing
//! else of pods.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use http::{Response, StatusCode, Uri};
use litek8s_runtime::{ContainerId, ExecSpec, Io, RuntimeError, Sandbox, SandboxStatus, logs};

use super::containers::{
    Body, ByteStream, CommandIo, Connection, ContainerName, Containers, Document, Exit, LogOptions,
    LogStream, PeerConnection, Refusal, Running, TerminalSize,
};
use super::dial::plain;

/// The time limit for a connection to a pod's port.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The latest instance of a container.
#[derive(Debug, Clone)]
pub struct ContainerHandle {
    /// `None` once the pod's sandbox is gone. The logs are still there.
    pub sandbox: Option<Sandbox>,
    /// Its id in the sandbox.
    pub id: ContainerId,
    /// Its log.
    pub log_path: PathBuf,
    /// The log of the instance before it.
    pub previous_log_path: Option<PathBuf>,
}

/// The pods of a node, by name.
pub trait PodLookup: Send + Sync + 'static {
    /// A container that runs or has run.
    ///
    /// # Errors
    /// When there is no such container, or it is still waiting to start.
    fn container(&self, namespace: &str, pod: &str, container: &str) -> Result<ContainerHandle, Refusal>;

    /// The sandbox of a pod.
    ///
    /// # Errors
    /// When the pod has none.
    fn sandbox(&self, namespace: &str, pod: &str) -> Result<Sandbox, Refusal>;

    /// As [`Containers::get`].
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Document, Refusal>> {
        Box::pin(async { Err(Refusal::no_such_path(path)) })
    }

    /// As [`Containers::respond`].
    fn respond<'a>(&'a self, uri: &'a Uri) -> BoxFuture<'a, Result<Response<Body>, Refusal>> {
        Box::pin(async move { self.get(uri.path().trim_end_matches('/')).await.map(Response::from) })
    }

    /// As [`Containers::post`].
    fn post<'a>(&'a self, uri: &'a Uri, _body: ByteStream) -> BoxFuture<'a, Result<ByteStream, Refusal>> {
        Box::pin(async { Err(Refusal::no_such_path(uri.path())) })
    }

    /// As [`Containers::serve_peer`].
    fn serve_peer(&self, _connection: PeerConnection) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// The [`Containers`] of the built-in runtime.
#[derive(Clone)]
pub struct PodStreams {
    pods: Arc<dyn PodLookup>,
}

impl PodStreams {
    /// The streams of these pods.
    pub fn new(pods: Arc<dyn PodLookup>) -> Self {
        Self { pods }
    }

    fn find(&self, name: &ContainerName) -> Result<ContainerHandle, Refusal> {
        self.pods.container(&name.namespace, &name.pod, &name.container)
    }

    fn find_running(&self, name: &ContainerName) -> Result<(Sandbox, ContainerId), Refusal> {
        let ContainerHandle { sandbox, id, .. } = self.find(name)?;
        let sandbox = sandbox.filter(|sandbox| is_running(&sandbox.status().borrow(), &id));
        let refusal =
            || Refusal::new(StatusCode::BAD_REQUEST, format!("container not found ({:?})", name.container));
        Ok((sandbox.ok_or_else(refusal)?, id))
    }

    async fn read_log(&self, name: &ContainerName, options: &LogOptions) -> Result<ByteStream, Refusal> {
        let ContainerHandle { sandbox, id, log_path, previous_log_path } = self.find(name)?;
        let ContainerName { pod, container, .. } = name;
        let path = if options.previous {
            let message = format!("previous terminated container {container:?} in pod {pod:?} not found");
            previous_log_path.ok_or_else(|| Refusal::new(StatusCode::BAD_REQUEST, message))?
        } else {
            log_path
        };
        let ended = sandbox.filter(|_| options.follow && !options.previous).map(|sandbox| {
            let mut status = sandbox.status();
            // An error means that the sandbox is gone, which ends the container too.
            async move { drop(status.wait_for(|status| !is_running(status, &id)).await) }.boxed()
        });
        let selection = logs::Options {
            timestamps: options.timestamps,
            tail_lines: options.tail_lines,
            since: options.since,
            stream: match options.stream {
                LogStream::All => None,
                LogStream::Stdout => Some(logs::Stream::Stdout),
                LogStream::Stderr => Some(logs::Stream::Stderr),
            },
        };
        logs::read(&path, selection, ended).await.map_err(|error| {
            let missing = error.kind() == io::ErrorKind::NotFound;
            let code = if missing { StatusCode::NOT_FOUND } else { StatusCode::INTERNAL_SERVER_ERROR };
            Refusal::new(code, format!("failed to open log file {}: {}", path.display(), plain(&error)))
        })
    }
}

impl Containers for PodStreams {
    fn logs<'a>(
        &'a self,
        of: &'a ContainerName,
        options: &'a LogOptions,
    ) -> BoxFuture<'a, Result<ByteStream, Refusal>> {
        Box::pin(self.read_log(of, options))
    }

    fn exec<'a>(
        &'a self,
        of: &'a ContainerName,
        command: Vec<String>,
        io: CommandIo,
    ) -> BoxFuture<'a, Result<Running, Refusal>> {
        Box::pin(async move {
            let (sandbox, id) = self.find_running(of)?;
            let spec = ExecSpec { command, tty: io.terminal.is_some() };
            Ok(async move { exit(sandbox.exec(&id, spec, runtime_io(io)).await) }.boxed())
        })
    }

    fn attach<'a>(&'a self, to: &'a ContainerName, io: CommandIo) -> BoxFuture<'a, Result<Running, Refusal>> {
        Box::pin(async move {
            let (sandbox, id) = self.find_running(to)?;
            Ok(async move { exit(sandbox.attach(&id, runtime_io(io)).await.map(|()| 0)) }.boxed())
        })
    }

    fn connect<'a>(
        &'a self,
        namespace: &'a str,
        pod: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Box<dyn Connection>, Refusal>> {
        Box::pin(async move {
            let sandbox = self.pods.sandbox(namespace, pod)?;
            let why = match tokio::time::timeout(CONNECT_TIMEOUT, sandbox.connect(port)).await {
                Ok(Ok(stream)) => return Ok(Box::new(stream) as Box<dyn Connection>),
                Ok(Err(error)) => plain(&error),
                Err(_) => "i/o timeout".to_owned(),
            };
            let message =
                format!("failed to connect to localhost:{port} inside pod \"{namespace}/{pod}\": {why}");
            Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, message))
        })
    }

    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Document, Refusal>> {
        self.pods.get(path)
    }

    fn respond<'a>(&'a self, uri: &'a Uri) -> BoxFuture<'a, Result<Response<Body>, Refusal>> {
        self.pods.respond(uri)
    }

    fn post<'a>(&'a self, uri: &'a Uri, body: ByteStream) -> BoxFuture<'a, Result<ByteStream, Refusal>> {
        self.pods.post(uri, body)
    }

    fn serve_peer(&self, connection: PeerConnection) -> BoxFuture<'_, io::Result<()>> {
        self.pods.serve_peer(connection)
    }
}

fn is_running(status: &SandboxStatus, id: &ContainerId) -> bool {
    status.containers.get(id).is_some_and(|container| container.exit.is_none())
}

fn exit(result: Result<i32, RuntimeError>) -> Exit {
    result.map_or_else(|error| Exit::Failed(error.to_string()), Exit::Code)
}

fn runtime_io(CommandIo { stdin, stdout, stderr, terminal }: CommandIo) -> Io {
    let resize = terminal.map(|mut sizes| {
        sizes.mark_changed();
        let sizes = futures::stream::unfold(sizes, |mut sizes| async {
            sizes.changed().await.ok()?;
            let size = *sizes.borrow_and_update();
            Some((size, sizes))
        });
        let known = sizes.filter_map(std::future::ready);
        known
            .map(|TerminalSize { width, height }| litek8s_runtime::TerminalSize { width, height })
            .fuse()
            .boxed()
    });
    Io {
        stdin: stdin.map(|pipe| Box::new(pipe) as _),
        stdout: stdout.map(|pipe| Box::new(pipe) as _),
        stderr: stderr.map(|pipe| Box::new(pipe) as _),
        resize,
    }
}
