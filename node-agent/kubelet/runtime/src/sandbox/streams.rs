//! Exec, attach and connections into a pod. The supervisor hands over descriptors, so the data does not pass its socket.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use rustix::termios::Winsize;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::net::{TcpSocket, TcpStream};

use super::{Sandbox, unexpected};
use crate::channel::Call;
use crate::error::{Context, Result, RuntimeError, blocking};
use crate::layout::read_json;
use crate::protocol::{Reply, Request};
use crate::{ContainerId, ExecSpec, oci};

const CHUNK: usize = 32 * 1024;
/// The output that `exec_sync` keeps; as much as a probe's.
const MAX_OUTPUT: usize = 10 * 1024;
/// How long output is waited for after a command has ended. A process that it left behind may hold the pipe for ever.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How much is still copied after that time, if it is there: the largest pipe.
const DRAIN_BYTES: usize = 1 << 20;
/// How long a command waits for the first size of its terminal, which clients send right after they connect.
const SIZE_TIMEOUT: Duration = Duration::from_millis(200);

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalSize {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// The client's side of a process' streams. Missing input is empty, and missing output is discarded.
#[derive(Default)]
pub struct Io {
    /// Standard input.
    pub stdin: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// Standard output, or all that a terminal shows.
    pub stdout: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Standard error.
    pub stderr: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// The sizes of the terminal.
    pub resize: Option<BoxStream<'static, TerminalSize>>,
}

/// The process' side, as the supervisor has sent it: pipes, or a terminal's master that is used like them.
struct Streams {
    stdin: Option<Sender>,
    stdout: Option<Receiver>,
    stderr: Option<Receiver>,
    terminal: bool,
    stdin_once: bool,
}

impl Sandbox {
    /// Runs a command in a container, and returns its exit code. Dropping the future kills the command.
    ///
    /// # Errors
    /// When the container does not run, or the command cannot be started.
    pub async fn exec(&self, id: &ContainerId, spec: ExecSpec, mut io: Io) -> Result<i32> {
        let size = match &mut io.resize {
            Some(sizes) if spec.tty => tokio::time::timeout(SIZE_TIMEOUT, sizes.next()).await.ok().flatten(),
            Some(_) | None => None,
        };
        let (call, streams) = self.begin_exec(id, spec, size).await?;
        copy_until(exit_code(&call), streams, io).await
    }

    /// Runs a command without input, and returns its exit code and the first 10 KiB of its output followed by its error
    /// output. `timeout` counts from the start of its process. Dropping the future kills the command.
    ///
    /// # Errors
    /// As [`Sandbox::exec`], and [`RuntimeError::Timeout`].
    pub async fn exec_sync(
        &self,
        id: &ContainerId,
        command: Vec<String>,
        timeout: Duration,
    ) -> Result<(i32, Vec<u8>)> {
        let (call, streams) = self.begin_exec(id, ExecSpec { command, tty: false }, None).await?;
        let ((stdout, out), (stderr, err)) = (tokio::io::duplex(CHUNK), tokio::io::duplex(CHUNK));
        let io = Io { stdout: Some(Box::new(stdout)), stderr: Some(Box::new(stderr)), ..Io::default() };
        let ended = async {
            tokio::time::timeout(timeout, exit_code(&call)).await.map_err(|_| RuntimeError::Timeout)?
        };
        let (code, mut output, errors) =
            tokio::join!(copy_until(ended, streams, io), capture(out), capture(err));
        output.extend(errors);
        output.truncate(MAX_OUTPUT);
        Ok((code?, output))
    }

    async fn begin_exec(
        &self,
        id: &ContainerId,
        spec: ExecSpec,
        size: Option<TerminalSize>,
    ) -> Result<(Call, Streams)> {
        self.ensure_running(id)?;
        let (node, bundle, tty) = (Arc::clone(&self.0.node), self.0.dir.bundle(id), spec.tty);
        let file = blocking(move || {
            let config = read_json(&bundle.join("config.json"))?.unwrap_or_default();
            let mut process = oci::exec_process(config, &spec.command, tty)?;
            if let Some(TerminalSize { width, height }) = size {
                process["consoleSize"] = serde_json::json!({"width": width, "height": height});
            }
            node.exec_dir.write(&bundle, &process)
        })
        .await?;
        let request = Request::Exec { id: id.clone(), name: file.name.clone(), tty };
        let (call, streams) = self.open_streams(&request).await?;
        // Not every runtime heeds `consoleSize`.
        if let (Some(size), Some(master)) = (size, &streams.stdin) {
            set_size(master, size);
        }
        Ok((call, streams))
    }

    /// Connects to the streams of a container's main process until it ends. The end of the input closes that of a
    /// `stdin_once` container, and otherwise detaches. So does dropping the future.
    ///
    /// # Errors
    /// When the container does not run.
    pub async fn attach(&self, id: &ContainerId, io: Io) -> Result<()> {
        let (call, streams) =
            self.open_streams(&Request::Attach { id: id.clone(), stdin: io.stdin.is_some() }).await?;
        let Streams { stdin, stdout, stderr, terminal, stdin_once } = streams;
        let input = async {
            let had_input = stdin.is_some() && io.stdin.is_some();
            copy_input(io.stdin, stdin, io.resize.filter(|_| terminal), terminal).await;
            drop(call);
            if stdin_once || !had_input {
                std::future::pending::<()>().await;
            }
        };
        let never = std::future::pending::<()>;
        let output = futures::future::join(
            copy_output(stdout, io.stdout, never()),
            copy_output(stderr, io.stderr, never()),
        );
        tokio::select! {
            _ = output => {}
            () = input => {}
        }
        Ok(())
    }

    async fn open_streams(&self, request: &Request) -> Result<(Call, Streams)> {
        let (call, reply, fds) = self.call(request).await?;
        let Reply::Streams { present, terminal, stdin_once } = reply else { return Err(unexpected(&reply)) };
        let mut fds = fds.into_iter();
        let [stdin, stdout, stderr] = present.map(|present| present.then(|| fds.next()).flatten());
        let stdin = stdin.map(Sender::from_owned_fd_unchecked).transpose().context("register a stream")?;
        let [stdout, stderr] = [stdout, stderr]
            .map(|fd| fd.map(Receiver::from_owned_fd_unchecked).transpose().context("register a stream"));
        Ok((call, Streams { stdin, stdout: stdout?, stderr: stderr?, terminal, stdin_once }))
    }

    /// Connects to a TCP port on the pod's loopback interface, by IPv4 or else IPv6.
    ///
    /// # Errors
    /// That of IPv4, when both fail.
    pub async fn connect(&self, port: u16) -> io::Result<TcpStream> {
        match self.connect_to(Ipv4Addr::LOCALHOST.into(), port).await {
            Err(error) => self.connect_to(Ipv6Addr::LOCALHOST.into(), port).await.map_err(|_| error),
            connected => connected,
        }
    }

    async fn connect_to(&self, address: IpAddr, port: u16) -> io::Result<TcpStream> {
        let (_, _, mut fds) =
            self.call(&Request::Socket { ipv6: address.is_ipv6() }).await.map_err(io::Error::other)?;
        let socket = std::net::TcpStream::from(fds.pop().ok_or(io::ErrorKind::UnexpectedEof)?);
        let stream = TcpSocket::from_std_stream(socket).connect(SocketAddr::new(address, port)).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

async fn exit_code(call: &Call) -> Result<i32> {
    let (reply, _) = call.next().await.context("wait for the command")?.ok_or(RuntimeError::SandboxDead)?;
    if let Reply::Exited { code } = reply { Ok(code) } else { Err(unexpected(&reply)) }
}

/// Copies a command's streams until it has `ended` and its output is drained.
async fn copy_until(ended: impl Future<Output = Result<i32>>, streams: Streams, io: Io) -> Result<i32> {
    let Streams { stdin, stdout, stderr, terminal, .. } = streams;
    let (drain, draining) = tokio::sync::oneshot::channel::<Duration>();
    let ended = ended.inspect(|code| {
        // A command that is about to be killed has nothing more to say.
        let _ = drain.send(if code.is_ok() { DRAIN_TIMEOUT } else { Duration::ZERO });
    });
    let drained = draining.then(|time| tokio::time::sleep(time.unwrap_or_default())).shared();
    let output = futures::future::join3(
        ended,
        copy_output(stdout, io.stdout, drained.clone()),
        copy_output(stderr, io.stderr, drained),
    );
    let input = copy_input(io.stdin, stdin, io.resize.filter(|_| terminal), terminal)
        .then(|()| std::future::pending());
    tokio::select! {
        (code, (), ()) = output => code,
        code = input => code,
    }
}

/// Copies input and applies sizes until the input ends, and then closes `to`. Without input, a terminal goes on.
async fn copy_input(
    from: Option<Box<dyn AsyncRead + Send + Unpin>>,
    to: Option<Sender>,
    sizes: Option<BoxStream<'static, TerminalSize>>,
    terminal: bool,
) {
    let Some(to) = to.filter(|_| from.is_some() || terminal) else { return };
    let copy = async {
        let Some(mut from) = from else { return std::future::pending().await };
        let mut buffer = vec![0; CHUNK];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let mut rest = &buffer[..length];
            while !rest.is_empty() {
                match to.writable().await.and_then(|()| to.try_write(rest)) {
                    Ok(written) => rest = &rest[written..],
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    // What a process no longer reads is discarded.
                    Err(_) => break,
                }
            }
        }
    };
    let resize = async {
        if let Some(mut sizes) = sizes {
            while let Some(size) = sizes.next().await {
                set_size(&to, size);
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        () = copy => {}
        () = resize => {}
    }
}

fn set_size(master: &Sender, TerminalSize { width, height }: TerminalSize) {
    // It fails only when the terminal is gone.
    let _ = rustix::termios::tcsetwinsize(
        master,
        Winsize { ws_row: height, ws_col: width, ws_xpixel: 0, ws_ypixel: 0 },
    );
}

/// Copies output until it ends. After `give_up`, only what is there already.
async fn copy_output(
    from: Option<Receiver>,
    mut to: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    give_up: impl Future<Output = ()>,
) {
    let Some(from) = from else { return };
    let (mut give_up, mut left) = (pin!(give_up), None);
    let mut buffer = vec![0; CHUNK];
    loop {
        let result = match left {
            Some(0) => return,
            Some(_) => rustix::io::read(&from, &mut buffer[..]).map_err(io::Error::from),
            None => tokio::select! {
                ready = from.readable() => match ready.and_then(|()| from.try_read(&mut buffer)) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                    result => result,
                },
                () = &mut give_up => {
                    left = Some(DRAIN_BYTES);
                    continue;
                }
            },
        };
        // A terminal ends with EIO.
        let Ok(length @ 1..) = result else { return };
        left = left.map(|left: usize| left.saturating_sub(length));
        if let Some(client) = &mut to
            && client.write_all(&buffer[..length]).await.is_err()
        {
            to = None;
        }
    }
}

/// The start of a stream. Closing it then makes `copy_output` discard the rest.
async fn capture(stream: DuplexStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    // A pipe in memory does not fail.
    let _ = stream.take(MAX_OUTPUT as u64).read_to_end(&mut bytes).await;
    bytes
}
