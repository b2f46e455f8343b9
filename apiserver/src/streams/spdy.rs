//! The server side of SPDY/3.1, as older Kubernetes clients speak it: only the client opens streams.
//!
//! These clients do not use flow control per stream. A stream whose data is not consumed therefore blocks all others
//! of its connection, as in Kubernetes; here it is reset after a timeout. Data is never read ahead of its consumers.

mod frame;
mod headers;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::buf::Chain;
use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, WriteHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

pub(super) use headers::Headers;

use frame::{Incoming, Reader};

/// The protocol's name in the `Upgrade` header.
pub(super) const PROTOCOL: &str = "SPDY/3.1";
/// The most concurrent streams of a connection.
const MAX_STREAMS: usize = 256;
/// How long a stream may leave its data unread before it is reset.
pub(super) const STALLED: Duration = Duration::from_secs(30);
/// The most frames that wait to be written to the connection.
const OUTGOING: usize = 2;

/// A frame for the client: its head, and the data of a stream.
type Outgoing = Chain<Bytes, Bytes>;

/// Carries frames to the client.
pub(super) trait Transport: Send {
    /// Returns once the kernel has the frame.
    fn send(&mut self, frame: impl Buf + Send) -> impl Future<Output = io::Result<()>> + Send;
}

impl<T: AsyncWrite + Send> Transport for WriteHalf<T> {
    async fn send(&mut self, mut frame: impl Buf + Send) -> io::Result<()> {
        self.write_all_buf(&mut frame).await?;
        self.flush().await
    }
}

/// A stream that the client opened.
pub(super) struct Stream {
    /// The headers of the stream, which say what it is for.
    pub(super) headers: Headers,
    /// The client's data; ends when the client closes its side.
    pub(super) input: mpsc::Receiver<Bytes>,
    /// The side to the client.
    pub(super) output: Output,
}

/// The server's side of a stream.
pub(super) struct Output {
    id: u32,
    frames: mpsc::Sender<Outgoing>,
    given_up: CancellationToken,
    _place: Arc<OwnedSemaphorePermit>,
}

impl Output {
    /// Sends data, and returns once it is queued for the connection.
    ///
    /// # Errors
    /// `BrokenPipe` if the client has reset the stream or closed the connection.
    pub(super) async fn send(&self, data: Bytes) -> io::Result<()> {
        self.put(frame::data(self.id, data, false)).await
    }

    /// Closes the server's side of the stream.
    pub(super) async fn finish(&self) {
        // The client may have disconnected; then the stream is closed already.
        let _ = self.put(frame::data(self.id, Bytes::new(), true)).await;
    }

    /// A token that is cancelled when the client resets the stream.
    pub(super) fn given_up(&self) -> CancellationToken {
        self.given_up.clone()
    }

    async fn put(&self, frame: Outgoing) -> io::Result<()> {
        let gone = || io::Error::from(io::ErrorKind::BrokenPipe);
        tokio::select! {
            biased;
            () = self.given_up.cancelled() => Err(gone()),
            sent = self.frames.send(frame) => sent.map_err(|_| gone()),
        }
    }
}

/// Serves a connection until the client disconnects or all users of its streams are gone. The receiver yields the
/// streams that the client opens. A stream that leaves its data unread for longer than `stalled` is reset.
pub(super) fn serve<R, W>(
    read: R,
    write: W,
    stalled: Duration,
) -> (mpsc::Receiver<Stream>, impl Future<Output = ()> + Send)
where
    R: AsyncRead + Send + Unpin + 'static,
    W: Transport + 'static,
{
    let (opened, streams) = mpsc::channel(1);
    let (frames, mut outgoing) = mpsc::channel::<Outgoing>(OUTGOING);
    let serving = async move {
        let mut write = write;
        let writing = async {
            while let Some(frame) = outgoing.recv().await {
                write.send(frame).await?;
            }
            io::Result::Ok(())
        };
        let mut connection = Connection {
            frames,
            opened,
            streams: BTreeMap::new(),
            room: Arc::new(Semaphore::new(MAX_STREAMS)),
            newest: 0,
            replied: false,
            stalled,
        };
        let ended = tokio::select! {
            ended = connection.run(Reader::new(read)) => ended,
            ended = writing => ended,
        };
        connection.streams.values().for_each(|stream| stream.given_up.cancel());
        if let Err(error) = ended
            && error.kind() == io::ErrorKind::InvalidData
        {
            tracing::debug!(%error, "a SPDY connection was given up");
        }
    };
    (streams, serving)
}

/// The client's side of a stream.
struct Input {
    data: Option<mpsc::Sender<Bytes>>,
    given_up: CancellationToken,
    place: Weak<OwnedSemaphorePermit>,
}

struct Connection {
    frames: mpsc::Sender<Outgoing>,
    opened: mpsc::Sender<Stream>,
    streams: BTreeMap<u32, Input>,
    room: Arc<Semaphore>,
    /// The id of the most recently opened stream.
    newest: u32,
    /// Whether the first header block has been sent.
    replied: bool,
    stalled: Duration,
}

impl Connection {
    async fn run<R: AsyncRead + Unpin>(&mut self, mut reader: Reader<R>) -> io::Result<()> {
        loop {
            match reader.next().await? {
                Incoming::Open { id, headers, last } => self.open(id, headers, last).await?,
                Incoming::Data { id, bytes, last } => self.data(id, bytes, last).await?,
                Incoming::Reset { id } => {
                    if let Some(stream) = self.streams.remove(&id) {
                        stream.given_up.cancel();
                    }
                }
                Incoming::Ping { id } => self.put(frame::ping(id)).await?,
            }
        }
    }

    async fn put(&self, frame: Bytes) -> io::Result<()> {
        self.frames.send(frame.chain(Bytes::new())).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    async fn open(&mut self, id: u32, headers: Headers, last: bool) -> io::Result<()> {
        // Forget streams that both sides have closed.
        self.streams.retain(|_, stream| !stream.is_over());
        let place = self.room.clone().try_acquire_owned();
        let Some(place) = place.ok().filter(|_| id > self.newest && id % 2 == 1).map(Arc::new) else {
            return self.put(frame::reset(id, frame::REFUSED)).await;
        };
        self.newest = id;
        let block = headers::empty_block(!self.replied);
        self.replied = true;
        self.put(frame::reply(id, &block)).await?;
        let (data, input) = mpsc::channel(1);
        let given_up = CancellationToken::new();
        let half = Input {
            data: (!last).then_some(data),
            given_up: given_up.clone(),
            place: Arc::downgrade(&place),
        };
        self.streams.insert(id, half);
        let output = Output { id, frames: self.frames.clone(), given_up, _place: place };
        self.opened
            .send(Stream { headers, input, output })
            .await
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    async fn data(&mut self, id: u32, bytes: Bytes, last: bool) -> io::Result<()> {
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        if let Some(data) = &stream.data
            && !bytes.is_empty()
        {
            // An error means that the stream's data is no longer wanted; the client's further data is discarded.
            if tokio::time::timeout(self.stalled, data.send(bytes)).await.is_err() {
                stream.given_up.cancel();
                self.streams.remove(&id);
                return self.put(frame::reset(id, frame::CANCEL)).await;
            }
        }
        if last {
            stream.data = None;
        }
        Ok(())
    }
}

impl Input {
    /// Whether neither side uses the stream any more.
    fn is_over(&self) -> bool {
        self.place.strong_count() == 0 && self.data.as_ref().is_none_or(mpsc::Sender::is_closed)
    }
}

#[cfg(test)]
mod tests;
