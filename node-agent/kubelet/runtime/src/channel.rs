//! Unix packet sockets that carry the protocol's messages and file descriptors. No call blocks.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::Interest;
use tokio::net::UnixStream;

use crate::error::missing_is_ok;
use crate::protocol::{Envelope, Reply, VERSION};

/// The most descriptors in a message: standard input, output and error.
const MAX_FDS: usize = 3;
/// What every version says of a request that a later one has added.
pub(crate) const UNKNOWN_MESSAGE: &str = "has no such message";
const BACKLOG: i32 = 1024;
const FLAGS: SocketFlags = SocketFlags::CLOEXEC.union(SocketFlags::NONBLOCK);

/// A name for a socket that fits in the 108 bytes of `sun_path` however long its directory is. It is valid, also for other
/// processes, while this value lives.
#[derive(Debug)]
pub(crate) struct ShortPath {
    pub(crate) path: PathBuf,
    _dir: OwnedFd,
}

impl ShortPath {
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        let (dir, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        let dir = rustix::fs::open(dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let path = Path::new(&format!("/proc/{}/fd/{}", std::process::id(), dir.as_raw_fd())).join(name);
        Ok(Self { path, _dir: dir })
    }
}

/// Listens at `path`, in place of what was there. Its directory keeps other users out.
pub(crate) fn listen(path: &Path, kind: SocketType) -> io::Result<OwnedFd> {
    missing_is_ok(std::fs::remove_file(path))?;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, kind, FLAGS, None)?;
    let short = ShortPath::of(path)?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(&short.path)?)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

/// Waits until one of `fds` is ready or `timeout` has passed, and returns how many are.
pub(crate) fn poll(fds: &mut [PollFd<'_>], timeout: Option<Duration>) -> io::Result<usize> {
    let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
    Ok(rustix::io::retry_on_intr(|| rustix::event::poll(fds, timeout.as_ref()))?)
}

/// Whether `fd` became readable within `timeout`.
pub(crate) fn is_readable(fd: &impl AsFd, timeout: Duration) -> io::Result<bool> {
    Ok(poll(&mut [PollFd::new(fd, PollFlags::IN)], Some(timeout))? > 0)
}

/// A connection.
#[derive(Debug)]
pub(crate) struct Channel<S = OwnedFd>(S);

impl Channel {
    /// `None` if nobody listens, which is the only evidence that a process is gone.
    pub(crate) fn connect(path: &Path) -> io::Result<Option<Self>> {
        let connect = || {
            let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, FLAGS, None)?;
            let short = ShortPath::of(path)?;
            rustix::net::connect(&socket, &SocketAddrUnix::new(&short.path)?)?;
            io::Result::Ok(Some(Self(socket)))
        };
        connect().or_else(|error| {
            let gone = matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused);
            if gone { Ok(None) } else { Err(error) }
        })
    }

    pub(crate) fn accept(listener: &OwnedFd) -> io::Result<Self> {
        Ok(Self(rustix::net::accept_with(listener, FLAGS)?))
    }
}

impl<S: AsFd> Channel<S> {
    pub(crate) fn send(&self, message: &impl Serialize, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        let bytes = serde_json::to_vec(&Envelope { version: VERSION, message })?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !fds.is_empty() && !control.push(SendAncillaryMessage::ScmRights(fds)) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        rustix::net::sendmsg(&self.0, &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    /// Sends an answer. An agent that is gone needs none.
    pub(crate) fn reply(&self, reply: &Reply) {
        let _ = self.send(reply, &[]);
    }

    pub(crate) fn refuse(&self, error: &impl ToString) {
        self.reply(&Reply::Failed { message: error.to_string() });
    }

    /// The next message, or `None` at the end of the connection. One that this version does not know is `InvalidData`.
    pub(crate) fn receive<T: DeserializeOwned>(&self) -> io::Result<Option<(T, Vec<OwnedFd>)>> {
        let length = match rustix::net::recv(&self.0, &mut [0_u8; 1], RecvFlags::PEEK | RecvFlags::TRUNC) {
            Ok((_, 0)) | Err(Errno::CONNRESET) => return Ok(None),
            peeked => peeked?.1,
        };
        let mut bytes = vec![0; length];
        let fds = self.receive_raw(&mut bytes)?;
        let envelope: Envelope<T> = serde_json::from_slice(&bytes).map_err(|error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("protocol version {VERSION} {UNKNOWN_MESSAGE}: {error}"),
            )
        })?;
        Ok(Some((envelope.message, fds)))
    }

    /// Reads into `bytes`, and returns the descriptors that came along.
    pub(crate) fn receive_raw(&self, bytes: &mut [u8]) -> io::Result<Vec<OwnedFd>> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        rustix::net::recvmsg(&self.0, &mut [IoSliceMut::new(bytes)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let mut fds = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                fds.extend(received);
            }
        }
        Ok(fds)
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The agent's end of a connection whose request was sent. The `UnixStream` only registers the socket with tokio.
#[derive(Debug)]
pub(crate) struct Call(Channel<UnixStream>);

impl Call {
    /// Sends `request` to the socket at `path`. `None` if nobody listens.
    pub(crate) fn send(path: &Path, request: &impl Serialize) -> io::Result<Option<Self>> {
        Self::send_with(path, request, &[])
    }

    /// As [`Call::send`], with descriptors.
    pub(crate) fn send_with(
        path: &Path,
        request: &impl Serialize,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<Option<Self>> {
        let Some(channel) = Channel::connect(path)? else { return Ok(None) };
        match channel.send(request, fds) {
            Ok(()) => Ok(Some(Self(Channel(UnixStream::from_std(channel.0.into())?)))),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The next answer, or `None` at the end of the connection. Cancel-safe.
    pub(crate) async fn next(&self) -> io::Result<Option<(Reply, Vec<OwnedFd>)>> {
        self.0.0.async_io(Interest::READABLE, || self.0.receive()).await
    }

    /// Ends our half of the connection. The other half ends when the peer closes it.
    pub(crate) fn shut_down(&self) {
        let _ = rustix::net::shutdown(&self.0.0, rustix::net::Shutdown::Write);
    }

    /// Whether a connection on which no more answers are due has ended.
    pub(crate) fn is_closed(&self) -> bool {
        is_readable(&self.0.0, Duration::ZERO).unwrap_or(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Request;

    #[test]
    fn messages_and_descriptors_pass_through_a_long_path() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("x".repeat(200));
        std::fs::create_dir(&dir).unwrap();
        let path = dir.join("socket");
        assert!(Channel::connect(&path).unwrap().is_none());

        let listener = listen(&path, SocketType::SEQPACKET).unwrap();
        let client = Channel::connect(&path).unwrap().unwrap();
        let server = Channel::accept(&listener).unwrap();
        client.send(&Request::Watch, &[listener.as_fd()]).unwrap();
        client.send(&"Hibernate", &[]).unwrap();
        drop(client);

        let (request, fds) = server.receive::<Request>().unwrap().unwrap();
        assert_eq!((request, fds.len()), (Request::Watch, 1));
        assert_eq!(server.receive::<Request>().unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert!(server.receive::<Request>().unwrap().is_none());
    }
}
