//! The connection of a move or a standby, which blocks: the thread that has the disk also encrypts, so a copy takes no time from
//! the agent's runtime.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::anyhow;
use bytes::{Buf, Bytes};
use http::header::{CONNECTION, UPGRADE};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use litek8s_protocol::peer::Ticket;
use rustls::StreamOwned;
use tokio_rustls::TlsStream;

use super::dial::{self, DialError};

/// That of [`litek8s_volume::replica`]. An agent of 0.4.0 has another, and the command then copies the volume itself.
pub(super) const PROTOCOL: &str = "litek8s-volume/2";
/// Why a source refuses another protocol.
pub(super) const OTHER_PROTOCOL: &str =
    "the two nodes run releases of litek8s that move volumes differently; upgrade the older node";
/// How long each end may be silent. Both write every second, but for a target that syncs or erases its trash.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(60);
const TARGET_TIMEOUT: Duration = Duration::from_secs(1800);

trait Duplex: Read + Write + Send {}

impl<T: Read + Write + Send> Duplex for T {}

/// A reference to it reads and writes.
pub(crate) struct Link {
    /// What was read before the upgrade.
    early: RefCell<Bytes>,
    stream: RefCell<Box<dyn Duplex>>,
    socket: TcpStream,
    is_broken: Cell<bool>,
}

impl Link {
    /// The target's end.
    pub(crate) async fn connect(ticket: &Ticket) -> anyhow::Result<Self> {
        let request = Request::get("/").header(CONNECTION, "upgrade").header(UPGRADE, PROTOCOL);
        let mut response = dial::request(ticket, request).await;
        // An agent of 0.4.0 refuses another protocol in these words.
        if let Err(DialError::Refused { cause, .. }) = &mut response
            && cause.trim_end() == "the ticket is for something else"
        {
            OTHER_PROTOCOL.clone_into(cause);
        }
        Self::upgraded(response?).await
    }

    /// The same, from the answer to a request for an upgrade.
    pub(crate) async fn upgraded(response: Response<Incoming>) -> anyhow::Result<Self> {
        Self::new(hyper::upgrade::on(response).await?, SOURCE_TIMEOUT)
    }

    /// The source's end.
    pub(super) fn accept(upgraded: Upgraded) -> anyhow::Result<Self> {
        Self::new(upgraded, TARGET_TIMEOUT)
    }

    fn new(upgraded: Upgraded, timeout: Duration) -> anyhow::Result<Self> {
        let parts = upgraded.downcast::<TokioIo<TlsStream<tokio::net::TcpStream>>>();
        let parts = parts.map_err(|_| anyhow!("the connection has no TLS"))?;
        let (stream, socket): (Box<dyn Duplex>, _) = match parts.io.into_inner() {
            TlsStream::Client(stream) => {
                let (socket, tls) = stream.into_inner();
                let socket = socket.into_std()?;
                (Box::new(StreamOwned::new(tls, socket.try_clone()?)), socket)
            }
            TlsStream::Server(stream) => {
                let (socket, tls) = stream.into_inner();
                let socket = socket.into_std()?;
                (Box::new(StreamOwned::new(tls, socket.try_clone()?)), socket)
            }
        };
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        Ok(Self {
            early: parts.read_buf.into(),
            stream: RefCell::new(stream),
            socket,
            is_broken: false.into(),
        })
    }

    /// For another thread to shut it down.
    pub(crate) fn socket(&self) -> io::Result<TcpStream> {
        self.socket.try_clone()
    }

    /// Whether a read or write has failed.
    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken.get()
    }

    fn with<T>(&self, operation: impl FnOnce(&mut dyn Duplex) -> io::Result<T>) -> io::Result<T> {
        // A buffer that flushes when it is dropped must not wait again.
        if self.is_broken() {
            return Err(ErrorKind::NotConnected.into());
        }
        operation(&mut **self.stream.borrow_mut())
            .inspect_err(|error| self.is_broken.set(error.kind() != ErrorKind::Interrupted))
    }
}

impl Read for &Link {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut early = self.early.borrow_mut();
        if early.is_empty() {
            self.with(|stream| stream.read(buffer))
        } else {
            (&mut *early).reader().read(buffer)
        }
    }
}

impl Write for &Link {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.with(|stream| stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.with(|stream| stream.flush())
    }
}
